// The card of the storage page that shows the disks of this node.

import { native } from "../api.js";
import { ask, confirm, field } from "../dialogs.js";
import { h } from "../dom.js";
import { bytes, count, words } from "../format.js";
import { reload } from "../router.js";
import { badge, button, card, empty, name, table } from "../ui.js";

/**
 * @param {Disk[]} disks
 * @param {Session} session
 */
export function disksCard(disks, session) {
  return card(
    {
      title: "Disks",
      note: "Where this node keeps large objects. Open the console of another member to see its disks",
      actions: session.admin && button("Add a disk", addDisk, { icon: "plus" }),
    },
    disks.length
      ? table(
          [
            ["Disk", "wide"],
            ["State", "key"],
            ["Stored", "number"],
            ["Free", "number"],
            ["Size", "number"],
            ["Errors", "number"],
            ["Actions", "tools"],
          ],
          disks.map((disk) => row(disk, session)),
        )
      : empty("members", "No disks", "This node keeps large objects in its data directory."),
  );
}

/**
 * @param {Disk} disk
 * @param {Session} session
 */
function row(disk, session) {
  const { path, state, trouble, draining, drained } = disk;
  const action = (/** @type {string} */ label, /** @type {object} */ change, /** @type {string} */ consequence) =>
    button(
      label,
      () =>
        confirm({ title: `${label} ${path}?`, action: label, typed: path }, consequence, () =>
          native("POST", "disks", change).then(reload),
        ),
      { style: "quiet caution", about: path },
    );
  const shared = disk.shares_file_system_with && `On the same file system as ${disk.shares_file_system_with}`;
  const notes = [trouble, disk.drain_trouble, shared].map((note) => note && h("div", "muted small", name(note)));
  const tone = trouble ? "bad" : state === "online" && !draining ? "good" : "warn";
  return [
    [h("strong", "", name(path)), notes],
    badge(tone, words(draining && !trouble ? (drained ? "drained" : "draining") : state)),
    bytes(disk.stored_bytes),
    bytes(disk.free_bytes),
    bytes(disk.total_bytes),
    count(disk.errors),
    session.admin && [
      trouble &&
        action(
          "Replace",
          { replace: { path } },
          "Mount a new, empty disk at this path first. Do not replace a disk that is only not mounted.",
        ),
      draining
        ? action("Resume", { add: { path } }, "The drain ends, and the disk gets new objects again.")
        : action("Drain", { drain: { path } }, "It gets no new objects, and its contents move to the other disks."),
      drained
        ? action("Remove", { remove: { path } }, "The node forgets the disk. Nothing on it is deleted.")
        : trouble &&
          action("Remove", { remove: { path, force: true } }, "Objects that have no copy elsewhere are lost."),
    ],
  ];
}

function addDisk() {
  const fields = [
    field("Path", { name: "path", required: true, placeholder: "/mnt/disk1" }, "An empty directory on this node."),
  ];
  ask({ title: "Add a disk", action: "Test and add" }, fields, (value) =>
    native("POST", "disks", { add: { path: value("path") } }).then(reload),
  );
}
