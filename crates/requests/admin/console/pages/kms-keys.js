// The keys that are registered for SSE-KMS, and those that stored versions need.

import { encode, get, native } from "../api.js";
import { ask, confirm, field } from "../dialogs.js";
import { h } from "../dom.js";
import { capitalized, duration } from "../format.js";
import { reload } from "../router.js";
import { badge, button, card, empty, loaded, name, table } from "../ui.js";

/**
 * @typedef {object} KmsKey
 * @property {string} name
 * @property {string} service_key
 * @property {string[]} buckets
 * @property {number} cache_s
 * @property {string} state
 * @property {string | null} error
 */

/**
 * @typedef {object} NeededKey
 * @property {string} name
 * @property {string} service_key
 * @property {number | null} key_version
 * @property {boolean} former
 * @property {number} versions
 * @property {Record<string, number>} buckets
 * @property {string} state
 * @property {string | null} error
 */

/**
 * @param {Session} session
 * @param {AbortSignal} signal
 */
export function kmsKeysCard(session, signal) {
  const load = async () => {
    /** @type {{ keys: KmsKey[], needed?: NeededKey[] | null }} */
    const { keys, needed } = await get("kms-keys", signal);
    const registered = keys.length
      ? table(
          [["Key ID", "wide"], ["State at this node"], ["Buckets"], ["Cache time"], ["Actions", "tools"]],
          keys.map((key) => keyRow(session, key)),
        )
      : empty("key", "No KMS keys", "Register a key of your key service to allow SSE-KMS.");
    if (!needed) return h("div", "", registered, h("p", "muted small", "The keys in use are not counted yet."));
    if (!needed.length) return registered;
    const inUse = table(
      [["Service key that this group needs", "wide"], ["State at this node"], ["Buckets"], ["Stored versions"]],
      needed.map(neededRow),
    );
    return h("div", "", registered, inUse);
  };
  const actions = session.admin && button("Register KMS key", () => edit(), { icon: "plus" });
  return card({ title: "KMS keys", note: "Keys with which S3 clients may encrypt", actions }, loaded(signal, load));
}

/**
 * @param {Session} session
 * @param {KmsKey} key
 */
function keyRow(session, key) {
  const { name: about, service_key } = key;
  const remove = () =>
    confirm(
      { title: `Remove ${about}?`, action: "Remove" },
      "Writes that name this key, or whose bucket has it as the default, are refused. Its objects stay readable.",
      () => native("DELETE", `kms-keys/${encode(about)}`).then(reload),
    );
  return [
    [h("strong", "", name(about)), service_key !== about && h("div", "muted small", name(service_key))],
    stateCell(key),
    key.buckets.join(", ") || "All",
    duration(key.cache_s),
    session.admin && [
      button("Edit", () => edit(key), { style: "quiet", about }),
      button("Remove", remove, { style: "quiet caution", about }),
    ],
  ];
}

/** @param {NeededKey} key */
function neededRow(key) {
  const version = key.key_version === null ? "" : `, version ${key.key_version}`;
  const isCut = Object.values(key.buckets).reduce((sum, versions) => sum + versions, 0) < key.versions;
  return [
    [
      h("strong", "", name(key.service_key + version)),
      h("div", "muted small", `${key.former ? "Formerly registered" : "Registered"} as `, name(key.name)),
    ],
    stateCell(key),
    Object.keys(key.buckets).join(", ") + (isCut ? ", …" : ""),
    key.versions.toLocaleString("en"),
  ];
}

/** @param {KmsKey | NeededKey} key */
function stateCell({ state, error }) {
  const tone = error ? "bad" : state === "usable" ? "good" : "plain";
  return [badge(tone, capitalized(state)), h("div", "muted small", error)];
}

/** @param {KmsKey} [key] */
function edit(key) {
  const fields = [
    !key && field("Key ID", { name: "name", required: true }, "What S3 clients send."),
    field("Name in the key service", { name: "service", value: key?.service_key }, "Leave it empty if it is the same."),
    field(
      "Buckets",
      { name: "buckets", value: key?.buckets.join(", ") },
      "Names, or prefixes such as team-*, with commas between them. Leave it empty for all.",
    ),
    field(
      "Cache time in seconds",
      { name: "cache", type: "number", min: 1, max: 3600, required: true, value: key?.cache_s ?? 300 },
      "How long members keep using the key after it is disabled or the service fails.",
    ),
  ];
  ask({ title: key?.name ?? "Register a KMS key", action: "Save" }, fields, (value) =>
    native("PUT", `kms-keys/${encode(key?.name ?? value("name"))}`, {
      service_key: value("service") || null,
      buckets: value("buckets").match(/[^\s,]+/g) ?? [],
      cache_s: Number(value("cache")),
      replace: !!key,
    }).then(reload),
  );
}
