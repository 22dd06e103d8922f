// Progress bars, and estimates of the time that long work still needs.

import { h } from "./dom.js";
import { duration } from "./format.js";

/** An estimate follows the speed over this many changes, so that it adapts to a new rate limit. */
const CHANGES_MAX = 20;
const TRACKED_MAX = 1000;
/** Work counts as stopped after this time, or after three of its usual pauses if that is longer. */
const SILENCE_MS_MIN = 30_000;

/** @type {Map<string, { seenMs: number, changes: { ms: number, done: number }[] }>} */
const tracked = new Map();

/**
 * Estimates from the speed that this tab has observed. Call it at each poll.
 * @param {string} id Names the work.
 * @param {number} done Grows as the work proceeds.
 * @param {number} left In the same unit.
 */
export function estimate(id, done, left) {
  const now = performance.now();
  const known = tracked.get(id);
  let changes = known && now - known.seenMs < SILENCE_MS_MIN ? known.changes : [];
  if (done < (changes.at(-1)?.done ?? done)) changes = [];
  if (done !== changes.at(-1)?.done) changes = [...changes, { ms: now, done }].slice(-CHANGES_MAX);
  if (!known && tracked.size >= TRACKED_MAX) tracked.clear();
  tracked.set(id, { seenMs: now, changes });
  // The first entry was seen at some time after its change, which would make the work look faster.
  const [first, last] = [changes[1], changes.at(-1)];
  if (left <= 0) return "Finishing";
  if (!first || !last || first === last) return "No estimate yet";
  const [spanMs, silentMs] = [last.ms - first.ms, now - last.ms];
  if (silentMs > Math.max(SILENCE_MS_MIN, (3 * spanMs) / (changes.length - 2)))
    return `No progress for ${duration(silentMs / 1000)}`;
  return timeLeft((left * spanMs) / (last.done - first.done) / 1000);
}

/** @param {number} seconds */
export function timeLeft(seconds) {
  const minutes = Math.round(seconds / 60);
  const text = minutes >= 60 && minutes < 600 ? `${Math.floor(minutes / 60)} h ${minutes % 60} min` : "";
  return `About ${text || duration(seconds < 60 ? Math.max(1, seconds) : minutes * 60)} left`;
}

/**
 * @param {number | undefined} share From 0 to 1. Without it there is no bar.
 * @param {string} amount
 * @param {Child} note
 */
export const progress = (share, amount, note) =>
  h(
    "div",
    "work",
    share !== undefined && h("progress", { value: Math.min(1, share).toFixed(3), "aria-label": amount }),
    h("div", "", amount),
    note && h("div", "muted small", note),
  );
