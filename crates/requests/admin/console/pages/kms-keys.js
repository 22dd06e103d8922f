// The keys that are registered for SSE-KMS.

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
 * @param {Session} session
 * @param {AbortSignal} signal
 */
export function kmsKeysCard(session, signal) {
  const load = async () => {
    /** @type {{ keys: KmsKey[] }} */
    const { keys } = await get("kms-keys", signal);
    if (!keys.length) return empty("key", "No KMS keys", "Register a key of your key service to allow SSE-KMS.");
    return table(
      [["Key ID", "wide"], ["State at this node"], ["Buckets"], ["Cache time"], ["Actions", "tools"]],
      keys.map((key) => keyRow(session, key)),
    );
  };
  const actions = session.admin && button("Register KMS key", () => edit(), { icon: "plus" });
  return card({ title: "KMS keys", note: "Keys with which S3 clients may encrypt", actions }, loaded(signal, load));
}

/**
 * @param {Session} session
 * @param {KmsKey} key
 */
function keyRow(session, key) {
  const { name: about, service_key, state, error } = key;
  const remove = () =>
    confirm(
      { title: `Remove ${about}?`, action: "Remove" },
      "Writes that name this key, or whose bucket has it as the default, are refused. Its objects stay readable.",
      () => native("DELETE", `kms-keys/${encode(about)}`).then(reload),
    );
  return [
    [h("strong", "", name(about)), service_key !== about && h("div", "muted small", name(service_key))],
    [badge(error ? "bad" : state === "usable" ? "good" : "plain", capitalized(state)), h("div", "muted small", error)],
    key.buckets.join(", ") || "All",
    duration(key.cache_s),
    session.admin && [
      button("Edit", () => edit(key), { style: "quiet", about }),
      button("Remove", remove, { style: "quiet caution", about }),
    ],
  ];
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
