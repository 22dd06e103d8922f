// The card of the storage page that shows the space and the disks of every member.

import { activity, askMembers, atMember, isFull, membersOf, spaceOf, stalledDiskOf, status } from "../cluster.js";
import { ask, confirm, field, labelled, select } from "../dialogs.js";
import { h } from "../dom.js";
import { bytes, count, words } from "../format.js";
import { reload } from "../router.js";
import { badge, button, card, name, table } from "../ui.js";

/** @typedef {import("../cluster.js").Member} Member */

/**
 * @param {Status} now
 * @param {Session} session
 * @param {AbortSignal} signal
 */
export async function disksCard(now, session, signal) {
  /** @type {import("../cluster.js").Reply<{ disks: Disk[] }>[]} */
  const replies = await askMembers(now, "disks", signal);
  const space = spaceOf(now);
  const available = space && `${bytes(space.available_bytes)} of ${bytes(space.capacity_bytes)} are available. `;
  return card(
    {
      title: "Disks and space",
      note: [available, "A member without disks keeps large objects in its data directory"],
      actions: session.admin && button("Add a disk", addDisk, { icon: "plus" }),
    },
    table(
      [
        ["Member and disk", "wide"],
        ["State", "key"],
        ["Stored", "number"],
        ["Free", "number"],
        ["Size", "number"],
        ["Errors", "number"],
        ["Actions", "tools"],
      ],
      replies.flatMap((reply) => [
        memberRow(now, reply),
        ...(reply.value?.disks.map((disk) => diskRow(now, reply.member, disk, session)) ?? []),
      ]),
    ),
  );
}

/**
 * @param {Status} now
 * @param {import("../cluster.js").Reply<{ disks: Disk[] }>} reply
 */
function memberRow(now, { member, value, trouble }) {
  const { replica, own, up } = member;
  const report = up ? activity.members.find((report) => report.replica === replica) : undefined;
  let state = badge("good", "Up");
  if (!value) state = badge("warn", "Unknown");
  if (isFull(now, replica)) state = badge("bad", "Full");
  if (stalledDiskOf(replica)) state = badge("bad", "Stalled");
  if (!up) state = badge("bad", "Unreachable");
  const holds = member.arbiter || value?.disks.length ? "Data directory" : "Data directory, with large objects";
  const stored = value?.disks.length === 0 ? now.health.repair?.member_bytes[replica] : undefined;
  return [
    [h("strong", "", name(member.name)), h("div", "muted small", value ? holds : `Its disks are unknown. ${trouble}`)],
    state,
    stored == null ? "" : bytes(stored),
    bytes(own ? now.space.disk_free : report?.disk_free),
    "",
    "",
    "",
  ];
}

/**
 * @param {Status} now
 * @param {Member} member
 * @param {Disk} disk
 * @param {Session} session
 */
function diskRow(now, member, disk, session) {
  const { path, state, trouble, draining, drained } = disk;
  const about = `${path} of ${member.name}`;
  const action = (/** @type {string} */ label, /** @type {object} */ body, /** @type {string} */ consequence) =>
    button(
      label,
      () =>
        confirm({ title: `${label} ${about}?`, action: label, typed: path }, consequence, () =>
          atMember(now, member, "POST", "disks", { body }).then(reload),
        ),
      { style: "quiet caution", about },
    );
  const shared = disk.shares_file_system_with && `On the same file system as ${disk.shares_file_system_with}`;
  const notes = [trouble, disk.drain_trouble, shared].map((note) => note && h("div", "muted small", name(note)));
  const tone = trouble ? "bad" : state === "online" && !draining ? "good" : "warn";
  return [
    h("div", "dependent", name(path), h("span", "hidden", " of ", name(member.name)), notes),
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

async function addDisk() {
  const now = await status();
  const members = membersOf(now).filter(({ up }) => up);
  const options = members.map(({ replica, name }) => /** @type {[string, string]} */ ([String(replica), name]));
  const menu = select({ name: "member" }, options, String(now.replica));
  const fields = [
    labelled("Member", menu),
    field("Path", { name: "path", required: true, placeholder: "/mnt/disk1" }, "An empty directory on that member."),
  ];
  ask({ title: "Add a disk", action: "Test and add" }, fields, async (value) => {
    const member = members[menu.selectedIndex];
    if (!member) throw new Error("No member is reachable.");
    await atMember(now, member, "POST", "disks", { body: { add: { path: value("path") } } });
    reload();
  });
}
