// Shows which objects a rollback would delete, change and restore.

import { native } from "../api.js";
import { fill, h } from "../dom.js";
import { bytes, count, counted } from "../format.js";
import { button, explain, name, notice } from "../ui.js";

/** One round of the comparison ends at the first of these limits. The user can ask for another. */
const ROUND_PAGES_MAX = 10;
const ROUND_TIMEOUT_MS = 20_000;
/** Keys that are listed for each effect. */
const LISTED_MAX = 50;

/** @typedef {{ key: string, from: { size: number } | null, to: { size: number } | null }} Difference `to` is the present. */
/** @typedef {{ total: number, listed: Difference[] }} Tally */

/**
 * `ready` resolves when the first result or failure is shown.
 * @param {string} bucket
 * @param {HistoryPoint} at
 * @param {AbortSignal} signal
 */
export function rollbackPreview(bucket, at, signal) {
  const comparison = new Comparison(bucket, at);
  const status = h("div", { role: "status", tabindex: -1 }, h("div", "loading muted", "Comparing with the present…"));
  const lists = h("div", "stack tight");
  const round = async () => {
    /** @type {Child} */
    let outcome;
    try {
      await comparison.advance(signal);
      outcome = comparison.isComplete ? completeNote(comparison) : truncatedNotice(comparison, again);
    } catch (error) {
      const text = `${explain(error)} A rollback may change and delete objects that are not shown here.`;
      outcome = notice("bad", "The preview failed", h("p", "", text), button("Try again", again));
    }
    fill(status, outcome);
    fill(lists, effects(comparison));
  };
  /** The result replaces the button that has the focus. */
  const again = () => round().then(() => document.activeElement === document.body && status.focus());
  return { element: h("div", "stack tight preview", status, lists), ready: round() };
}

/** Counts the differences between a point and the present, page by page. */
class Comparison {
  /** @type {Record<"deleted" | "changed" | "restored", Tally>} */
  tallies = {
    deleted: { total: 0, listed: [] },
    changed: { total: 0, listed: [] },
    restored: { total: 0, listed: [] },
  };
  /** @type {string | null} The last key that was compared. */
  after = null;
  isComplete = false;

  /**
   * @param {string} bucket
   * @param {HistoryPoint} from
   */
  constructor(bucket, from) {
    this.route = `snapshots/${bucket}/diff`;
    this.from = from;
  }

  /** @param {AbortSignal} signal */
  async advance(signal) {
    const timeout = AbortSignal.timeout(ROUND_TIMEOUT_MS);
    for (let pages = 0; pages < ROUND_PAGES_MAX && !this.isComplete; pages++) {
      try {
        await this.#readPage(AbortSignal.any([signal, timeout]));
      } catch (error) {
        if (timeout.aborted && pages > 0) return;
        throw error;
      }
    }
  }

  /** @param {AbortSignal} signal */
  async #readPage(signal) {
    /** @type {{ differences: Difference[], next: string | null }} */
    const { differences, next } = await native("POST", this.route, { from: this.from, after: this.after }, signal);
    for (const difference of differences) {
      const tally = this.tallies[!difference.from ? "deleted" : difference.to ? "changed" : "restored"];
      if (++tally.total <= LISTED_MAX) tally.listed.push(difference);
    }
    this.after = next;
    this.isComplete = next === null;
  }
}

/** @param {Comparison} comparison */
function completeNote({ tallies }) {
  const total = Object.values(tallies).reduce((sum, tally) => sum + tally.total, 0);
  const result = total ? `The rollback affects ${counted(total, "object")}.` : "No object differs at the moment.";
  return h("p", "", `${result} Writes after this preview are rolled back too.`);
}

/**
 * @param {Comparison} comparison
 * @param {() => unknown} resume
 */
const truncatedNotice = ({ after }, resume) =>
  notice(
    "warn",
    "The preview is incomplete",
    h("p", "", "It covers the keys up to “", name(after ?? ""), "”. The rollback also covers all later keys."),
    button("Continue counting", resume),
  );

/** @param {Comparison} comparison */
function effects({ tallies: { deleted, changed, restored }, isComplete }) {
  if (!deleted.total && !changed.total && !restored.total) return null;
  const section = (/** @type {Tally} */ tally, /** @type {string} */ effect, /** @type {string} */ meaning) => {
    const { total, listed } = tally;
    if (!total && !isComplete) return h("p", "muted", `None found so far that will be ${effect}`);
    if (!total) return h("p", "muted", `No objects will be ${effect}`);
    const amount = `${isComplete ? "" : "At least "}${counted(total, "object")}`;
    return h(
      "details",
      { open: tally === deleted },
      h("summary", "", h("strong", tally === deleted ? "bad-text" : "", `${amount} will be ${effect}`), ` ${meaning}`),
      h(
        "ul",
        { tabindex: 0, "aria-label": `Objects that will be ${effect}` },
        listed.map(({ key, from, to }) => {
          const sizes = [to, from].flatMap((version) => (version ? [bytes(version.size)] : []));
          return h("li", "", name(key), h("span", "muted", sizes.join(" → ")));
        }),
      ),
      total > listed.length && h("p", "muted small", `Only the first ${count(listed.length)} are listed.`),
    );
  };
  return [
    section(deleted, "deleted", "(created since)"),
    section(changed, "changed", "(content, headers, tags or ACL differ)"),
    section(restored, "restored", "(deleted since)"),
  ];
}
