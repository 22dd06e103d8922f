// The operations in progress, and the background jobs of one member.

import { get } from "../api.js";
import { atMember, membersOf, status } from "../cluster.js";
import { h } from "../dom.js";
import { ago, count, duration, words } from "../format.js";
import { timeLeft } from "../progress.js";
import { href } from "../router.js";
import { badge, card, heading, live, name, table } from "../ui.js";
import { liveMoves } from "./moves.js";
import { operationsCard } from "./operations.js";

/** @type {Record<string, Tone>} */
const TONES = { running: "good", waiting: "info", retrying: "warn" };

/** @param {View} view */
export function jobsPage({ session, query, signal }) {
  const draw = async () => {
    const now = await status();
    const member = membersOf(now).find(({ replica }) => String(replica) === query.get("member"));
    return jobsCard(await (member ? atMember(now, member, "GET", "jobs", { signal }) : get("jobs", signal)), now);
  };
  return [
    heading("Jobs", ""),
    liveMoves(session, signal),
    live(signal, 3000, async () => operationsCard(await status(), session, signal)),
    live(signal, 2000, draw),
  ];
}

/**
 * @param {Jobs} listed
 * @param {Status} now
 */
function jobsCard({ replica, on_duty, jobs }, now) {
  const members = membersOf(now);
  const nameOf = (/** @type {number | null} */ wanted) => members.find((member) => member.replica === wanted)?.name;
  const note = `On duty: ${nameOf(on_duty) ?? "unknown"}`;
  const actions = members
    .filter((member) => member.up && member.replica !== replica)
    .map((member) =>
      h("a", { class: "button", href: href("jobs", { member: String(member.replica) }) }, name(member.name)),
    );
  return card(
    { title: `Background jobs of ${nameOf(replica) ?? "this node"}`, note: members.length > 1 && note, actions },
    table(
      [["Job", "wide"], ["State", "key"], ["Progress", "number"], ["Last success"], ["Failures", "number"]],
      jobs.sort((one, other) => Number(other.faulty) - Number(one.faulty)).map(row),
    ),
  );
}

/** @param {Jobs["jobs"][0]} job */
function row(job) {
  const note = (/** @type {Child[]} */ ...content) => h("div", "muted small", content);
  const seconds = job.state === "waiting" ? 0 : (job.running_seconds ?? 0);
  const position = job.percent == null ? "At work for " : `${job.percent} % after `;
  return [
    [
      h("strong", "", name(job.name)),
      job.reason && note("Waiting: ", name(job.reason)),
      job.last_error && note(`Last error, ${ago(job.last_error_ms ?? 0)}: `, name(job.last_error)),
    ],
    badge(job.faulty ? "bad" : (TONES[job.state] ?? "plain"), words(job.state)),
    [
      count(job.progress),
      seconds > 1 && note(position, duration(seconds)),
      seconds > 1 && !!job.percent && !job.faulty && note(timeLeft((seconds * (100 - job.percent)) / job.percent)),
    ],
    job.last_success_ms ? ago(job.last_success_ms) : "–",
    count(job.failures),
  ];
}
