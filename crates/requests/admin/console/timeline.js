// Combines the minutes that the members have recorded into the points of a graph.

/** @typedef {{ startMs: number, stepMs: number, points: number }} Period */
/** @typedef {(number | null)[]} Values One for each point; `null` where nothing was recorded. */
/** @typedef {{ interval: Interval, overlapMs: number }[][]} Slices What one member has recorded for each point. */

/**
 * Each member samples at its own times, so an interval usually belongs to two points.
 * @param {Interval[]} intervals
 * @param {Period} period
 */
export function slice(intervals, { startMs, stepMs, points }) {
  /** @type {Slices} */
  const slices = Array.from({ length: points }, () => []);
  for (const interval of intervals) {
    const [from, to] = [interval.end_ms - interval.duration_ms - startMs, interval.end_ms - startMs];
    for (let point = Math.max(0, Math.floor(from / stepMs)); point < points && point * stepMs < to; point++) {
      slices[point]?.push({ interval, overlapMs: Math.min(to, (point + 1) * stepMs) - Math.max(from, point * stepMs) });
    }
  }
  return slices;
}

/**
 * Requests per second, over all members.
 * @param {Slices[]} members
 * @param {"reads" | "writes" | "errors"} kind
 */
export const rates = (members, kind) =>
  combine(members, sum, (parts) => {
    const requests = sum(
      ...parts.map(({ interval, overlapMs }) => (interval[kind] * overlapMs) / interval.duration_ms),
    );
    return parts.length ? [(1000 * requests) / sum(...parts.map(({ overlapMs }) => overlapMs))] : [];
  });

/**
 * The highest or lowest value of any member and minute. Percentiles cannot be averaged.
 * @param {Slices[]} members
 * @param {keyof Interval} field
 * @param {(...values: number[]) => number} choose
 */
export const extremes = (members, field, choose) =>
  combine(members, choose, (parts) => parts.flatMap(({ interval }) => interval[field] ?? []));

/**
 * @param {Slices[]} members
 * @param {(...values: number[]) => number} reduce
 * @param {(parts: Slices[0]) => number[]} valuesOf
 * @returns {Values}
 */
function combine(members, reduce, valuesOf) {
  return (members[0] ?? []).map((_, point) => {
    const values = members.flatMap((slices) => valuesOf(slices[point] ?? []));
    return values.length ? reduce(...values) : null;
  });
}

/** @param {number[]} values */
const sum = (...values) => values.reduce((total, value) => total + value, 0);
