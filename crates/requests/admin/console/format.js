// Numbers, sizes and times as people read them.

const NONE = "–";
const whole = new Intl.NumberFormat("en-US");
const dateAndTime = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const dateAndSecond = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
const timeOfDay = new Intl.DateTimeFormat(undefined, { timeStyle: "medium" });
const hourAndMinute = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** @param {number | null | undefined} value */
export const count = (value) => (value == null ? NONE : whole.format(value));

/**
 * @param {number} value
 * @param {string} noun
 */
export const counted = (value, noun, plural = `${noun}s`) => `${count(value)} ${value === 1 ? noun : plural}`;

/** @param {number} value */
export const decimal = (value) => (value >= 100 || value === 0 ? count(Math.round(value)) : value.toFixed(1));

/** @param {number | null | undefined} value */
export function bytes(value) {
  if (value == null) return NONE;
  const power = Math.min(UNITS.length - 1, Math.floor(Math.log2(value || 1) / 10));
  return `${power ? decimal(value / 1024 ** power) : Math.round(value)} ${UNITS[power]}`;
}

/** @param {number | null | undefined} value */
export function milliseconds(value) {
  if (value == null) return NONE;
  return value >= 1000
    ? `${(value / 1000).toFixed(1)} s`
    : `${value > 0 && value < 0.1 ? value.toFixed(2) : decimal(value)} ms`;
}

/** @param {number | null | undefined} value */
export const microseconds = (value) => milliseconds(value == null ? null : value / 1000);

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 60) return `${Math.max(0, Math.floor(seconds))} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86_400)} days`;
}

/**
 * A clock offset, with its sign.
 * @param {number | null | undefined} ms
 */
export function offset(ms) {
  if (ms == null) return NONE;
  const size = Math.abs(ms);
  const text = size < 60_000 ? milliseconds(size) : duration(Math.round(size / 60_000) * 60);
  return ms ? `${ms < 0 ? "−" : "+"}${text}` : text;
}

/** @param {number} unixMs */
export const ago = (unixMs) =>
  Date.now() - unixMs < 5000 ? "just now" : `${duration((Date.now() - unixMs) / 1000)} ago`;

/** @param {number} unixMs */
export const date = (unixMs) => (Number.isFinite(unixMs) ? dateAndTime.format(unixMs) : NONE);

/** @param {number} unixMs */
export const moment = (unixMs) => dateAndSecond.format(unixMs);

/** @param {number} unixMs */
export const time = (unixMs) => timeOfDay.format(unixMs);

/** @param {number} unixMs */
export const minute = (unixMs) => hourAndMinute.format(unixMs);

/** @param {string} text */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * A name in JSON, such as `delete-marker`, as words.
 * @param {string} name
 */
export const words = (name) => capitalized(name.replace(/[-_]/g, " "));

/** @param {Placement} rule */
export function placement({ vaults, data, parity }) {
  if (!vaults.length && data === 1) return `${parity ? `${parity + 1} copies on the` : "The"} disks of the members`;
  if (!vaults.length) return `Erasure code ${data}+${parity} over the disks of the members`;
  const scheme = data === 1 ? `${counted(parity + 1, "copy", "copies")} in` : `Erasure code ${data}+${parity} over`;
  return `${scheme} ${vaults.join(", ")}`;
}
