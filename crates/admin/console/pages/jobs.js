// The background jobs of one member.

import { request } from "../api.js";
import { membersOf, status } from "../cluster.js";
import { h } from "../dom.js";
import { ago, count, duration, words } from "../format.js";
import { href } from "../router.js";
import { badge, card, failure, heading, live, name, table, tabs } from "../ui.js";

/** @type {Record<string, Tone>} */
const TONES = { running: "good", waiting: "info", retrying: "warn" };

/** @param {View} view */
export function jobsPage({ query, signal }) {
  const draw = async () => {
    const now = await status();
    const members = membersOf(now);
    const shown = members.find(({ replica }) => String(replica) === query.get("node"))?.replica ?? now.replica;
    const headers = { "x-entangle-group": String(now.group), "x-entangle-member": String(shown) };
    const listed = request("GET", "/_entangle/v1/jobs", { headers, signal }).then((response) => response.json());
    return [
      members.length > 1 &&
        tabs(
          "Member",
          members.map((member) => [
            member.name,
            href("jobs", { node: String(member.replica) }),
            member.replica === shown,
          ]),
        ),
      await listed.then(jobsCard, failure),
    ];
  };
  return [heading("Jobs", ""), live(signal, 2000, draw)];
}

/** @param {Jobs} listed */
function jobsCard({ replica, on_duty, jobs }) {
  const duty = on_duty === replica ? "This member is on duty, and" : "The member on duty";
  return card(
    { title: "Background jobs", note: `${duty} runs the jobs that the group needs only once` },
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
