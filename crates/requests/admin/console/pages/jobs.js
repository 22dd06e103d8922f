// The background jobs of one member.

import { get } from "../api.js";
import { membersOf, status } from "../cluster.js";
import { h } from "../dom.js";
import { ago, count, duration, words } from "../format.js";
import { badge, card, heading, live, name, table } from "../ui.js";

/** @type {Record<string, Tone>} */
const TONES = { running: "good", waiting: "info", retrying: "warn" };

/** @param {View} view */
export function jobsPage({ signal }) {
  const draw = async () => jobsCard(await get("jobs", signal), await status());
  return [heading("Jobs", ""), live(signal, 2000, draw)];
}

/**
 * @param {Jobs} listed
 * @param {Status} now
 */
function jobsCard({ replica, on_duty, jobs }, now) {
  const members = membersOf(now);
  const nameOf = (/** @type {number | null} */ wanted) => members.find((member) => member.replica === wanted)?.name;
  const note = `On duty: ${nameOf(on_duty) ?? "unknown"}. Open the console of another member to see its jobs`;
  return card(
    { title: `Background jobs of ${nameOf(replica) ?? "this node"}`, note: members.length > 1 && note },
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
    [count(job.progress), seconds > 1 && note(position, duration(seconds))],
    job.last_success_ms ? ago(job.last_success_ms) : "–",
    count(job.failures),
  ];
}
