// The groups of the cluster, and the locations that buckets are created in.

import { encode, get, native } from "../api.js";
import { GROUP_LAG_MS_MAX, chooseGroup, status, toleranceOf } from "../cluster.js";
import { ask, checkbox, confirm, field, show } from "../dialogs.js";
import { h } from "../dom.js";
import { count, counted, duration, words } from "../format.js";
import { go, href, reload } from "../router.js";
import { badge, button, card, copyable, empty, heading, live, name, notice, table, toast } from "../ui.js";
import { loadCards, missing, movesCard } from "./moves.js";

const NAME = { name: "name", required: true, pattern: "[a-z][a-z0-9\\-]{0,62}" };
const NAME_HINT = "Lower-case letters, digits and hyphens.";

/** @param {View} view */
export function groupsPage({ session, signal }) {
  const draw = async () => {
    /** @type {[{ groups: Group[], retired?: { group: Group, heir: Group }[], awaited?: number[] }, { locations: BucketLocation[] }]} */
    const [listed, { locations }] = await Promise.all([get("groups", signal), get("locations", signal)]);
    const { groups, retired } = listed;
    const verdicts = (await status().catch(() => null))?.health.cluster?.groups ?? [];
    /** @type {Moves | null} */
    const moving = groups.length > 1 ? await get("moves", signal).catch(() => null) : null;
    return [
      groups.filter((group) => listed.awaited?.includes(group.id)).map((group) => awaited(group, session)),
      groups.map((group) => orphans(group, session)),
      moving?.groups.map(missing),
      card(
        {
          title: "Groups",
          note: "Each group orders and stores its own buckets. The root also holds keys and bucket settings",
          actions: session.admin && button("Add a group", addGroup, { icon: "plus" }),
        },
        table(
          [
            ["Group", "wide"],
            ["State", "key"],
            ["Members"],
            ["Held to"],
            ["Buckets", "number"],
            ["Pending changes", "number"],
            ["Actions", "tools"],
          ],
          groups.map((group) => groupRow(group, verdicts, groups.length > 1, session)),
        ),
      ),
      moving && [await movesCard(moving.moves, session, signal), loadCards(moving)],
      retired &&
        card(
          { title: "Removed groups", note: "An heir serves the receipts, the audit log and the trust file of each" },
          table(
            [["Group", "wide"], ["Heir"]],
            retired.map(({ group, heir }) => [group.name, heir.name]),
          ),
        ),
      card(
        {
          title: "Locations",
          note: "A client chooses one with the location constraint of a new bucket",
          actions: session.admin && button("Add a location", addLocation, { icon: "plus" }),
        },
        locations.length
          ? table(
              [
                ["Location", "wide"],
                ["Groups"],
                ["Shards", "number"],
                ["Data stays in"],
                ["Buckets", "number"],
                ["Actions", "tools"],
              ],
              locations.map((location) => locationRow(location, session)),
            )
          : empty("groups", "No locations", "Every bucket is in the root group."),
      ),
    ];
  };
  return [
    heading("Groups", "Add a group for more capacity, or to keep buckets in a region."),
    live(signal, 3000, draw),
  ];
}

/**
 * @param {Group} group
 * @param {GroupVerdict[]} verdicts
 * @param {boolean} hasOthers
 * @param {Session} session
 */
function groupRow(group, verdicts, hasOthers, session) {
  const { id, state, health, members, size, lag_ms } = group;
  const about = `${group.name} (group ${id})`;
  const open = () => {
    chooseGroup(group.name);
    go(href("members"));
  };
  const remove = () =>
    confirm(
      { title: `Remove ${group.name}?`, action: "Remove", typed: group.name },
      "It must be drained, or have no bucket and be in no location. A drained group first hands over its ledger. " +
        "Afterwards, stop its nodes, take a backup, and delete their directories.",
      () => native("DELETE", `groups/${id}`).then(reload),
    );
  const verdict = verdicts.find((verdict) => verdict.id === id);
  let shown = health ? badge("warn", "Not ready") : badge("bad", "Not responding");
  if (state === "forming") shown = badge("info", "Forming");
  else if (health?.ready)
    shown = verdict?.state === "healthy" ? badge("good", "Ready") : badge("warn", words(verdict?.state ?? "unknown"));
  const present = health ? `${health.reachable} of ${members.length} up` : count(members.length);
  return [
    [h("strong", "", name(group.name)), h("div", "muted small", `Group ${id}`, group.trouble && [": ", group.trouble])],
    [shown, verdict?.tolerates && h("div", "muted small", `Can lose ${toleranceOf(verdict)}`)],
    state === "forming" && size ? `${members.length} of ${size} joined` : present,
    regions(group.regions),
    count(group.buckets),
    lag_ms && lag_ms > GROUP_LAG_MS_MAX
      ? badge("warn", `${count(group.pending_changes)} for ${duration(lag_ms / 1000)}`)
      : count(group.pending_changes),
    [
      hasOthers && members.length > 0 && button("Open", open, { style: "quiet", about }),
      session.admin &&
        id > 1 && [
          button("Add a node", () => issueTokens(group, 1), { style: "quiet", about: `to ${about}` }),
          button("Remove", remove, { style: "quiet caution", about }),
        ],
    ],
  ];
}

/**
 * @param {BucketLocation} location
 * @param {Session} session
 */
function locationRow(location, session) {
  const about = location.name;
  const remove = () =>
    confirm({ title: `Remove ${about}?`, action: "Remove" }, "It must have no bucket. Its groups stay.", () =>
      native("DELETE", `locations/${encode(about)}`).then(reload),
    );
  return [
    h("div", "inline", h("strong", "", name(about)), location.default && badge("info", "Default")),
    name(location.groups.map((group) => group.name).join(", ")),
    count(location.shards),
    h("div", "inline", regions(location.regions), location.strict && badge("info", "Strict")),
    count(location.buckets),
    session.admin && button("Remove", remove, { style: "quiet caution", about: `the location ${about}` }),
  ];
}

/** @param {string[]} names */
const regions = (names) => (names.length ? name(names.join(", ")) : h("span", "muted", "Any region"));

/**
 * @param {Group} group
 * @param {Session} session
 */
function orphans(group, session) {
  const purge = (/** @type {string} */ bucket) =>
    confirm(
      { title: `Purge ${bucket}?`, action: "Purge", typed: bucket },
      `Its objects in ${group.name} are deleted for good.`,
      async () => {
        /** @type {{ done: boolean }} */
        let purged;
        do purged = await native("POST", `groups/${group.id}/purge`, { bucket });
        while (!purged.done);
        toast("good", `${bucket} is purged.`);
      },
    );
  return group.orphans.map((bucket) =>
    notice(
      "warn",
      `${group.name} holds the orphaned bucket ${bucket}`,
      "A restore or a lost group has left these hidden objects. Read them out with entangle bucket restore --orphan. ",
      session.admin &&
        button("Purge", () => purge(bucket), { style: "quiet caution", about: `${bucket} in ${group.name}` }),
    ),
  );
}

/**
 * @param {Group} group
 * @param {Session} session
 */
function awaited(group, session) {
  const skip = () =>
    confirm(
      { title: `Continue without ${group.name}?`, action: "Continue", typed: group.name },
      "Unless another group has reported, keys that were revoked since the backup work again. " +
        "If a bucket has moved to this group since, writes to its old copy become an orphan when the group returns.",
      () => native("POST", `groups/${group.id}/skip`).then(reload),
    );
  return notice(
    "warn",
    `The restored root waits for ${group.name}`,
    "It refuses clients until it has this group's newer keys and buckets. Start, upgrade or restore the group. ",
    session.admin && button("Continue without it", skip, { style: "quiet caution", about: group.name }),
  );
}

function addGroup() {
  const fields = [
    field("Name", NAME, NAME_HINT),
    field(
      "Regions",
      { name: "regions" },
      "With commas. Nodes and vaults elsewhere are refused. Leave it empty for any region. It cannot be changed later.",
    ),
    field(
      "Members",
      { name: "members", type: "number", min: 1, max: 32, value: 3, required: true },
      "The group gets buckets once this many have joined.",
    ),
  ];
  ask({ title: "Add a group", action: "Add" }, fields, async (value) => {
    const members = Number(value("members"));
    const regions = value("regions").match(/[^\s,]+/g) ?? [];
    await issueTokens(await native("POST", "groups", { name: value("name"), regions, members }), members);
  });
}

/**
 * @param {Group} group
 * @param {number} wanted
 */
async function issueTokens(group, wanted) {
  const tokens = [];
  while (tokens.length < wanted) {
    /** @type {{ token: string }} */
    const { token } = await native("POST", "tokens", { role: "member", group: group.id }, undefined, "");
    tokens.push(copyable(`token ${tokens.length + 1}`, token));
  }
  const region = group.regions.length === 1 ? group.regions[0] : "REGION";
  show(
    `${counted(wanted, "token")} for ${group.name}`,
    h(
      "p",
      "",
      "Each of these secrets admits one node, and expires in seven days. Save one in a file named ",
      h("code", "", "token"),
      " on each new machine.",
    ),
    tokens,
    h("p", "", "Then run:"),
    copyable("the command", `entangle serve --join @token --region ${region} --mesh-advertise HOST:PORT`),
  );
}

async function addLocation() {
  /** @type {GroupNames} */
  const { groups, waiting } = await get("group-names");
  const choices = [...groups, ...waiting].map((group) => checkbox(group.name, { name: "group", value: group.name }));
  const fields = [
    field("Name", NAME, NAME_HINT),
    h("fieldset", "", h("legend", "", "Groups"), choices),
    field(
      "Shards",
      { name: "shards", type: "number", min: 1, max: choices.length, value: 1, required: true },
      "Each new bucket is spread over this many of the groups. A bucket with several shards has no snapshots.",
    ),
    checkbox("Nodes in other regions refuse requests instead of forwarding them", { name: "strict" }),
    checkbox("Also use it for buckets that are created without a location", { name: "default" }),
  ];
  ask({ title: "Add a location", action: "Add" }, fields, async (value, data) => {
    if (!data.has("group")) throw new Error("Choose at least one group.");
    await native("POST", "locations", {
      name: value("name"),
      groups: data.getAll("group"),
      shards: Number(value("shards")),
      strict: data.has("strict"),
      default: data.has("default"),
    });
    reload();
  });
}
