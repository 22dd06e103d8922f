// What the state of a bucket's copy in another store means for an operator.

import { counted, duration } from "./format.js";

/** As in the alert EntangleReplicationBehind. */
const LAG_MS_MAX = 15 * 60_000;
/** The page of every problem but held objects. */
export const BEHIND = "docs/troubleshooting.md#entanglereplicationbehind";
const HELD = "docs/troubleshooting.md#entanglereplicationheld";

/** @typedef {"stalled" | "behind" | "refused" | "held"} Kind */

/**
 * The words are those of `entangle replication status`.
 * @param {BucketCopy} copy
 * @returns {{ tone: Tone, word: string }}
 */
export function stateOf({ trouble, lag_known, lag_ms, compared, refused, held }) {
  const busy = lag_ms > LAG_MS_MAX ? "warn" : "info";
  if (trouble) return { tone: "bad", word: "Stalled" };
  if (!lag_known) return { tone: "warn", word: "Unknown" };
  if (compared != null) return { tone: busy, word: "Comparing" };
  if (refused + held > 0) return { tone: "bad", word: "Incomplete" };
  return lag_ms > 0 ? { tone: busy, word: "Copying" } : { tone: "good", word: "Up to date" };
}

/**
 * A copy's name after "the". A target has the name of its bucket by default, and then adds nothing.
 * @param {{ bucket: string, target: string }} copy
 */
export const nameOf = ({ bucket, target }) => `copy of ${bucket}${target === bucket ? "" : ` in ${target}`}`;

/** @param {BucketCopy} copy */
export function lagOf({ lag_known, lag_ms }) {
  if (!lag_known) return "Unknown";
  return lag_ms === 0 ? "None" : duration(Math.max(1, lag_ms / 1000));
}

/**
 * @param {BucketCopy} copy
 * @returns {{ kind: Kind, title: string, advice: string, page: string }[]}
 */
export function problemsOfCopy(copy) {
  const { trouble, lag_known, lag_ms, compared, refused, held } = copy;
  const about = nameOf(copy);
  /** @type {ReturnType<typeof problemsOfCopy>} */
  const problems = [];
  /** @type {(kind: Kind, title: string, advice: string) => void} */
  const add = (kind, title, advice) => problems.push({ kind, title, advice, page: kind === "held" ? HELD : BEHIND });
  if (trouble) add("stalled", `The ${about} is stalled`, `Changes wait. The error is: ${trouble}`);
  else if (!lag_known) add("stalled", `The lag of the ${about} is unknown`, "The copy may lack changes.");
  // The age of a refused object counts as lag.
  else if (lag_ms > LAG_MS_MAX && !refused) {
    const advice = compared == null ? "Check whether the store keeps up." : "Both sides are still being compared.";
    add("behind", `The ${about} is ${lagOf(copy)} behind`, advice);
  }
  if (refused) {
    const advice = "Refused objects are tried again, and other keys are copied meanwhile.";
    add("refused", `The ${about} lacks ${counted(refused, "refused object")}`, advice);
  }
  if (held) {
    const advice = "Held objects may be newer than their source. Fetch what you need before you overwrite them.";
    add("held", `The ${about} has ${counted(held, "held object")}`, advice);
  }
  return problems;
}
