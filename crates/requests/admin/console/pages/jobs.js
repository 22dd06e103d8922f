// The operations in progress, and the background jobs: those that need attention, or all of one member.

import { askMembers, atMember, membersOf, status } from "../cluster.js";
import { h } from "../dom.js";
import { ago, count, counted, duration, words } from "../format.js";
import { withLinks } from "../manual.js";
import { timeLeft } from "../progress.js";
import { href } from "../router.js";
import { badge, card, empty, heading, live, name, notice, table } from "../ui.js";
import { liveMoves } from "./moves.js";
import { operationsCard } from "./operations.js";

/** @type {Record<string, Tone>} */
const TONES = { running: "good", waiting: "info", retrying: "warn" };

/** @type {[string, string?][]} */
const COLUMNS = [["Job", "wide"], ["State", "key"], ["Progress", "number"], ["Last success"], ["Failures", "number"]];

/** @param {View} view */
export function jobsPage({ session, query, signal }) {
  const draw = async () => {
    const now = await status();
    const member = membersOf(now).find(({ replica }) => String(replica) === query.get("member"));
    if (member) return allJobsCard(await atMember(now, member, "GET", "jobs", { signal }), now);
    return attentionCard(await askMembers(now, "jobs", signal), now);
  };
  return [
    heading("Jobs", ""),
    liveMoves(session, signal),
    live(signal, 3000, async () => operationsCard(await status(), session, signal)),
    live(signal, 2000, draw),
  ];
}

/** @param {Jobs["jobs"][0]} job */
const needsAttention = ({ faulty, state }) => faulty || state === "retrying";

/**
 * @param {import("../cluster.js").Reply<Jobs>[]} replies
 * @param {Status} now
 */
function attentionCard(replies, now) {
  const jobs = replies.flatMap(({ member, value }) => value?.jobs.map((job) => ({ job, member })) ?? []);
  const shown = jobs.filter(({ job }) => needsAttention(job));
  const silent = replies.filter(({ value }) => !value).map(({ member }) => member.name);
  const rows = shown.map(({ job, member }) => row(job, member.name));
  const checked = `${counted(jobs.length, "job")} at ${counted(replies.length - silent.length, "member")}`;
  return card(
    {
      title: "Background jobs that need attention",
      note: rows.length > 0 && withLinks("See docs/troubleshooting.md#entanglejobfaulty"),
    },
    silent.length > 0 &&
      h("div", "padded", notice("warn", "The jobs of some members are unknown", name(silent.join(", ")))),
    rows.length
      ? table(COLUMNS, rows)
      : !silent.length && empty("good", "No job needs attention", `None of the ${checked} is failing or stalled.`),
    memberLinks(now),
  );
}

/**
 * @param {Jobs} listed
 * @param {Status} now
 */
function allJobsCard({ replica, on_duty, jobs }, now) {
  const members = membersOf(now);
  const nameOf = (/** @type {number | null} */ wanted) => members.find((member) => member.replica === wanted)?.name;
  const note = members.length > 1 && `On duty: ${nameOf(on_duty) ?? "unknown"}`;
  const actions = h("a", { class: "button", href: href("jobs") }, "Only those that need attention");
  const ordered = jobs.toSorted((one, other) => Number(needsAttention(other)) - Number(needsAttention(one)));
  return card(
    { title: `Background jobs of ${nameOf(replica) ?? "this node"}`, note, actions },
    table(
      COLUMNS,
      ordered.map((job) => row(job)),
    ),
    memberLinks(now),
  );
}

/** @param {Status} now */
function memberLinks(now) {
  const links = membersOf(now)
    .filter(({ up }) => up)
    .map((member) =>
      h("a", { class: "button", href: href("jobs", { member: String(member.replica) }) }, name(member.name)),
    );
  return h("div", "toolbar pager", h("span", "muted", "Show all jobs of"), links);
}

/**
 * @param {Jobs["jobs"][0]} job
 * @param {string} [member]
 */
function row(job, member) {
  const note = (/** @type {Child[]} */ ...content) => h("div", "muted small", content);
  const seconds = job.state === "waiting" ? 0 : (job.running_seconds ?? 0);
  const position = job.percent == null ? "At work for " : `${job.percent} % after `;
  return [
    [
      h("strong", "", name(job.name)),
      member && [" at ", name(member)],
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
