// The snapshots of a bucket, its window and its schedule, with rollbacks and forks.

import { get, native } from "../api.js";
import { ask, confirm, field, labelled, select } from "../dialogs.js";
import { h } from "../dom.js";
import { bytes, counted, date, moment, words } from "../format.js";
import { go, href, reload } from "../router.js";
import { badge, button, card, empty, facts, live, name, notice, table } from "../ui.js";
import { confirmRollback } from "./rollback.js";
import { snapshotBrowser } from "./snapshot.js";

/** @type {[seconds: number, noun: string][]} */
const UNITS = [
  [86_400, "day"],
  [3600, "hour"],
  [60, "minute"],
  [1, "second"],
];

/**
 * @param {View} view
 * @param {string} bucket
 */
export function snapshotsTab(view, bucket) {
  const { session, query, signal } = view;
  const [snapshot, time] = [query.get("name"), Number(query.get("time"))];
  if (snapshot || time > 0) {
    const point = snapshot ? { snapshot } : { time_ms: time };
    return snapshotBrowser(view, bucket, point, pointActions(session, bucket, point));
  }
  return live(signal, 2000, async () => {
    /** @type {BucketHistory} */
    const history = await get(`snapshots/${bucket}`, signal);
    return [baseNotice, formerWindowNotice, snapshotsCard, settingsCard].map((part) => part(session, history));
  });
}

/**
 * @param {string} bucket
 * @param {object} body
 * @returns {Promise<HistoryChanged>}
 */
const change = (bucket, body) => native("POST", `snapshots/${bucket}`, body);

/**
 * @param {Session} session
 * @param {BucketHistory} history
 */
function baseNotice(session, { bucket, base }) {
  if (!base) return null;
  if (base.source === bucket) {
    const text = "It is already in effect. Snapshots and further rollbacks wait for the background work.";
    return notice("info", `Rolled back to ${base.snapshot}`, text);
  }
  const detach = () => change(bucket, { detach: {} }).then(reload);
  return notice(
    "info",
    `A fork of ${base.source} at ${base.snapshot}`,
    h(
      "p",
      "",
      base.settling
        ? "It is being detached."
        : "It can have snapshots once it is detached from its source. A window or schedule also begins only then.",
    ),
    session.admin && !base.settling && button("Detach", detach),
  );
}

/**
 * @param {Session} session
 * @param {BucketHistory} history
 */
function formerWindowNotice(session, { bucket, former_window }) {
  if (!former_window) return null;
  const { keep_s, until_ms } = former_window;
  const restore = () => change(bucket, { window: { keep_s } }).then(reload);
  const discard = () =>
    confirm(
      { title: "Discard the older history?", action: "Discard", typed: bucket },
      "Objects that only the former window holds are lost.",
      () => native("DELETE", `snapshots/${bucket}/former-window`).then(reload),
    );
  return notice(
    "warn",
    `The window was shortened from ${period(keep_s)}`,
    h("p", "", `The older history keeps its space, and can be restored, until ${moment(until_ms)}.`),
    h("div", "inline", button("Restore the window", restore), session.admin && button("Discard now", discard)),
  );
}

/**
 * @param {Session} session
 * @param {BucketHistory} history
 */
function snapshotsCard(session, { bucket, snapshots }) {
  const create = () =>
    ask(
      { title: "Take a snapshot", action: "Take" },
      field(
        "Name",
        { name: "name", required: true, maxlength: 63, pattern: "[a-z0-9]+([.\\-][a-z0-9]+)*" },
        "Lower-case letters, digits, dots and hyphens.",
      ),
      (value) => change(bucket, { create: { name: value("name") } }).then(reload),
    );
  const rows = [...snapshots].reverse().map((snapshot) => row(session, bucket, snapshot));
  return card(
    {
      title: "Snapshots",
      note: "S3 clients read a snapshot through its alias, like a bucket",
      actions: button("Take a snapshot", create, { icon: "plus", style: "primary" }),
    },
    rows.length
      ? table([["Snapshot", "wide"], ["Time"], ["Kind"], ["Actions", "tools"]], rows)
      : empty("bucket", "No snapshots", "A snapshot copies nothing, and lets an administrator undo later changes."),
  );
}

/**
 * @param {Session} session
 * @param {string} bucket
 * @param {Snapshot} snapshot
 */
function row(session, bucket, { name: about, alias, time_ms, origin, retain_until_ms, seal }) {
  const isRetained = retain_until_ms !== null && retain_until_ms > Date.now();
  const link = h("a", { href: href(`buckets/${bucket}/snapshots`, { name: about }) }, name(about));
  const remove = () =>
    confirm(
      { title: `Delete ${about}?`, action: "Delete", typed: about },
      "Objects that only this snapshot holds are lost.",
      () => change(bucket, { delete: { name: about } }).then(reload),
    );
  const attest = () => change(bucket, { seal: { name: about } }).then(reload);
  return [
    [
      h(
        "div",
        "inline",
        h("strong", "", link),
        seal && (seal.proof ? badge("good", "Attested") : badge("info", "Being attested")),
        isRetained && badge("info", `Retained until ${date(retain_until_ms)}`),
      ),
      h("div", "muted small", name(alias)),
    ],
    moment(time_ms),
    words(origin),
    [
      pointActions(session, bucket, { snapshot: about }, "quiet"),
      session.admin && !seal && button("Attest", attest, { style: "quiet", about }),
      session.admin && !isRetained && button("Delete", remove, { icon: "trash", style: "quiet caution", about }),
    ],
  ];
}

/**
 * @param {Session} session
 * @param {string} bucket
 * @param {HistoryPoint} at
 */
function pointActions(session, bucket, at, style = "") {
  const about = "snapshot" in at ? at.snapshot : moment(at.time_ms);
  const rollBack = () => confirmRollback(bucket, at, about);
  const fork = () =>
    ask(
      { title: `Fork ${bucket} at ${about}`, action: "Fork" },
      field(
        "New bucket",
        { name: "name", required: true, pattern: "[a-z0-9][a-z0-9.\\-]{1,61}[a-z0-9]" },
        "It is writable, and shares its bytes with the source.",
      ),
      async (value) => {
        await change(value("name"), { fork: { source: bucket, at } });
        go(href(`buckets/${value("name")}`));
      },
    );
  return [
    session.admin && button("Roll back", rollBack, { style: `${style} caution`, about: `to ${about}` }),
    button("Fork", fork, { style, about }),
  ];
}

/**
 * @param {Session} session
 * @param {BucketHistory} history
 */
function settingsCard(session, { bucket, base, window, schedule, forks, retained_bytes }) {
  const isFork = !!base && base.source !== bucket;
  const readable = (/** @type {number} */ oldestMs) =>
    isFork ? "nothing is readable yet" : `readable from ${moment(oldestMs + 999)}`;
  const editWindow = () =>
    ask(
      { title: "History window", action: "Save" },
      periodFields("Keep", window?.keep_s ?? 7 * 86_400, "0 turns it off. Only an administrator may shorten it."),
      (value) => change(bucket, { window: { keep_s: secondsOf(value) } }).then(reload),
    );
  const editSchedule = () =>
    ask(
      { title: "Snapshot schedule", action: "Save" },
      [
        periodFields("Every", schedule?.every_s ?? 3600, "0 turns it off."),
        field("Snapshots to keep", { name: "keep", type: "number", min: 1, max: 1000, value: schedule?.keep ?? 24 }),
      ],
      (value) => {
        const [every_s, keep] = [secondsOf(value), Number(value("keep"))];
        return change(bucket, every_s ? { schedule: { every_s, keep } } : { unschedule: {} }).then(reload);
      },
    );
  const browse = () =>
    ask(
      { title: "Browse a past time", action: "Browse" },
      field("Local time", { name: "time", type: "datetime-local", step: 1, required: true }),
      async (value) => go(href(`buckets/${bucket}/snapshots`, { time: String(Date.parse(value("time"))) })),
    );
  const actions = [
    window && !isFork && button("Browse a time", browse),
    button("Set the window", editWindow),
    session.admin && button("Set the schedule", editSchedule),
  ];
  return card(
    { title: "History", actions },
    facts([
      ["Retained", `${bytes(retained_bytes)} that only the history holds`],
      ["Window", window ? `${period(window.keep_s)}, ${readable(window.oldest_ms)}` : "Off"],
      ["Schedule", schedule ? `Every ${period(schedule.every_s)}, keeping ${schedule.keep}` : "Off"],
      !!forks?.length && ["Forks", forks.map((fork) => `${fork.bucket} (${fork.snapshot})`).join(", ")],
    ]),
  );
}

/** @param {number} seconds */
const unitOf = (seconds) => UNITS.find(([length]) => seconds % length === 0) ?? /** @type {const} */ ([1, "second"]);

/** @param {number} seconds */
const period = (seconds) => counted(seconds / unitOf(seconds)[0], unitOf(seconds)[1]);

/** @param {import("../dialogs.js").Values} value */
const secondsOf = (value) => Number(value("count")) * Number(value("unit"));

/**
 * @param {string} label
 * @param {number} seconds
 * @param {string} hint
 */
function periodFields(label, seconds, hint) {
  const [length] = unitOf(seconds);
  const units = UNITS.map(([length, noun]) => /** @type {[string, string]} */ ([String(length), `${noun}s`]));
  return [
    field(label, { name: "count", type: "number", min: 0, required: true, value: seconds / length }, hint),
    labelled("Unit", select({ name: "unit" }, units, String(length))),
  ];
}
