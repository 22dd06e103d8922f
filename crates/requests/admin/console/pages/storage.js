// Large objects: their redundancy, scrubs, external vaults and placement.

import { get, native, unless } from "../api.js";
import { atMember, membersOf, status } from "../cluster.js";
import { ask, checkbox, confirm, field, labelled, select } from "../dialogs.js";
import { h } from "../dom.js";
import { ago, bytes, capitalized, count, counted, date, duration, placement, words } from "../format.js";
import { go, href, objectHref, reload } from "../router.js";
import {
  badge,
  button,
  card,
  editable,
  empty,
  facts,
  heading,
  live,
  loaded,
  name,
  notice,
  stat,
  table,
} from "../ui.js";
import { disksCard } from "./disks.js";
import { restoreProgress, scrubProgress } from "./operations.js";

/** Affected objects that a scrub's result lists. */
const AFFECTED_MAX = 100;

/** @param {View} view */
export function storagePage({ session, signal }) {
  const draw = async () => {
    const { health, repair_queue: queue } = await status();
    const repair = health.repair?.checked_ms ? health.repair : undefined;
    return [
      h(
        "div",
        "stats",
        stat("Large objects", bytes(repair?.bytes), repair ? `checked ${ago(repair.checked_ms)}` : "not checked yet"),
        stat(
          "Too few copies",
          count(repair?.under_replicated),
          queued(queue) || (repair?.moving ? `${count(repair.moving)} more are moving` : "repaired automatically"),
        ),
        stat("Unavailable", count(repair?.unavailable), "no reachable copy"),
        stat("Lost", count(repair?.lost), "no good copy anywhere"),
      ),
      restoreCard(health),
    ];
  };
  const drawVaults = async () => {
    const { health } = await status();
    return [
      spaceCard(health, session),
      card(
        {
          title: "Vaults",
          note: "Buckets at other providers that hold encrypted copies or shards. Monthly figures estimate scrub and repair",
          actions: session.admin && button("Add a vault", addVault, { icon: "plus" }),
        },
        vaults(health, session),
      ),
    ];
  };
  const drawSpace = async () => {
    const { repair } = (await status()).health;
    const stored = Object.values(repair?.member_bytes ?? {}).reduce((sum, part) => sum + part, 0);
    const shards = repair?.shard_bytes ?? 0;
    return (
      shards > 0 && h("p", "", `The members store ${bytes(shards)} in shards and ${bytes(stored - shards)} in copies.`)
    );
  };
  const placements = async () => {
    /** @type {StorageDocument} */
    const storage = await get("storage", signal);
    const row = (/** @type {string | undefined} */ bucket, /** @type {Placement} */ rule) => [
      bucket ? h("a", { href: href(`buckets/${bucket}/settings`) }, bucket) : h("strong", "", "Cluster default"),
      placement(rule),
      session.admin &&
        button("Edit", () => editPlacement(storage, bucket), {
          style: "quiet",
          about: `placement of ${bucket ?? "the cluster"}`,
        }),
    ];
    const rows = [
      row(undefined, storage.default),
      ...Object.entries(storage.buckets).map(([bucket, rule]) => row(bucket, rule)),
    ];
    const warnings = storage.warnings?.map((warning) => h("p", "", badge("warn", "Weak code"), " ", warning));
    return [warnings, table([["Applies to"], ["Stored as", "wide"], ["Actions", "tools"]], rows)];
  };
  const scrubNote = "Reads every copy and repairs the damaged ones. A slow scrub always runs in the background";
  return [
    heading("Storage", "Objects over the inline limit. Smaller objects and all metadata are on every member."),
    live(signal, 10000, async () => ledgerNotices(await get("storage", signal), session)),
    live(signal, 1000, draw),
    live(signal, 2000, async () => disksCard(await status(), session, signal)),
    live(signal, 1000, drawVaults),
    card(
      { title: "Placement", note: "Give a bucket its own placement in its settings" },
      loaded(signal, placements),
      live(signal, 1000, drawSpace),
    ),
    session.admin &&
      card(
        { title: "Scrub", note: scrubNote, actions: button("Scrub now", startScrub) },
        live(signal, 2000, () => scrub(signal)),
      ),
  ];
}

/** @param {Health} health */
function restoreCard({ restore }) {
  if (!restore) return undefined;
  return card(
    { title: "Restore", note: "Objects that are not fetched yet are read from the repository" },
    facts([
      ["Repository", name(restore.repository)],
      ["Fetched", restoreProgress(restore)],
      !!restore.waits_for && ["Waiting for", restore.waits_for],
    ]),
  );
}

/**
 * @param {Health} health
 * @param {Session} session
 */
function spaceCard({ archive, garbage_bytes }, session) {
  if (!archive) return undefined;
  const seconds = archive.retention_seconds;
  return card(
    {
      title: "Archive and garbage",
      note: "Old ledger entries are stored like large objects",
      actions: session.admin && button("Set retention", () => editRetention(seconds)),
    },
    facts([
      ["Archived", `${counted(archive.entries, "entry", "entries")} (${bytes(archive.bytes)})`],
      ["Details of old writes", `Kept ${kept(seconds)}`],
      ["Garbage on this node", `${bytes(garbage_bytes)} of deleted and replaced objects`],
    ]),
  );
}

/** @param {number | null | undefined} seconds */
const kept = (seconds) => (seconds ? `for ${duration(seconds)}` : "for ever");

/**
 * @param {StorageDocument} storage
 * @param {Session} session
 */
function ledgerNotices({ gaps, former_retention: former, health }, session) {
  const lost = gaps?.map(({ first, last }) => `${count(first)} to ${count(last)}`).join("; ");
  const next = kept(health.archive?.retention_seconds);
  const cancel = () => native("POST", "storage", { retention: { seconds: former?.seconds ?? null } }).then(reload);
  return [
    gaps &&
      notice(
        "warn",
        `The ledger has ${counted(gaps.length, "gap")}`,
        h("p", "", `An operator has accepted the loss of entries ${lost}. They have no proofs and no events.`),
      ),
    former &&
      notice(
        "warn",
        "A shorter ledger retention is pending",
        h("p", "", `From ${date(former.until_ms)}, details are kept ${next} instead of ${kept(former.seconds)}.`),
        session.admin && button("Cancel the change", cancel),
      ),
  ];
}

/** @param {number | null} seconds */
function editRetention(seconds) {
  const fields = [
    h("p", "", "This group's ledger forgets who wrote which key, once the version is gone. That cannot be undone."),
    field(
      "Days",
      { name: "days", type: "number", min: 1, value: seconds ? Math.ceil(seconds / 86400) : "" },
      "Leave it empty to keep everything.",
    ),
  ];
  ask({ title: "Retention of the ledger", action: "Save" }, fields, (value) =>
    native("POST", "storage", { retention: { seconds: value("days") ? Number(value("days")) * 86400 : null } }).then(
      reload,
    ),
  );
}

/**
 * @param {Health} health
 * @param {Session} session
 */
function vaults(health, session) {
  if (!health.vaults.length)
    return empty(
      "vault",
      "No vaults",
      "Large objects are on the disks of the members. Add vaults to spread them over S3, GCS and Azure.",
    );
  const row = (/** @type {Vault} */ vault) => {
    const act = (/** @type {"Adopt" | "Drain" | "Remove"} */ action, /** @type {string} */ consequence) => () =>
      confirm({ title: `${action} ${vault.name}?`, action, typed: vault.name }, consequence, () =>
        native("POST", "storage", { [action.toLowerCase()]: { name: vault.name } }).then(reload),
      );
    return [
      [h("strong", "", vault.name), h("div", "muted small", name(vault.url))],
      name(vault.region),
      vault.trouble
        ? [badge("bad", "Failing"), h("div", "muted small", vault.trouble)]
        : badge(vault.state === "active" ? "good" : "warn", words(vault.state)),
      bytes(vault.stored_bytes),
      count(vault.monthly?.requests),
      bytes(vault.monthly?.egress_bytes),
      session.admin && [
        vault.unrecognised &&
          vault.state !== "inherited" &&
          button(
            "Adopt",
            act("Adopt", "Repair fills it again. Do not adopt a directory whose disk is only not mounted."),
            { style: "quiet caution", about: vault.name },
          ),
        vault.state === "active" &&
          button("Drain", act("Drain", "It gets no new objects, and its contents move elsewhere in the background."), {
            style: "quiet",
            about: vault.name,
          }),
        button(
          "Remove",
          act("Remove", "Its contents are copied elsewhere first, which can take long. Nothing in it is deleted."),
          { style: "quiet caution", about: vault.name },
        ),
      ],
    ];
  };
  return table(
    [
      ["Vault", "wide"],
      ["Region"],
      ["State", "key"],
      ["Stored", "number"],
      ["Requests a month", "number"],
      ["Egress a month", "number"],
      ["Actions", "tools"],
    ],
    health.vaults.map(row),
  );
}

/** @param {AbortSignal} signal */
async function scrub(signal) {
  /** @type {Scrub | undefined} */
  const last = await unless(get("scrub", signal), 404);
  const { health } = await status();
  const { scrubbed_ms, scrub: pace } = health;
  const complete = /** @type {[string, Child]} */ ([
    "Every copy read",
    [
      scrubbed_ms ? `Since ${ago(scrubbed_ms)}` : "Not yet",
      pace?.behind && [
        " ",
        badge("warn", "Behind"),
        ` It needs ${duration(pace.needed_seconds ?? 0)} at repair.rate, and is ${duration(pace.overdue_seconds)} past`,
        ` its period of ${duration(pace.period_seconds)}.`,
      ],
    ],
  ]);
  if (!last) return facts([complete, ["Last manual scrub", "None at this node since it started"]]);
  const ended = last.error
    ? [badge("bad", "Not finished"), " ", `${capitalized(last.error)};`]
    : badge(last.lost ? "bad" : "good", last.lost ? `${counted(last.lost, "object")} lost` : "Finished");
  const affected = last.objects
    .slice(0, AFFECTED_MAX)
    .map(({ bucket, key, condition }) => [
      bucket ? h("a", { class: "entry", href: objectHref(bucket, key) }, name(`${bucket}/${key}`)) : key,
      badge("bad", words(condition)),
    ]);
  return [
    facts([
      complete,
      [
        "Last manual scrub",
        h("div", "inline", last.done ? ended : badge("info", "Running"), `started ${ago(last.began_ms)}`),
      ],
      !!last.resumed && [
        "Resumed",
        `At ${last.resumed.percent} % of a scrub that started ${ago(last.resumed.began_ms)}. The figures cover the rest.`,
      ],
      !last.done && [
        "Progress",
        editable(scrubProgress(last, health), h("a", { href: href("jobs") }, "Cancel it under Jobs")),
      ],
      ["Checked", `${counted(last.bodies, "body", "bodies")} (${bytes(last.bytes)})`],
      ["Copies", `${count(last.damaged)} damaged, ${count(last.repaired)} written`],
      !!last.metadata && [
        "State and ledger",
        `${bytes(last.metadata.bytes)} read, ${count(last.metadata.damaged)} damaged, ${count(last.metadata.repaired)} repaired`,
      ],
      last.problems.length > 0 && ["Problems", last.problems.map((problem) => h("div", "", problem))],
      last.objects.length > AFFECTED_MAX && [
        "More",
        ["Run ", h("code", "", "entangle scrub"), " to list all affected objects."],
      ],
    ]),
    affected.length > 0 && table([["Object", "wide"], ["Condition"]], affected),
  ];
}

function startScrub() {
  const fields = [
    h("p", "", "The scrub reads at full speed. Reading from a vault can cost egress fees."),
    field("Bucket", { name: "bucket" }, "Leave it empty to scrub all buckets."),
    checkbox("Resume an interrupted scrub of these objects", { name: "resume" }),
  ];
  ask({ title: "Scrub now", action: "Start" }, fields, (value, data) => {
    const scope = value("bucket") ? { bucket: value("bucket") } : null;
    return data.has("resume") ? resumeScrub(scope) : native("POST", "scrub", scope).then(reload);
  });
}

/**
 * Asks every member in turn, because only the member that ran a scrub has its position.
 * @param {{ bucket: string } | null} scope
 */
async function resumeScrub(scope) {
  const now = await status();
  const body = { resume: true, scope };
  for (const member of membersOf(now).filter(({ up }) => up)) {
    if (!(await unless(atMember(now, member, "POST", "scrub", { body }), 404))) continue;
    // This page shows only the scrubs of its own node.
    return member.own ? reload() : go(href("jobs"));
  }
  throw new Error("No reachable member has an interrupted scrub of these objects. Start a new one.");
}

function addVault() {
  const fields = [
    field(
      "Name",
      { name: "name", required: true },
      "Each member reads the credentials from vaults/NAME.env in its keys directory.",
    ),
    field("URL", { name: "url", required: true, placeholder: "s3://bucket, gs://bucket or az://container" }),
    field(
      "Region",
      { name: "region", required: true },
      "Its failure domain. A member reads vaults in its own region first.",
    ),
    field("Endpoint (optional)", { name: "endpoint", type: "url" }, "For a compatible service."),
  ];
  ask({ title: "Add a vault", action: "Test and add" }, fields, async (value) => {
    await native("POST", "storage", {
      add: { name: value("name"), url: value("url"), region: value("region"), endpoint: value("endpoint") || null },
    });
    reload();
  });
}

/**
 * @param {StorageDocument} storage
 * @param {string | undefined} bucket The cluster default if there is none.
 */
export function editPlacement(storage, bucket) {
  const rule = bucket ? Object.entries(storage.buckets).find(([name]) => name === bucket)?.[1] : storage.default;
  const usable = storage.health.vaults.filter(({ state }) => state === "active");
  const scheme = h(
    "div",
    "stack",
    h(
      "fieldset",
      "",
      h("legend", "", "Vaults"),
      usable.map((vault) =>
        checkbox(`${vault.name} in ${vault.region}`, {
          name: "vault",
          value: vault.name,
          checked: rule?.vaults.includes(vault.name),
        }),
      ),
    ),
    field(
      "Data shards",
      { name: "data", type: "number", min: 1, value: rule?.vaults.length ? rule.data : 1 },
      "1 stores whole copies.",
    ),
    field(
      "Parity shards",
      { name: "parity", type: "number", min: 0, value: rule?.vaults.length ? rule.parity : 1 },
      "So many vaults can be lost.",
    ),
  );
  const isCoded = !!rule && !rule.vaults.length && rule.data > 1;
  const code = h(
    "div",
    "stack",
    field(
      "Code: data shards",
      { name: "k", type: "number", min: 2, max: 15, value: isCoded ? rule.data : 2 },
      "A chunk is cut into this many shards.",
    ),
    field(
      "Code: parity shards",
      { name: "m", type: "number", min: 1, max: 14, value: isCoded ? rule.parity : 1 },
      "This many can be lost. Shards go to different members, or to the disks of a single node.",
    ),
  );
  const stated = rule && !rule.vaults.length && !isCoded && rule.parity ? rule.parity + 1 : "";
  const copies = h(
    "div",
    "stack",
    field(
      "Copies (optional)",
      { name: "copies", type: "number", min: 2, max: 16, value: stated },
      "By default, one more than the members that may fail.",
    ),
  );
  const least = bucket ? new Map(Object.entries(storage.min_copies ?? {})).get(bucket) : storage.default_min_copies;
  const minimum = h(
    "div",
    "stack",
    field(
      "Minimum copies (optional)",
      { name: "least", type: "number", min: 1, max: 16, value: least ?? "" },
      "While members are down, a write that cannot store this many fails. The default is 2.",
    ),
  );
  /** @type {[string, string][]} */
  const kinds = [
    ["default", "As the cluster default says"],
    ["members", "On the disks of the members"],
    ["shards", "On the disks of the members, erasure-coded"],
    ["vaults", "In vaults"],
  ];
  const offered = kinds.filter(([kind]) => (kind !== "default" || bucket) && (kind !== "vaults" || usable.length));
  const onchange = () => {
    scheme.hidden = where.value !== "vaults";
    code.hidden = where.value !== "shards";
    copies.hidden = where.value !== "members";
    minimum.hidden = copies.hidden && code.hidden;
  };
  const where = select(
    { name: "kind", onchange },
    offered,
    rule ? (rule.vaults.length ? "vaults" : isCoded ? "shards" : "members") : "default",
  );
  onchange();
  const hint = usable.length
    ? "Existing objects move in the background."
    : "Existing objects move in the background. Add a vault under Storage to store objects elsewhere.";
  ask(
    { title: bucket ? `Placement of ${bucket}` : "Default placement", action: "Save" },
    [labelled("Store large objects", where, hint), copies, code, minimum, scheme],
    async (value, data) => {
      if (value("kind") === "vaults" && !data.has("vault")) throw new Error("Choose at least one vault.");
      const inVaults = { vaults: data.getAll("vault"), data: Number(value("data")), parity: Number(value("parity")) };
      const shards = { vaults: [], data: Number(value("k")), parity: Number(value("m")) };
      const members = value("copies") ? { vaults: [], data: 1, parity: Number(value("copies")) - 1 } : { vaults: [] };
      const wanted = { default: {}, members, shards, vaults: inVaults }[value("kind")];
      const min_copies = !minimum.hidden && value("least") ? Number(value("least")) : undefined;
      // The node passes the placement of a bucket to the groups that hold it.
      await native(
        "POST",
        "storage",
        { placement: { bucket, ...wanted }, min_copies },
        undefined,
        bucket ? "" : undefined,
      );
      reload();
    },
  );
}

/**
 * What waits in the queue of repair, and for how long.
 * @param {RepairQueue | undefined} queue
 */
function queued(queue) {
  /** @type {(size: number | undefined, verb: string, seconds: number | null | undefined) => string[]} */
  const work = (size, verb, seconds) =>
    size ? [`${bytes(size)} to ${verb}${seconds == null ? "" : `, about ${duration(seconds)} left`}`] : [];
  const rebuilds = work(queue?.repair_bytes, "rebuild", queue?.repair_seconds);
  return [...rebuilds, ...work(queue?.move_bytes, "move", queue?.queue_seconds)].join("; ");
}
