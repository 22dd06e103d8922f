// What the loss of each region costs: as health finds it now, and as planned for the present members.

import { get, unless } from "../api.js";
import { h } from "../dom.js";
import { bytes, capitalized, microseconds } from "../format.js";
import { badge, card, name, notice, table } from "../ui.js";

/** @type {[string, string][]} */
const QUESTIONS = [
  ["Keeps serving", "answer"],
  ["Writes survive", "answer"],
];

/** @param {Status} status */
export function regionsCard({ region_losses: losses = [] }) {
  const row = (/** @type {RegionLoss} */ loss) => [
    h("strong", "", name(loss.region)),
    ...answers(loss),
    loss.reasons.length ? loss.reasons.map((reason) => h("div", "", capitalized(reason))) : "",
  ];
  return (
    losses.length > 1 &&
    card(
      { title: "Loss of a region", note: "In addition to what has failed already" },
      table([["Without region"], ...QUESTIONS, ["Reason", "wide"]], losses.map(row)),
    )
  );
}

/** @param {AbortSignal} signal */
export async function planCard(signal) {
  // A member of an older release lacks the route.
  /** @type {Plan | undefined} */
  const plan = await unless(get("plan", signal), 404);
  if (!plan || plan.layout.members.length < 2) return false;
  const space = plan.usable_bytes == null ? "unknown" : `${bytes(plan.usable_bytes)}, until ${plan.first_full} is full`;
  const missing = plan.missing_round_trips.map(([a, b]) => `No round trip is measured between ${a} and ${b}.`);
  const notes = [...missing, ...plan.notes];
  const note = [
    `Large objects: ${plan.stored_as}. Usable space: ${space}. Latencies assume a light load and no read leases. `,
    "To try other members, run ",
    h("code", "", "entangle cluster plan"),
  ];
  const rows = [
    ["None", "–", "–", plan.writes.map(latency)],
    ...plan.losses.map((loss) => [name(loss.region), ...answers(loss), loss.writes.map(latency)]),
  ];
  return [
    card({ title: "Plan", note }, table([["Lost region"], ...QUESTIONS, ["Expected write latency", "wide"]], rows)),
    notes.length > 0 && notice("info", "About this plan", notes.join(" ")),
  ];
}

/** @param {RegionLoss} loss */
function answers({ serves, keeps_writes, keeps_older_writes }) {
  const answer = (/** @type {boolean | null} */ yes) =>
    yes == null ? badge("plain", "Unknown") : badge(yes ? "good" : "bad", yes ? "Yes" : "No");
  const losesNewest = keeps_writes === false && keeps_older_writes;
  return [answer(serves), losesNewest ? badge("warn", "All but the newest") : answer(keeps_writes)];
}

/** @param {WriteLatency} writes */
function latency({ region, small_us, large_us, small_fails, large_fails }) {
  const time = (/** @type {number | null} */ us) => (us == null ? "unknown" : microseconds(us));
  const large = large_fails ? "large writes fail" : `large ${time(large_us)}`;
  return h("div", "", name(region), small_fails ? ": writes fail" : `: small ${time(small_us)}, ${large}`);
}
