// The size and the load of each group, and the buckets that move between groups.

import { h } from "../dom.js";
import { bytes, count, counted, words } from "../format.js";
import { badge, card, name, notice, table } from "../ui.js";

/** @param {GroupName[]} groups */
const names = (groups) => name(groups.map((group) => group.name).join(", "));

/** @param {Moves} listed */
export const loadCards = ({ groups, moves, copies = [], moved_since_backup: moved = [] }) => [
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
  moves.length > 0 &&
    card(
      { title: "Moves", note: "Clients keep reading and writing" },
      table([["Bucket", "wide"], ["Stage", "key"], ["From"], ["To"], ["Copied"]], moves.map(moveRow)),
    ),
];

/** @param {Move} move */
const moveRow = ({ bucket, state, from, to, copied_objects, copied_bytes, trouble }) => [
  [h("strong", "", name(bucket)), trouble && h("div", "muted small", trouble)],
  badge(trouble ? "warn" : "info", words(state)),
  names(from),
  names(to),
  copied_objects == null ? "" : `${counted(copied_objects, "object")}, ${bytes(copied_bytes)}`,
];

/** @param {GroupLoad} load */
export const missing = (load) =>
  load.missing.map((bucket) =>
    notice(
      "bad",
      `${load.group.name} lacks objects of ${bucket}`,
      "Serve a copy with entangle group adopt, restore a later backup, or give them up with entangle group purge.",
    ),
  );
