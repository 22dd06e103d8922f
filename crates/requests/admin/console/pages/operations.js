// The long operations of a group, at whichever member they run: scrubs, drains, repair and a restore.

import { get, native, unless } from "../api.js";
import { atMember, membersOf } from "../cluster.js";
import { confirm } from "../dialogs.js";
import { h } from "../dom.js";
import { bytes } from "../format.js";
import { estimate, progress } from "../progress.js";
import { reload } from "../router.js";
import { button, card, empty, name, notice, table, toast } from "../ui.js";

/** @typedef {import("../cluster.js").Member} Member */

/** A drain is cancelled by adding its disk or vault again, which must not bring back one that was removed meanwhile. */
const ENDED = { cancelled: false };

/**
 * @param {Status} now
 * @param {Session} session
 * @param {AbortSignal} signal
 */
export async function operationsCard(now, session, signal) {
  const members = membersOf(now);
  const results = await Promise.allSettled(members.map((member) => rowsOfMember(now, member, session, signal)));
  /** @type {Jobs | undefined} */
  const jobs = await unless(get("jobs", signal), 404);
  const rows = results.flatMap((result) => ("value" in result ? result.value : []));
  rows.push(...rowsOfGroup(now, jobs?.drain_total_bytes ?? {}, session));
  const silent = members.filter((_, index) => results[index]?.status === "rejected").map((member) => member.name);
  return card(
    { title: "Storage operations", note: !session.admin && "Only an administrator sees scrubs" },
    silent.length > 0 && h("div", "padded", notice("warn", "Unknown for some members", name(silent.join(", ")))),
    rows.length
      ? table(
          [
            ["Operation", "wide"],
            ["Progress", "key"],
            ["Actions", "tools"],
          ],
          rows,
        )
      : !silent.length &&
          empty("good", "No scrub, drain, repair or restore", "Start a scrub or a drain under Storage."),
  );
}

/**
 * @param {string} what Such as "the move of photos".
 * @param {string} consequence
 * @param {() => Promise<Partial<{ cancelled: boolean }> | null>} cancel
 */
export function cancelButton(what, consequence, cancel) {
  const act = async () => {
    if ((await cancel())?.cancelled === false) toast("bad", "It had already ended.");
    else toast("good", `Cancelled ${what}.`);
    reload();
  };
  const options = { title: `Cancel ${what}?`, action: "Cancel it", dismissal: "Keep it running" };
  return button("Cancel", () => confirm(options, consequence, act), { style: "quiet caution", about: what });
}

/**
 * @param {Scrub} scrub A running one.
 * @param {Health} health
 */
export function scrubProgress({ began_ms, scope, running_percent: percent, bytes: checked }, { repair }) {
  const total = !scope && repair?.checked_ms && repair.bytes >= checked ? ` of ${bytes(repair.bytes)}` : "";
  if (percent === null) return progress(undefined, `${bytes(checked)}${total}`, "Checking the state and the ledger");
  const left = estimate(`scrub ${began_ms}`, percent, 100 - percent);
  return progress(percent / 100, `${bytes(checked)}${total} (${percent} %)`, left);
}

/** @param {NonNullable<Health["restore"]>} restore */
export function restoreProgress({ repository, bytes: total, pending_bytes: left }) {
  if (!total || left === null) return progress(undefined, "Not counted yet", "");
  return progress(1 - left / total, `${bytes(total - left)} of ${bytes(total)}`, estimate(repository, -left, left));
}

/**
 * @param {Status} now
 * @param {Member} member
 * @param {Session} session
 * @param {AbortSignal} signal
 */
async function rowsOfMember(now, member, session, signal) {
  /** @type {[{ disks: Disk[] }, Jobs | undefined, Scrub | undefined]} */
  const [{ disks }, jobs, scrub] = await Promise.all([
    atMember(now, member, "GET", "disks", { signal }),
    unless(atMember(now, member, "GET", "jobs", { signal }), 404),
    session.admin ? unless(atMember(now, member, "GET", "scrub", { signal }), 404) : undefined,
  ]);
  const totals = jobs?.drain_total_bytes ?? {};
  const rows = disks
    .filter(({ draining, drained }) => draining && !drained)
    .map(({ path, stored_bytes, drain_trouble }) =>
      drainRow(`${path} at ${member.name}`, stored_bytes, totals[path], drain_trouble, session, async () => {
        /** @type {{ disks: Disk[] }} */
        const { disks } = await atMember(now, member, "GET", "disks");
        return disks.some((disk) => disk.path === path && disk.draining)
          ? atMember(now, member, "POST", "disks", { body: { add: { path } } })
          : ENDED;
      }),
    );
  if (!scrub || scrub.done) return rows;
  const cancel = cancelButton(`the scrub at ${member.name}`, "Its repairs stay. The background scrub continues.", () =>
    atMember(now, member, "DELETE", "scrub"),
  );
  const scope = scrub.scope ? `s3://${scrub.scope.join("/")}` : "All buckets";
  return [[subject(`Scrub at ${member.name}`, scope), scrubProgress(scrub, now.health), cancel], ...rows];
}

/**
 * @param {Status} now
 * @param {Jobs["drain_total_bytes"]} totals
 * @param {Session} session
 */
function rowsOfGroup({ group, health: { vaults, repair, restore } }, totals, session) {
  const rows = vaults
    .filter(({ state, stored_bytes }) => state === "draining" && stored_bytes !== 0)
    .map(({ name, url, region, endpoint, stored_bytes, trouble }) =>
      drainRow(`the vault ${name}`, stored_bytes, totals[name], trouble, session, async () => {
        /** @type {StorageDocument} */
        const { health } = await native("GET", "storage");
        return health.vaults.some((vault) => vault.name === name && vault.state === "draining")
          ? native("POST", "storage", { add: { name, url, region, endpoint } })
          : ENDED;
      }),
    );
  if (repair?.running_percent != null) {
    const percent = repair.running_percent;
    const amount = `${percent} %${repair.checked_ms ? ` of ${bytes(repair.bytes)}` : ""}`;
    const left = estimate(`repair ${group}`, percent, 100 - percent);
    rows.push([
      subject("Repair pass", "It restores redundancy, and cannot be cancelled"),
      progress(percent / 100, amount, left),
      "",
    ]);
  }
  if (restore)
    rows.push([subject(`Restore from ${restore.repository}`, restore.waits_for), restoreProgress(restore), ""]);
  return rows;
}

/**
 * @param {string} source
 * @param {number | null} left
 * @param {number | undefined} total
 * @param {string | null} trouble
 * @param {Session} session
 * @param {() => Promise<object>} cancel
 * @returns {Child[]}
 */
const drainRow = (source, left, total, trouble, session, cancel) => [
  subject(`Drain of ${source}`, trouble),
  left === null
    ? "Not counted yet"
    : drainProgress(left, Math.max(left, total ?? 0), !trouble && estimate(source, -left, left)),
  session.admin &&
    cancelButton(`the drain of ${source}`, "It keeps what it has, and can get new objects again.", cancel),
];

/**
 * @param {number} left
 * @param {number} total
 * @param {Child} note
 */
const drainProgress = (left, total, note) =>
  progress(total ? 1 - left / total : 1, `${bytes(total - left)} of ${bytes(total)}`, note);

/**
 * @param {string} title
 * @param {string | null} note
 */
const subject = (title, note) => [h("strong", "", name(title)), note && h("div", "muted small", name(note))];
