// The overview: health, the mesh, request rates, and latency beside the physical limit.

import { get, repeat } from "../api.js";
import { bars, diagram, legend, mean, rateChart } from "../charts.js";
import { activity, limitOf, membersOf, problemsOf, spaceOf, status, toleranceOf, verdictOf } from "../cluster.js";
import { h } from "../dom.js";
import { ago, bytes, count, counted, decimal, duration, microseconds, moment } from "../format.js";
import { icon } from "../icons.js";
import { withRunbook } from "../manual.js";
import { href } from "../router.js";
import { badge, card, heading, live, name, stat, table } from "../ui.js";
import { backupKeyNotice } from "./access.js";
import { liveMoves } from "./moves.js";
import { regionsCard } from "./regions.js";

/** @typedef {import("../cluster.js").Member} Member */

/** @param {View} view */
export function overviewPage({ session, signal }) {
  /** @type {{ buckets?: Usage[] }} */
  const usage = {};
  // Usage needs a quorum. Without one, the last figures stay.
  void repeat(10_000, signal, async () => Object.assign(usage, await get("usage", signal).catch(() => ({}))));
  const draw = async () => {
    const now = await status();
    const members = membersOf(now);
    const total = (/** @type {"bytes" | "objects"} */ field) =>
      usage.buckets?.every((bucket) => bucket[field] != null)
        ? usage.buckets.reduce((sum, bucket) => sum + (bucket[field] ?? 0), 0)
        : null;
    const regions = new Set(members.map(({ region }) => region)).size;
    const note =
      members.length > 1
        ? "Round trips between members, as this node sees them"
        : "Add members to survive the loss of a machine";
    return [
      health(now),
      h(
        "div",
        "stats",
        stat("Members reachable", `${now.health.reachable} of ${members.length}`, `in ${counted(regions, "region")}`),
        stat("Stored", bytes(total("bytes")), `${bytes(now.space.disk_free)} free on this node`),
        stat(
          "Objects and versions",
          count(total("objects")),
          usage.buckets && `in ${counted(usage.buckets.length, "bucket")}`,
        ),
        stat(
          "Ledger entries",
          count(now.ledger.size),
          now.witnesses.length ? `${count(now.ledger.witnessed_size)} witnessed` : "signed by a majority",
        ),
      ),
      h("div", "columns", card({ title: "Mesh", note }, diagram(members)), requests(activity.members)),
      latency(members, activity.members),
      regionsCard(now),
    ];
  };
  return [
    heading(
      "Overview",
      "",
      h("a", { class: "button", href: href("connect") }, icon("share"), "Connect"),
      h("a", { class: "button", href: href("graphs") }, icon("graph"), "Last day"),
    ),
    backupKeyNotice(signal),
    live(signal, 500, draw),
    liveMoves(session, signal),
  ];
}

/** @param {Status} now */
function health(now) {
  const { tone, word } = verdictOf(now);
  const { cluster } = now.health;
  const spare = cluster?.tolerates?.members;
  let margin = spare
    ? `The cluster can lose ${counted(spare, "more member")} and keep serving.`
    : "The cluster cannot lose another member.";
  if (spare == null) margin = "It is not known how many failures the cluster tolerates.";
  if (now.members.length === 1 && !now.groups)
    margin = "This is a single node. Add two members to survive the loss of one.";
  if (cluster?.state === "unavailable") margin = "Some objects cannot be read.";
  if (!now.ready) margin = now.clock.wrong ? "Use another node." : "This node serves no reads or writes.";
  const problems = problemsOf(now).map(({ title, advice, page }) =>
    h("li", "", h("strong", "", title, ". "), withRunbook(advice, page)),
  );
  const backup = cluster?.last_backup_ms ? ago(cluster.last_backup_ms) : "none recorded";
  const figures = h(
    "p",
    "",
    `Further failures tolerated: ${toleranceOf(cluster)}. Last backup: `,
    h("a", { href: href("backups") }, backup),
    ".",
  );
  const space = describeSpace(spaceOf(now));
  const list = problems.length > 0 && h("ul", "", problems);
  const text = h("div", "", h("h2", "", word), h("p", "", margin), figures, describeTakeover(now), space, list);
  return h("section", { class: `notice verdict ${tone}`, "aria-label": "Health" }, icon(tone), text);
}

/** @param {Status} status */
function describeTakeover({ takeover }) {
  if (!takeover) return false;
  const { backup, survivor, at_ms, last_entry_ms } = takeover;
  const restored = backup ? `Restored from backup ${backup}` : "Restored from a backup file";
  const source = survivor == null ? restored : `Rescued from replica ${survivor}`;
  return h("p", "", `${source} ${ago(at_ms)}, with the writes up to ${moment(last_entry_ms)}.`);
}

/** @param {GroupSpace | undefined} space */
function describeSpace(space) {
  if (!space) return false;
  const { full_in_seconds: seconds, first_full: member, rebuild_shortfall_bytes: shortfall } = space;
  let estimate = member ? `${member} will be full in about ${duration(seconds ?? 0)}` : "Not full within a year";
  if (seconds === 0) estimate = `${member} has none left`;
  if (space.full_members.length > 1) estimate = `${space.full_members.length} members have none left`;
  if (seconds == null) estimate = "No estimate yet of when it will be full";
  const repair = shortfall ? ` After the tolerated failures, repair would lack ${bytes(shortfall)}.` : "";
  const available = `${bytes(space.available_bytes)} of ${bytes(space.capacity_bytes)}`;
  return h("p", "", `Available space: ${available}. ${estimate}.${repair}`);
}

/** @param {Activity[]} activity */
function requests(activity) {
  const series = /** @type {const} */ (["reads", "writes", "errors"]).map((kind) => {
    const sum = (/** @type {number} */ second) =>
      activity.reduce((total, { traffic }) => total + (traffic[kind][second] ?? 0), 0);
    return /** @type {[string, number[]]} */ ([kind, Array.from({ length: 120 }, (_, second) => sum(second))]);
  });
  const rates = legend(
    series.map(([kind, values]) => [kind, [h("strong", "", decimal(mean(values.slice(-5)))), ` ${kind}`]]),
  );
  const isIdle = series.every(([, values]) => !values.some(Boolean));
  const note = isIdle
    ? "None in two minutes. Upload a file to see one"
    : `Per second, at ${activity.length === 1 ? "this node" : `${activity.length} members`}`;
  return card({ title: "Requests", note, actions: rates }, rateChart(series));
}

/**
 * @param {Member[]} members
 * @param {Activity[]} activity
 */
function latency(members, activity) {
  const rows = members.map((member) => {
    const traffic = activity.find(({ replica }) => replica === member.replica)?.traffic;
    return {
      member,
      read: traffic?.read_latency,
      write: traffic?.write_latency,
      limit: member.up ? limitOf(member, members) : undefined,
    };
  });
  const scale = Math.max(...rows.flatMap(({ write, limit }) => [write?.p50_us ?? 0, limit ?? 0]));
  const note =
    "Medians of recent small requests. The limit is the round trip to the nearest majority; leased reads beat it";
  return card(
    {
      title: "Latency by region",
      note,
      actions: legend([
        ["writes", "write"],
        ["reference", "physical limit"],
      ]),
    },
    table(
      [
        ["Region"],
        ["Member"],
        ["Read", "number"],
        ["Write", "number"],
        ["Write p99", "number"],
        ["Limit", "number"],
        ["Write and limit", "wide"],
      ],
      rows.map(({ member, read, write, limit }) => [
        h("strong", "", name(member.region)),
        [name(member.name), member.arbiter && " (arbiter)"],
        ...[read?.p50_us, write?.p50_us, write?.p99_us, limit].map(microseconds),
        member.up ? bars(write?.p50_us, limit, scale, "writes") : badge("bad", "Unreachable"),
      ]),
    ),
  );
}
