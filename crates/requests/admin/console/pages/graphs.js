// Graphs of the requests, the latency and the free space over the last day.

import { repeat } from "../api.js";
import { atMember, membersOf, status } from "../cluster.js";
import { select } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { bytes, decimal, microseconds } from "../format.js";
import { go, href } from "../router.js";
import { timeChart } from "../time-chart.js";
import { extremes, rates, slice } from "../timeline.js";
import { card, empty, failure, heading, name, notice, tabs } from "../ui.js";

const MINUTE_MS = 60_000;
const POLL_MS = 15_000;
const DAY = { id: "", title: "Last day", stepMs: 5 * MINUTE_MS, points: 288 };
const PERIODS = [
  DAY,
  { id: "6h", title: "Last 6 hours", stepMs: 2 * MINUTE_MS, points: 180 },
  { id: "1h", title: "Last hour", stepMs: MINUTE_MS, points: 60 },
];

/** @param {View} view */
export function graphsPage({ query, signal }) {
  const period = PERIODS.find(({ id }) => id === query.get("period")) ?? DAY;
  const member = query.get("member") ?? "";
  const [chooser, region] = [h("div"), h("div", "stack", h("div", "loading muted", "Loading…"))];
  /** What has been fetched, by replica. @type {Map<number, Interval[]>} */
  const recorded = new Map();
  const draw = async () => {
    const now = await status();
    const all = membersOf(now);
    if (all.length > 1 && !chooser.firstChild) {
      const options = all.map(({ replica, name }) => /** @type {[string, string]} */ ([String(replica), name]));
      const onchange = () => go(href("graphs", { period: period.id, member: menu.value }));
      const menu = select({ "aria-label": "Member", onchange }, [["", "All members"], ...options], member);
      fill(chooser, menu);
    }
    const named = all.filter(({ replica }) => String(replica) === member);
    const members = named.length ? named : all;
    const startMs = Date.now() - period.points * period.stepMs - 2 * MINUTE_MS;
    const results = await Promise.allSettled(
      members.map(async (member) => {
        const kept = recorded.get(member.replica)?.filter(({ end_ms }) => end_ms > startMs) ?? [];
        const route = `timeline?after_ms=${kept.at(-1)?.end_ms ?? startMs}`;
        /** @type {{ intervals: Interval[] }} */
        const { intervals } = await atMember(now, member, "GET", route, { signal });
        recorded.set(member.replica, [...kept, ...intervals]);
      }),
    );
    const missing = results.flatMap((result, index) =>
      result.status === "rejected" ? h("div", "", name(members[index]?.name ?? ""), ": ", result.reason.message) : [],
    );
    return [
      missing.length > 0 && notice("warn", "The graphs lack the figures of some members", missing),
      charts([...recorded.values()], period),
    ];
  };
  void repeat(POLL_MS, signal, async () => {
    // A new chart would lose the point that the user is reading.
    if (!region.querySelector(".plot:focus-visible")) fill(region, await draw().catch(failure));
  });
  return [
    heading("Graphs", "A gap means that nothing was recorded.", chooser),
    tabs(
      "Period",
      PERIODS.map(({ id, title }) => [title, href("graphs", { period: id, member }), id === period.id]),
    ),
    region,
  ];
}

/**
 * @param {Interval[][]} timelines One for each member.
 * @param {typeof DAY} scale
 */
function charts(timelines, { stepMs, points }) {
  const newestMs = Math.max(0, ...timelines.map((intervals) => intervals.at(-1)?.end_ms ?? 0));
  if (!newestMs) return h("div", "card", empty("graph", "No samples in this period", "A node takes one every minute."));
  // A point after the newest sample would lack the members that have not sampled yet.
  const period = { startMs: Math.max(newestMs, Date.now() - 2 * MINUTE_MS) - points * stepMs, stepMs, points };
  const members = timelines.map((intervals) => slice(intervals, period));
  const rate = (/** @type {"reads" | "writes" | "errors"} */ kind) => ({
    label: kind,
    style: kind,
    values: rates(members, kind),
  });
  const perSecond = (/** @type {number} */ value) => (value > 0 && value < 1 ? value.toPrecision(2) : decimal(value));
  const latency = (/** @type {string} */ title, /** @type {"read" | "write"} */ kind) => {
    const series = [
      { label: "p99", style: "reference", values: extremes(members, `${kind}_p99_us`, Math.max) },
      { label: "median", style: `${kind}s`, values: extremes(members, `${kind}_p50_us`, Math.max) },
    ];
    const note = "Small requests. Each point shows its slowest member and minute";
    return card({ title, note }, timeChart(title, period, series, microseconds));
  };
  const free = { label: "free", style: "value", values: extremes(members, "disk_free", Math.min) };
  return [
    card(
      { title: "Requests", note: "Per second" },
      timeChart("Requests", period, [rate("reads"), rate("writes")], perSecond),
    ),
    h("div", "columns", latency("Read latency", "read"), latency("Write latency", "write")),
    h(
      "div",
      "columns",
      card(
        { title: "Server errors", note: "Per second" },
        timeChart("Server errors", period, [rate("errors")], perSecond),
      ),
      card(
        { title: "Free space", note: "In the data directory of the member that has the least" },
        timeChart("Free space", period, [free], bytes, 1024),
      ),
    ),
  ];
}
