// Members, the links between them, and gateways.

import { get, native, unless } from "../api.js";
import { activity, isFull, membersOf, pairsOf, stalledDiskOf, status } from "../cluster.js";
import { ask, confirm, field, labelled, select, show } from "../dialogs.js";
import { h } from "../dom.js";
import { bytes, counted, duration, microseconds, offset, words } from "../format.js";
import { badge, button, card, copyable, empty, heading, live, name, notice, table, toast } from "../ui.js";
import { planCard } from "./regions.js";
import { sealCard } from "./seal.js";

/** @typedef {Members["nodes"][0]} DirectoryNode */
/** @typedef {{ address: string, token: string, data_only?: boolean }} Gateway */

const LOGIC_WITH_ARBITERS = 8;

/** @type {[string, string][]} */
const LIFETIMES = [
  ["900", "15 minutes"],
  ["86400", "one day"],
  ["604800", "seven days"],
];

/** @param {View} view */
export function membersPage({ session, signal }) {
  const draw = async () => {
    /** @type {[Status, Members]} */
    const [now, directory] = await Promise.all([status(), get("members", signal)]);
    // A member of an older release lacks the route, and knows no data-only tokens.
    /** @type {{ gateways: Gateway[] } | undefined} */
    const listed = now.mesh?.gateways?.length ? await unless(get("gateways", signal), 404) : undefined;
    const members = membersOf(now);
    const waiting = directory.nodes.filter(({ member, departed }) => !member && !departed);
    const version = directory.cluster_version ?? directory.logic;
    const hasRoles = version >= LOGIC_WITH_ARBITERS;
    const memberRow = (/** @type {import("../cluster.js").Member} */ member) => {
      const report = activity.members.find(({ replica }) => replica === member.replica);
      const isInMaintenance = directory.maintenance === member.replica;
      const isSlow = member.up && !stalledDiskOf(member.replica) && now.slow_members?.includes(member.replica);
      const state = member.up
        ? badge(report?.reason ? "warn" : "good", report?.reason ? "Not ready" : "Up")
        : badge("bad", "Unreachable");
      const about = `${member.name} (replica ${member.replica})`;
      return [
        [
          h("strong", "", name(member.name)),
          h("div", "muted small", `Replica ${member.replica}`, member.own && ", this node"),
        ],
        name(member.region),
        [
          h(
            "div",
            "inline",
            state,
            member.arbiter && badge("info", "Arbiter"),
            isSlow && badge("warn", "Slow"),
            member.up && now.lagging_members?.includes(member.replica) && badge("bad", "Lagging"),
            stalledDiskOf(member.replica) && badge("bad", "Disk stalled"),
            isFull(now, member.replica) && badge("bad", "Disk full"),
            isInMaintenance && badge("info", "Maintenance"),
          ),
          h("div", "muted small", report?.reason),
        ],
        report?.version ?? "–",
        report ? duration((Date.now() - report.started_ms) / 1000) : "–",
        bytes(report?.disk_free),
        offset(report?.clock_offset_ms),
        session.admin &&
          members.length > 1 && [
            hasRoles && button("Change role", () => changeRole(member), { style: "quiet", about }),
            button("Replace", () => replace(member), { style: "quiet", about }),
            button("Remove", () => remove(member), { style: "quiet caution", about }),
          ],
      ];
    };
    const waitingRow = (/** @type {DirectoryNode} */ node) => {
      const add = () => change({ add: String(node.replica) }, `${node.name} is a member.`);
      const addArbiter = () => change({ add: String(node.replica), role: "arbiter" }, `${node.name} is an arbiter.`);
      const about = `${node.name} (replica ${node.replica})`;
      const action = session.admin && [
        button("Add", add, { about }),
        hasRoles && button("Add as arbiter", addArbiter, { style: "quiet", about }),
        button("Remove", () => forget(node), { style: "quiet caution", about }),
      ];
      return [
        [h("strong", "", name(node.name)), h("div", "muted small", `Replica ${node.replica}`)],
        name(node.region),
        badge("info", "Joined, not a member"),
        "–",
        "–",
        "–",
        "–",
        action,
      ];
    };
    const columns = /** @type {[string, string?][]} */ ([
      ["Name", "wide key"],
      ["Region"],
      ["State", "wide"],
      ["Version"],
      ["Uptime", "number"],
      ["Free space", "number"],
      ["Clock offset", "number"],
      ["Actions", "tools"],
    ]);
    const note = `Epoch ${directory.epoch}, cluster version ${version}, configured to tolerate ${counted(directory.faults, "failure")}`;
    const canIssue = session.admin && !!now.mesh;
    return [
      !now.mesh &&
        notice(
          "info",
          "This node belongs to no cluster",
          "Restart it with ",
          h("code", "", "--bootstrap --mesh-advertise HOST:PORT"),
          " to add members and gateways. It keeps its data.",
        ),
      version < directory.logic_max &&
        notice(
          "info",
          `Cluster version ${directory.logic_max} is available`,
          "When every member runs this release, run ",
          h("code", "", "entangle cluster upgrade"),
          ".",
        ),
      card(
        { title: "Nodes", note, actions: canIssue && button("Add a node", () => addNode(hasRoles), { icon: "plus" }) },
        table(columns, [...members.map(memberRow), ...waiting.map(waitingRow)]),
      ),
      members.length > 1 && card({ title: "Links" }, links(members)),
      now.mesh &&
        card(
          {
            title: "Gateways",
            note: "Stateless S3 front ends that are connected to this node",
            actions: canIssue && button("Add a gateway", addGateway, { icon: "plus" }),
          },
          gateways(listed?.gateways ?? now.mesh.gateways ?? [], session),
        ),
    ];
  };
  return [
    heading("Members", ""),
    live(signal, 2000, draw),
    live(signal, 5000, () => planCard(signal)),
    live(signal, 5000, () => sealCard(session, signal)),
  ];
}

/** @param {import("../cluster.js").Member[]} members */
function links(members) {
  const row = (/** @type {import("../cluster.js").Pair} */ { from, to, state, via, link }) => [
    [name(from.name), " – ", name(to.name)],
    {
      direct: link?.transport === "tcp" ? badge("warn", "Direct, TCP") : badge("good", "Direct"),
      relayed: badge("warn", `Via ${via?.name ?? "a relay"}`),
      down: badge("bad", "Down"),
    }[state],
    microseconds(link?.round_trip_us),
    link?.direct ? `${(100 * link.direct.loss).toFixed(1)} %` : "–",
    link?.key_exchange ?? "–",
    link ? words(link.qkd) : "–",
  ];
  return table(
    [["Between", "wide"], ["Path"], ["Round trip", "number"], ["Loss", "number"], ["Key exchange"], ["QKD"]],
    pairsOf(members).map(row),
  );
}

/**
 * @param {Gateway[]} connected
 * @param {Session} session
 */
function gateways(connected, session) {
  if (!connected.length)
    return empty(
      "members",
      "No gateways",
      "Clients connect to the members directly. Add a gateway to take connections and TLS off them.",
    );
  const revoke = (/** @type {string} */ token) =>
    confirm(
      { title: "Revoke this token?", action: "Revoke" },
      `Every gateway that uses the token ${token} is disconnected and exits.`,
      () => native("DELETE", `tokens/${token}`),
    );
  const rows = connected.map(({ address, token, data_only }) => [
    h("code", "", address),
    h("code", "", token),
    data_only ? badge("good", "Data only") : badge("warn", "Data and administration"),
    session.admin && button("Revoke token", () => revoke(token), { style: "quiet caution", about: token }),
  ]);
  return table([["Address", "wide"], ["Token ID"], ["Token allows"], ["Actions", "tools"]], rows);
}

/**
 * @param {object} wanted
 * @param {string} success
 */
async function change(wanted, success) {
  await native("POST", "members", wanted);
  toast("good", `${success} Update your verification policy and your witnesses.`);
}

/** @param {import("../cluster.js").Member} member */
function changeRole({ name, replica, arbiter }) {
  const role = arbiter ? "a full member" : "an arbiter";
  const consequence = arbiter
    ? "It will store large objects, and may hold leases and homes. Check that it has the disk space."
    : "The others first copy its large objects. It keeps its vote, the metadata, small objects and the cluster’s keys.";
  confirm({ title: `Make ${name} ${role}?`, action: "Change role" }, consequence, () =>
    change({ member: String(replica), role: arbiter ? "full" : "arbiter" }, `${name} is ${role}.`),
  );
}

/** @param {MeshNode} member */
function remove({ name, replica }) {
  const consequence =
    "The others first copy its large objects. The node then exits, and can only come back as a new node.";
  confirm({ title: `Remove ${name}?`, action: "Remove", typed: name }, consequence, () =>
    change({ remove: String(replica) }, `${name} was removed.`),
  );
}

/** @param {DirectoryNode} node */
function forget({ name, replica }) {
  const consequence =
    "It can then only join again as a new node. It has the cluster’s keys, so delete its directories or rotate the keys.";
  confirm({ title: `Remove ${name}?`, action: "Remove" }, consequence, async () => {
    await native("POST", "members", { remove: String(replica) });
    toast("good", `${name} was removed.`);
  });
}

/** @param {MeshNode} member */
async function replace({ name, replica }) {
  /** @type {Members} */
  const { nodes } = await get("members");
  const waiting = nodes.filter(({ member, departed }) => !member && !departed);
  if (!waiting.length)
    return show(
      `Replace ${name}`,
      h("p", "", "No node is waiting to take its place. Choose “Add a node”, start the new node, and come back here."),
    );
  const fields = [
    h("p", "", `${name} leaves the cluster for good. Copying the state to the new member can take minutes.`),
    labelled(
      "New member",
      select(
        { name: "node" },
        waiting.map((node) => [String(node.replica), `${node.name} in ${node.region}`]),
      ),
    ),
  ];
  ask({ title: `Replace ${name}?`, action: "Replace", style: "danger" }, fields, (value) =>
    change({ replace: [String(replica), value("node")] }, `${name} was replaced.`),
  );
}

/** @param {boolean} hasRoles */
function addNode(hasRoles) {
  /** @type {[string, string][]} */
  const roles = [
    ["member", "Becomes an additional member"],
    ["node", "Waits, to replace a member"],
  ];
  if (hasRoles) roles.push(["arbiter", "Becomes an arbiter, which stores no large objects"]);
  const fields = [
    labelled("The new node", select({ name: "role" }, roles)),
    labelled("The token expires in", select({ name: "valid" }, LIFETIMES)),
    field(
      "Fingerprint (optional)",
      { name: "fingerprint" },
      "Run “entangle cluster fingerprint” on the new machine. The token is then useless on any other.",
    ),
  ];
  ask({ title: "Add a node", action: "Create token" }, fields, async (value) => {
    const fingerprint = value("fingerprint").trim() || undefined;
    const seconds = Number(value("valid"));
    // A member of an older release knows only days.
    const lifetime = seconds % 86400 ? { valid_s: seconds } : { days: seconds / 86400 };
    const isArbiter = value("role") === "arbiter";
    showToken(
      await native("POST", "tokens", { role: isArbiter ? "member" : value("role"), fingerprint, ...lifetime }),
      `entangle serve --name NAME --region REGION --mesh-advertise HOST:PORT --join @token${isArbiter ? " --role arbiter" : ""}`,
      `It admits ${fingerprint ? "only that" : "one"} node and expires in ${new Map(LIFETIMES).get(value("valid"))}.`,
      "HOST:PORT is the address at which the other nodes reach the new one, such as node-4.example.org:9700.",
    );
  });
}

async function addGateway() {
  // An older release or cluster version refuses a data-only token.
  const restricted = await unless(native("POST", "tokens", { role: "gateway", data_only: true }), 400, 409);
  const scope = restricted
    ? "It allows no administration."
    : "It allows administration, because data-only tokens need “entangle cluster upgrade”.";
  showToken(
    restricted ?? (await native("POST", "tokens", { role: "gateway" })),
    "entangle gateway --join @token",
    `It admits any number of gateways until you revoke it. ${scope}`,
  );
}

/**
 * @param {{ token: string }} issued
 * @param {string} command
 * @param {string} validity
 * @param {string} [hint]
 */
function showToken({ token }, command, validity, hint) {
  const advice = h(
    "p",
    "",
    "Save this secret in a file named ",
    h("code", "", "token"),
    ` on the new machine. ${validity}`,
  );
  const run = [h("p", "", "Then run:"), copyable("the command", command), hint && h("p", "muted small", hint)];
  show("Your token", advice, copyable("the token", token), run);
}
