// The status of the node, polled once for all pages, and what it means for the cluster.

import { ApiError, chosen, get, repeat, request, unreachable } from "./api.js";
import { BEHIND, problemsOfCopy } from "./copies.js";
import { ago, bytes, capitalized, counted, duration, offset } from "./format.js";

const POLL_MS = 2000;
const ACTIVITY_POLL_MS = 3000;
const COPIES_POLL_MS = 5000;
/** Clocks that differ by more may keep a member from writing. */
const CLOCK_OFFSET_MS_MAX = 500;
const TARGET_LAG_MS_MAX = 60_000;
/** As in the alert EntangleBackupOld. */
const BACKUP_AGE_MS_MAX = 48 * 3600_000;
/** As in the alert EntangleGroupFillingUp. */
const FULL_IN_S_MIN = 7 * 86_400;
/** A change that has waited longer for a group, or a longer silence of the root, is a problem. */
export const GROUP_LAG_MS_MAX = 30_000;
/** A node that takes longer to return its status counts as down. */
const TIMEOUT_MS = 4000;

/**
 * A problem that `isAdvisory` does not change the state that the node reports, so it cannot explain that state.
 * @typedef {{ tone: "warn" | "bad", title: string, advice: string, page: string, isAdvisory?: boolean }} Problem
 */
/** @typedef {MeshNode & { up: boolean, own: boolean, arbiter: boolean }} Member */
/** @typedef {{ from: Member, to: Member, state: "direct" | "relayed" | "down", via?: Member, link?: MeshLink }} Pair */

/**
 * A member's response, or why there is none.
 * @template T
 * @typedef {{ member: Member, value?: T, trouble?: string }} Reply
 */

/** @type {Promise<Status>} */
let latest;

/** The newest status. It rejects while the node does not respond. */
export const status = () => latest;

/**
 * The newest reports of the members that respond.
 * @type {{ members: Activity[] }}
 */
export const activity = { members: [] };

/**
 * The copies of buckets in other stores, or why they could not be read.
 * @type {{ copies?: BucketCopy[], trouble?: string }}
 */
let replication = {};

/**
 * The space of the group that the pages show.
 * @param {Status} status
 */
export const spaceOf = ({ group, group_space }) => group_space?.find((space) => space.group === group);

/**
 * Whether a member refuses writes for lack of space.
 * @param {Status} status
 * @param {number} replica
 */
export const isFull = (status, replica) => spaceOf(status)?.full_members.includes(replica) ?? false;

/**
 * Makes the pages about members, storage and the ledger show another group.
 * @param {string} group Empty for that of this node.
 */
export function chooseGroup(group) {
  chosen.group = group;
  activity.members = [];
  dispatchEvent(new Event("groupchosen"));
}

/**
 * @param {AbortSignal} signal
 * @param {() => void} changed Called after each poll.
 */
export function watchStatus(signal, changed) {
  const read = () =>
    /** @type {Promise<Status>} */ (get("status", AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]))).catch(
      (error) => Promise.reject(error instanceof ApiError ? error : unreachable()),
    );
  const restart = () => void (latest = read()).then(changed, changed);
  restart();
  addEventListener("groupchosen", restart, { signal });
  void repeat(POLL_MS, signal, async () => {
    const [group, next] = [chosen.group, read()];
    await next.catch(() => {});
    if (group === chosen.group) latest = next;
    if (!signal.aborted) changed();
  });
  // This has its own loop, because a member that has just died delays it.
  void repeat(ACTIVITY_POLL_MS, signal, async () =>
    Object.assign(activity, await get("activity", signal).catch(() => ({ members: [] }))),
  );
  replication = {};
  // So has this, because the node waits for every group.
  void repeat(COPIES_POLL_MS, signal, async () => {
    const read = await /** @type {Promise<Replication>} */ (get("replication", signal)).catch((error) => ({
      trouble: error.message,
    }));
    if (!signal.aborted) replication = read;
  });
}

/**
 * A native route that describes or changes one member.
 * @template T
 * @param {Status} status That of the member's group.
 * @param {Member} member
 * @param {string} method
 * @param {string} route
 * @param {{ body?: object, signal?: AbortSignal }} options
 * @returns {Promise<T>}
 */
export async function atMember({ group }, { replica, up }, method, route, { body, signal } = {}) {
  if (!up) throw new Error("This member is unreachable.");
  const headers = { "x-entangle-group": String(group), "x-entangle-member": String(replica) };
  return (await request(method, `/_entangle/v1/${route}`, { body: JSON.stringify(body), headers, signal })).json();
}

/**
 * Reads a route at all members at once. One that hangs delays the result by a few seconds at most.
 * @template T
 * @param {Status} status
 * @param {string} route
 * @param {AbortSignal} signal
 * @returns {Promise<Reply<T>[]>}
 */
export function askMembers(status, route, signal) {
  const options = { signal: AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]) };
  const ask = (/** @type {Member} */ member) =>
    atMember(status, member, "GET", route, options).then(
      (value) => ({ member, value }),
      (error) => ({ member, trouble: error.status === 0 ? "This member does not respond." : error.message }),
    );
  return Promise.all(membersOf(status).map(ask));
}

/**
 * @param {Status} status
 * @returns {Member[]}
 */
export function membersOf(status) {
  return status.members.map((replica) => {
    const own = replica === status.replica;
    const known = status.mesh?.topology.nodes.find((node) => node.replica === replica);
    const unknown = {
      replica,
      name: `node ${replica}`,
      region: own ? status.region : "",
      links: null,
    };
    const arbiter = !!status.arbiters?.includes(replica);
    return { ...(known ?? unknown), own, arbiter, up: !status.health.unreachable.includes(replica) };
  });
}

/**
 * Each pair of members once. The two ends choose their paths separately, and the worse one counts.
 * @param {Member[]} members
 * @returns {Pair[]}
 */
export function pairsOf(members) {
  const linkOf = (/** @type {Member} */ from, /** @type {Member} */ to) =>
    from.links?.find(({ replica }) => replica === to.replica) ?? [];
  return members.flatMap((from, index) =>
    members.slice(index + 1).map((to) => {
      const links = [linkOf(from, to), linkOf(to, from)].flat();
      if (!from.up || !to.up || links.some((link) => !link.connected)) return { from, to, state: "down" };
      const relayed = links.find((link) => link.via != null);
      const via = members.find(({ replica }) => replica === relayed?.via);
      const link = relayed ?? links.find(({ udp_fault }) => udp_fault === "small_mtu") ?? links[0];
      return { from, to, state: relayed ? "relayed" : "direct", via, link };
    }),
  );
}

/**
 * The physical limit of a write at a member, in microseconds: the round trip to the nearest members that form a majority with it.
 * @param {Member} member
 * @param {Member[]} members
 */
export function limitOf(member, members) {
  const trips = (member.links ?? [])
    .filter((link) => members.some(({ replica, up }) => up && replica === link.replica))
    .flatMap((link) => link.direct?.round_trip_us ?? link.round_trip_us ?? []);
  return trips.sort((a, b) => a - b)[Math.floor(members.length / 2) - 1];
}

/**
 * The data directory of a member, if its disk has stalled.
 * @param {number} replica
 */
export function stalledDiskOf(replica) {
  const states = activity.members.find((report) => report.replica === replica)?.disk_states ?? {};
  return Object.keys(states).find((path) => states[path] === "stalled");
}

/**
 * What needs an operator's attention, the worst first.
 * @param {Status} status
 */
export function problemsOf(status) {
  /** @type {Problem[]} */
  const problems = [];
  /** @type {(tone: Problem["tone"], title: string, advice: string, page: string) => void} */
  const add = (tone, title, advice, page) => problems.push({ tone, title, advice, page: pathOf(page) });
  /** @type {typeof add} */
  const advise = (tone, title, advice, page) =>
    problems.push({ tone, title, advice, page: pathOf(page), isAdvisory: true });
  const { health, space, mesh } = status;
  const members = membersOf(status);
  const stalled = members.filter(({ replica }) => stalledDiskOf(replica));
  for (const { name, replica, own } of stalled) {
    const advice = "Check that device. The member returns by itself once the disk works.";
    const title = `The data disk ${stalledDiskOf(replica)} of ${name} has stalled`;
    add(own && !status.ready ? "bad" : "warn", title, advice, "runbooks/slow-disk");
  }
  if (!status.ready && !stalled.some(({ own }) => own)) {
    const hasQuorum = health.reachable > members.length / 2;
    let advice = hasQuorum
      ? "A member that has just started becomes ready by itself. A node that has only joined must be added as a member."
      : "Start the other members or repair the network. If they are lost for good, rebuild the cluster with “entangle cluster rescue”.";
    if (hasQuorum && isFull(status, status.replica)) advice = "Enlarge the volume of its data directory.";
    if (status.clock.wrong) advice = "Correct its clock. It then resumes by itself.";
    add(
      "bad",
      `This node refuses requests: ${status.reason}`,
      advice,
      hasQuorum ? "#requests-fail-with-503" : "runbooks/lost-quorum",
    );
  }
  if (status.quarantined) {
    advise(
      "warn",
      "This restored copy is quarantined",
      "It expires nothing, sends no events and writes to no vault. If it replaces its source for good, run “entangle cluster release”.",
      "runbooks/lost-cluster",
    );
  }
  for (const { name } of members.filter(({ up }) => !up)) {
    add(
      "warn",
      `${name} is unreachable`,
      "Restart it, or check the network. If its disk is lost, add a new node and replace it under Members.",
      "runbooks/lost-host",
    );
  }
  for (const { name, replica, own } of members.filter(({ up }) => up)) {
    const report = activity.members.find((report) => report.replica === replica);
    if (!report) continue;
    if (Math.abs(report.clock_offset_ms ?? 0) > CLOCK_OFFSET_MS_MAX)
      advise(
        "warn",
        `The clock of ${name} is off by ${offset(report.clock_offset_ms)}`,
        "Check NTP on that machine.",
        "#entangleclockoffset",
      );
    else if (report.reason && !own && !stalledDiskOf(replica))
      add("warn", `${name} is not ready`, `It reports: ${report.reason}`, "#requests-fail-with-503");
    const bodyDisks = Object.entries(report.disk_states ?? {}).filter(([, state]) => state !== "stalled");
    for (const [path, state] of own ? [] : bodyDisks)
      add(
        "warn",
        `The disk ${path} of ${name} is ${state}`,
        "It gets no new objects. Add or replace a disk under Storage.",
        "runbooks/lost-disk",
      );
    if (report.disk_free < 2 * report.disk_reserve && !own && !isFull(status, replica)) {
      const advice = `Add space or delete objects. It refuses writes below ${bytes(report.disk_reserve)}.`;
      advise(
        report.disk_free < report.disk_reserve ? "bad" : "warn",
        `Only ${bytes(report.disk_free)} is free on ${name}`,
        advice,
        "runbooks/full-cluster",
      );
    }
  }
  for (const { from, to, via, state, link } of pairsOf(members).filter(({ from, to }) => from.up && to.up)) {
    const advice = "Check the network between them, including their mesh ports (UDP and TCP).";
    const page = "#entanglelinkrelayed";
    if (state === "down") add("warn", `${from.name} and ${to.name} have no link`, advice, page);
    if (state === "relayed")
      add("warn", `${from.name} reaches ${to.name} through ${via?.name ?? "a relay"}`, advice, page);
    if (state === "direct" && link?.transport === "tcp") {
      const cause =
        link.udp_fault === "small_mtu"
          ? "The path drops UDP datagrams of 1,200 bytes. Raise its MTU to at least 1,280 bytes."
          : "UDP is blocked. Open their mesh ports for UDP in both directions.";
      advise("warn", `${from.name} reaches ${to.name} over TCP`, cause, "#warnings");
    }
  }
  for (const { name } of members.filter(({ replica }) => isFull(status, replica)))
    add("bad", `${name} is full`, "It refuses large writes. Add space or delete objects.", "runbooks/full-cluster");
  for (const { full_in_seconds, first_full } of status.group_space ?? []) {
    if (full_in_seconds && full_in_seconds < FULL_IN_S_MIN) {
      const title = `${first_full} will be full in about ${duration(full_in_seconds)}`;
      advise(
        "warn",
        title,
        "That assumes the growth of the last day. Add space or delete objects.",
        "#entanglegroupfillingup",
      );
    }
  }
  if (space.disk_free < 2 * space.disk_reserve && !isFull(status, status.replica)) {
    const advice = `Add space or delete objects. Writes are refused below ${bytes(space.disk_reserve)}.`;
    advise(
      space.disk_free < space.disk_reserve ? "bad" : "warn",
      `Only ${bytes(space.disk_free)} is free on this node`,
      advice,
      "runbooks/full-cluster",
    );
  }
  const { lost = 0, unavailable = 0, under_replicated: short = 0 } = health.repair ?? {};
  if (lost)
    add(
      "bad",
      `${counted(lost, "object")} lost`,
      "Run a scrub under Storage to list them, and restore them from a backup.",
      "runbooks/damaged-data",
    );
  if (unavailable)
    add(
      "bad",
      `${counted(unavailable, "object")} unavailable`,
      "Bring back the member or vault that holds them.",
      "runbooks/damaged-data",
    );
  if (short)
    add(
      "warn",
      `${counted(short, "object")} with too few copies`,
      "Repair copies them by itself. Check members and vaults if this lasts.",
      "#entangleobjectsatrisk",
    );
  for (const { path, state } of (health.disks ?? []).filter(({ state }) => state !== "online"))
    add(
      "warn",
      `The disk ${path} is ${state}`,
      "It gets no new objects. Add or replace a disk under Storage.",
      "runbooks/lost-disk",
    );
  for (const vault of health.vaults.filter(({ trouble }) => trouble)) {
    add(
      "warn",
      `The vault ${vault.name} is failing`,
      `Check its service and credentials. The error is: ${vault.trouble}`,
      "#entanglevaultfailing",
    );
  }
  problems.push(...groupProblems(status, problems));
  for (const { name, trouble, lag_ms } of status.targets ?? []) {
    const page = "#entanglenotificationsbehind";
    if (trouble)
      add("warn", `The notification target ${name} is failing`, `Its events wait. The error is: ${trouble}`, page);
    else if (lag_ms > TARGET_LAG_MS_MAX)
      add("warn", `The notification target ${name} is behind`, "Check whether it keeps up, under Events.", page);
  }
  for (const problem of replication.copies?.flatMap(problemsOfCopy) ?? []) problems.push({ tone: "warn", ...problem });
  if (replication.trouble && status.ready) {
    const title = "It is unknown whether copies in other stores lag";
    problems.push({ tone: "warn", title, advice: `The error is: ${replication.trouble}`, page: BEHIND });
  }
  const silence_ms = status.groups?.root_contact_age_ms ?? 0;
  if (silence_ms > GROUP_LAG_MS_MAX) {
    const advice = "Its keys and bucket settings may be out of date. Check the root's members, and the network.";
    add(
      "warn",
      `This group has not heard from the root group for ${duration(silence_ms / 1000)}`,
      advice,
      "runbooks/lost-group",
    );
  }
  for (const { group, pending_changes, lag_ms, orphans } of status.groups?.outboxes ?? []) {
    if (lag_ms > GROUP_LAG_MS_MAX) {
      const advice = "It may still accept revoked keys. Check its members, and their network path to the root.";
      add(
        "warn",
        `The group ${group.name} has not confirmed ${counted(pending_changes, "change")}`,
        advice,
        "runbooks/lost-group",
      );
    }
    if (orphans)
      add(
        "warn",
        `The group ${group.name} holds ${counted(orphans, "orphaned bucket")}`,
        "Review them under Groups.",
        "runbooks/lost-group",
      );
  }
  for (const witness of status.witnesses) {
    if (witness.contradicted)
      add(
        "bad",
        `${witness.name} has seen a different ledger`,
        "Keep all data directories, and run “entangle ledger verify”.",
        "#entanglewitnesscontradiction",
      );
    else if (witness.trouble)
      add(
        "warn",
        `The witness ${witness.name} does not cosign`,
        `Check it and its trust file: ${witness.trouble}`,
        "#entanglewitnessnotcosigning",
      );
  }
  if (mesh && mesh.certificate_days_left < 14) {
    add(
      "warn",
      `The mesh certificate expires in ${counted(mesh.certificate_days_left, "day")}`,
      "Check that authority.key is in the keys directory, and restart the node.",
      "#entanglecertificateexpiring",
    );
  }
  const backup_ms = health.cluster?.last_backup_ms;
  if (backup_ms && Date.now() - backup_ms > BACKUP_AGE_MS_MAX)
    add(
      "warn",
      `The last backup was taken ${ago(backup_ms)}`,
      "Check its schedule under Backups.",
      "#entanglebackupold",
    );
  return problems.sort((a, b) => a.tone.localeCompare(b.tone));
}

/** @param {string} page A runbook, or a section of the runbooks' index. */
const pathOf = (page) => (page.startsWith("#") ? `docs/troubleshooting.md${page}` : `docs/${page}.md`);

/**
 * Every group that the node does not call healthy. Its own is left out if `shown` already explains its state.
 * @param {Status} status
 * @param {Problem[]} shown
 * @returns {Problem[]}
 */
function groupProblems({ health, group }, shown) {
  const groups = health.cluster?.groups;
  if (!groups) {
    const page = pathOf("#entanglehealthunknown");
    return [{ tone: "warn", title: "The health is unknown", advice: "Upgrade this group.", page }];
  }
  return groups.flatMap(({ id, name, state, problems }) => {
    /** @type {Problem["tone"]} */
    const tone = state === "unavailable" ? "bad" : "warn";
    const isExplained = id === group && shown.some((problem) => problem.tone === tone && !problem.isAdvisory);
    if (state === "healthy" || isExplained) return [];
    const unknown = state === "unknown";
    const subject = groups.length > 1 ? `the group ${name}` : "the cluster";
    const title = capitalized(`${unknown ? "the health of " : ""}${subject} is ${state}`);
    const page = pathOf(unknown ? "#entanglehealthunknown" : `#entanglegroup${state}`);
    return [{ tone, title, advice: `Cause: ${problems.join("; ")}.`, page }];
  });
}

/**
 * The figures of a verdict, such as "1 member, 0 regions".
 * @param {HealthVerdict} [verdict]
 */
export function toleranceOf(verdict) {
  if (!verdict?.tolerates) return "unknown";
  if (verdict.state === "unavailable") return "none";
  const { members, regions, disks, vaults } = verdict.tolerates;
  return Object.entries({ member: members, region: regions, disk: disks, vault: vaults })
    .flatMap(([kind, figure]) => (figure == null ? [] : [counted(figure, kind)]))
    .join(", ");
}

/**
 * The state as `entangle status` reports it, in the tone of the worst problem.
 * @param {Status} status
 * @returns {{ tone: "good" | "warn" | "bad", word: string }}
 */
export function verdictOf(status) {
  const tone = problemsOf(status)[0]?.tone ?? "good";
  const state = status.ready ? (status.health.cluster?.state ?? "unknown") : "unavailable";
  const healthy = { good: "Healthy", warn: "Healthy, with warnings", bad: "Healthy, with errors" }[tone];
  return { tone, word: state === "healthy" ? healthy : capitalized(state) };
}
