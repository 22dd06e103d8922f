// The size and the load of each group, and the buckets that move between groups.

import { encode, get, native, repeat, sleep } from "../api.js";
import { status } from "../cluster.js";
import { h, patch } from "../dom.js";
import { bytes, count, counted, words } from "../format.js";
import { estimate, progress } from "../progress.js";
import { badge, card, explain, name, notice, table } from "../ui.js";
import { cancelButton } from "./operations.js";

const POLL_MS = 3000;
/** Added while nothing moves, because each poll asks every group. */
const IDLE_PAUSE_MS = 12_000;

/** @param {GroupName[]} groups */
const names = (groups) => name(groups.map((group) => group.name).join(", "));

/** @param {Moves} listed */
export const loadCards = ({ groups, copies = [], moved_since_backup: moved = [] }) => [
  moved.length > 0 && notice("warn", "Take a new backup", `Moved since the last one: ${moved.join(", ")}.`),
  ...copies.map(({ group, bucket }) =>
    notice("info", `${group.name} keeps a spare copy of ${bucket}`, "It is deleted after the next complete backup."),
  ),
  card(
    { title: "Size and load", note: "Nothing moves by itself. Relieve a group with entangle bucket move or split" },
    table(
      [
        ["Load of", "wide"],
        ["Objects", "number"],
        ["Size", "number"],
        ["Writes a second", "number"],
      ],
      groups.map((load) => [
        h("div", "inline", name(load.group.name), load.draining && badge("info", "Draining")),
        count(load.objects),
        bytes(load.bytes),
        count(load.writes_per_s),
      ]),
    ),
  ),
];

/**
 * The card of moves, for as long as there are any.
 * @param {Session} session
 * @param {AbortSignal} signal
 * @param {string} [only] A bucket.
 */
export function liveMoves(session, signal, only) {
  const region = h("div", "stack");
  const draw = async () => {
    if (!(await status().catch(() => undefined))?.groups) return null;
    /** @type {Moves} */
    const { moves } = await get("moves", signal);
    return movesCard(
      moves.filter(({ bucket }) => !only || bucket === only),
      session,
      signal,
    );
  };
  const unknown = (/** @type {unknown} */ error) => notice("warn", "Moves are unknown", explain(error));
  void repeat(POLL_MS, signal, async () => {
    patch(region, await draw().catch(unknown));
    if (!region.firstChild) await sleep(IDLE_PAUSE_MS);
  });
  return region;
}

/**
 * @param {Move[]} moves
 * @param {Session} session
 * @param {AbortSignal} signal
 */
export async function movesCard(moves, session, signal) {
  if (!moves.length) return null;
  /** @type {{ buckets: Usage[] }} */
  const { buckets } = await get("usage", signal).catch(() => ({ buckets: [] }));
  const row = (/** @type {Move} */ move) => {
    const { bucket, state, from, to, trouble } = move;
    const consequence = "The partial copy is deleted, and objects that were already handed over move back.";
    return [
      [h("strong", "", name(bucket)), trouble && h("div", "muted small", trouble)],
      badge(trouble ? "warn" : "info", words(state)),
      names(from),
      names(to),
      copied(
        move,
        buckets.find((usage) => usage.name === bucket),
      ),
      session.admin &&
        !["finishing", "failed"].includes(state) &&
        cancelButton(`the move of ${bucket}`, consequence, () => native("DELETE", `moves/${encode(bucket)}`)),
    ];
  };
  return card(
    { title: "Moves", note: "Clients keep reading and writing" },
    table([["Bucket", "wide"], ["Stage"], ["From"], ["To"], ["Copied", "key"], ["Actions", "tools"]], moves.map(row)),
  );
}

/**
 * Both the total and the copied part cover the keys that have not been handed over yet.
 * @param {Move} move
 * @param {Usage | undefined} usage
 */
function copied({ bucket, state, share_left, copied_objects, copied_bytes, trouble }, usage) {
  if (copied_objects === null || copied_bytes === null) return "";
  if (usage?.bytes == null || usage.objects === null || state !== "copying")
    return `${counted(copied_objects, "object")}, ${bytes(copied_bytes)}`;
  const size = Math.max(copied_bytes, share_left * (usage.bytes + (usage.retained_bytes ?? 0)));
  const objects = Math.max(copied_objects, Math.round(share_left * usage.objects));
  const [done, total] = size ? [copied_bytes, size] : [copied_objects, objects];
  return progress(done / (total || 1), `${bytes(copied_bytes)} of ${share_left < 1 ? "about " : ""}${bytes(size)}`, [
    h("div", "", `${count(copied_objects)} of ${counted(objects, "object")}`),
    !trouble && estimate(`move ${bucket}`, done, total - done),
  ]);
}

/** @param {GroupLoad} load */
export const missing = (load) =>
  load.missing.map((bucket) =>
    notice(
      "bad",
      `${load.group.name} lacks objects of ${bucket}`,
      "Serve a copy with entangle group adopt, restore a later backup, or give them up with entangle group purge.",
    ),
  );
