// The autopilot: where key ranges are served, and each decision with its reason.

import { get, native, target } from "../api.js";
import { bars, legend } from "../charts.js";
import { ask, labelled, select, show } from "../dialogs.js";
import { h } from "../dom.js";
import { ago, capitalized, decimal, milliseconds } from "../format.js";
import { reload } from "../router.js";
import { badge, button, card, empty, heading, live, name, notice, stat, table } from "../ui.js";

const DECISIONS_MAX = 50;
/** @type {Record<string, string>} */
const MODES = {
  off: "only ranges set by hand apply",
  learned: "chooses leases and homes from the load",
  optimizer: "an older name for learned",
  shadow: "an older name for learned",
};
/** @type {Record<string, string>} */
const REASONS = {
  load: "It suits the load better",
  idle: "The range became idle",
  unavailable: "A member became slow or unavailable",
  regrouped: "It became part of a larger range",
  manual: "A range set by hand overlaps it",
  erased: "A key in the range was erased",
};

/** @typedef {Record<string, string>} Names */

/** @param {View} view */
export function autopilotPage({ signal }) {
  const draw = async () => {
    /** @type {[Autopilot, { decisions: Decision[] }, { zones: Zone[] }]} */
    const [{ local, pilot, ranges, avoided, names }, { decisions }, { zones }] = await Promise.all([
      get("autopilot", signal),
      get("autopilot/history", signal),
      get("zones", signal),
    ]);
    const piloting = pilot?.piloting;
    const predicted =
      piloting && (local.mode === "learned" && !piloting.fallback ? piloting.learned_ms : piloting.optimizer_ms);
    const isAlone = local.mode !== "off" && local.pilot == null;
    return [
      isAlone &&
        notice(
          "info",
          "A single node has nothing to decide",
          "The autopilot starts when the cluster has a second member.",
        ),
      avoidedNotices(avoided ?? [], names),
      h(
        "div",
        "stats",
        stat("Mode", capitalized(local.mode), MODES[local.mode]),
        stat(
          "Pilot",
          local.pilot == null ? "None" : name(names[local.pilot] ?? `node ${local.pilot}`),
          local.pilot != null && !piloting ? "does not respond" : "the member that decides",
        ),
        stat("Without autopilot", milliseconds(piloting?.off_ms), "predicted mean latency"),
        stat(
          "With autopilot",
          milliseconds(predicted),
          piloting?.measured_ms == null
            ? "for the same recent requests"
            : `predicted; ${milliseconds(piloting.measured_ms)} measured`,
        ),
      ),
      card(
        { title: "Key ranges", note: "A lease makes reads local. A home coordinates writes that contend" },
        rangesTable(ranges, zones, names),
      ),
      card(
        {
          title: "Decisions",
          note: "Each is in the ledger. Latencies are predicted means",
          actions: legend([
            ["value", "after"],
            ["reference", "before"],
          ]),
        },
        decisionsTable(decisions.slice(-DECISIONS_MAX).reverse(), names),
      ),
    ];
  };
  return [
    heading("Autopilot", "Places read leases and write homes where the load is.", button("Change mode", changeMode)),
    live(signal, 4000, draw),
  ];
}

/**
 * @param {Avoided[]} avoided
 * @param {Names} names
 */
function avoidedNotices(avoided, names) {
  return avoided.map(({ replica, reason, delay_ms }) => {
    const delay = delay_ms == null ? "" : ` by ${milliseconds(delay_ms)}`;
    /** @type {Record<string, string>} */
    const reasons = {
      slow: `It is slow${delay}. Until it recovers, it holds no lease and is no home.`,
      down: "It does not respond. Until it returns, it holds no lease and is no home.",
      declines: "It holds no lease, because it runs with --leases-hold=false or is stopping.",
    };
    const title = `The autopilot avoids ${names[replica] ?? `node ${replica}`}`;
    return notice(reason === "declines" ? "info" : "warn", title, reasons[reason] ?? reason);
  });
}

/**
 * @param {Choice} choice
 * @param {Names} names
 */
function choiceOf({ leases, home }, names) {
  const label = (/** @type {number} */ replica) => names[replica] ?? `node ${replica}`;
  return served(leases.map(label), home == null ? null : label(home));
}

/**
 * @param {string[]} leases
 * @param {string | null} home
 */
function served(leases, home) {
  const badges = [...leases.map((holder) => badge("info", holder)), ...(home ? [badge("good", `Home: ${home}`)] : [])];
  return h(
    "div",
    "inline",
    leases.length > 0 && h("span", "muted", "Leased by"),
    badges.length ? badges : h("span", "muted", "By a majority"),
  );
}

/**
 * @param {KeyRange[]} ranges
 * @param {Zone[]} zones
 * @param {Names} names
 */
function rangesTable(ranges, zones, names) {
  const isShown = (/** @type {KeyRange} */ { scope, choice, reads, writes }) =>
    scope === "whole" && (choice.leases.length > 0 || choice.home != null || reads + writes >= 0.1);
  const automatic = ranges
    .filter(isShown)
    .map(({ prefix, choice, reads, writes }) => [
      h("strong", "", name(prefix || "All buckets")),
      choiceOf(choice, names),
      decimal(reads),
      decimal(writes),
      milliseconds(choice.mean_ms),
      button("Explain", () => explainRange(prefix), { style: "quiet", about: prefix || "all buckets" }),
    ]);
  const manual = zones.map(({ zone, leases, home }) => [
    h("div", "inline", h("strong", "", name(zone || "All buckets")), badge("plain", "Set by hand")),
    served(
      [leases].flat().filter((holder) => holder !== "nobody"),
      home,
    ),
    ...["", "", "", ""],
  ]);
  if (!automatic.length && !manual.length)
    return empty(
      "autopilot",
      "No active key ranges",
      "Ranges appear within seconds when clients read or write, unless the mode is off.",
    );
  return table(
    [
      ["Range", "key"],
      ["Served", "wide"],
      ["Reads/s", "number"],
      ["Writes/s", "number"],
      ["Latency", "number"],
      ["Actions", "tools"],
    ],
    [...automatic, ...manual],
  );
}

/**
 * @param {Decision[]} decisions
 * @param {Names} names
 */
function decisionsTable(decisions, names) {
  if (!decisions.length)
    return empty(
      "autopilot",
      "No decisions yet",
      "The autopilot acts when a lease or a home would save more than it costs. Within one region that is rare.",
    );
  const scale = Math.max(...decisions.flatMap(({ before_ms, after_ms }) => [before_ms, after_ms]));
  const row = (/** @type {Decision} */ decision) => [
    ago(decision.time_ms),
    h("strong", "", name(decision.bucket ? (decision.prefix ?? `${decision.bucket}/…`) : "All buckets")),
    [
      decision.reason !== "regrouped" && choiceOf(decision, names),
      h("div", "muted small", REASONS[decision.reason] ?? decision.reason),
    ],
    milliseconds(decision.before_ms),
    milliseconds(decision.after_ms),
    bars(decision.after_ms, decision.before_ms, scale),
  ];
  return table(
    [
      ["When"],
      ["Range", "key"],
      ["Decision and reason", "wide"],
      ["Before", "number"],
      ["After", "number"],
      ["Effect"],
    ],
    decisions.map(row),
  );
}

/** @param {string} prefix */
async function explainRange(prefix) {
  /** @type {{ range: Explanation, names: Names }} */
  const { range, names } = await get(target("autopilot/explain", { prefix }));
  const option = (/** @type {string} */ label, /** @type {Alternative | null} */ choice) =>
    choice
      ? [
          [
            [h("strong", "", label), choiceOf(choice, names)],
            ...[choice.read_ms, choice.write_ms, choice.mean_ms].map(milliseconds),
          ],
        ]
      : [];
  const options = [
    ...option("In effect", range.choice),
    ...option("Runner-up", range.runner_up),
    ...option("Without autopilot", range.without),
  ];
  const { learning } = range;
  const bursts = (range.burst_readers ?? []).map((replica) => names[replica] ?? `node ${replica}`);
  const load = range.members.map(({ replica, reads, writes }) => {
    const expected = learning?.forecast.find((member) => member.replica === replica);
    const rates = [reads, writes, ...(expected ? [expected.reads, expected.writes] : [])];
    return [names[replica] ?? `node ${replica}`, ...rates.map(decimal)];
  });
  /** @type {[string, string][]} */
  const forecast = [
    ["Forecast reads/s", "number"],
    ["Forecast writes/s", "number"],
  ];
  show(
    "Why this choice",
    h("p", "", name(range.prefix || "All buckets that are not decided separately")),
    avoidedNotices(range.avoided ?? [], names),
    table(
      [
        ["Option", "wide"],
        ["Read", "number"],
        ["Write", "number"],
        ["Mean", "number"],
      ],
      options,
    ),
    table([["Member", "wide"], ["Reads/s", "number"], ["Writes/s", "number"], ...(learning ? forecast : [])], load),
    bursts.map((reader) => h("p", "", name(reader), " reads between the others' writes, and pauses its lease then.")),
    learning && learned(learning),
  );
}

/** @param {Learning} learning */
function learned({ last_change: change, follows_forecast, is_barred, period_s, weights }) {
  const measured =
    change?.measured_saving_ms == null
      ? "Nothing has been measured yet."
      : `The measured saving is ${milliseconds(change.measured_saving_ms)}.`;
  const percent = (/** @type {number} */ weight) => `${Math.round(weight * 100)} %`;
  const main = weights.filter(({ reads, writes }) => Math.max(reads, writes) >= 0.05);
  const basis = follows_forecast
    ? "the forecast, which has recently done better than a fixed choice"
    : "the best fixed choice of the last minutes";
  return [
    follows_forecast != null && h("p", "", `The range follows ${basis}.`),
    change &&
      h(
        "p",
        "",
        `The last change was predicted to save ${milliseconds(change.predicted_saving_ms)} per request. ${measured}`,
      ),
    is_barred && notice("info", "Leases and homes are paused here", "They have cost more than they saved."),
    period_s != null && h("p", "", `The load repeats every ${period_s} seconds.`),
    table(
      [
        ["Forecast based on", "wide"],
        ["Weight for reads", "number"],
        ["Weight for writes", "number"],
      ],
      main.map((weight) => [capitalized(weight.name), percent(weight.reads), percent(weight.writes)]),
    ),
  ];
}

async function changeMode() {
  /** @type {Autopilot} */
  const { local } = await get("autopilot");
  const modes = select(
    { name: "mode" },
    Object.entries(MODES).map(([mode, meaning]) => [mode, `${capitalized(mode)}: ${meaning}`]),
    local.mode,
  );
  const hint =
    "Leases assume that a clock keeps running. Start a virtual machine that can be frozen with --leases-hold=false.";
  ask({ title: "Autopilot mode", action: "Save" }, labelled("Mode", modes, hint), (value) =>
    native("POST", "autopilot", { mode: value("mode") }).then(reload),
  );
}
