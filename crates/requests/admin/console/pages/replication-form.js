// The dialog that starts a copy of a bucket in another store, as `entangle replication add` does.

import { ApiError, get, native } from "../api.js";
import { ask, checkbox, field, labelled, select, textArea } from "../dialogs.js";
import { h } from "../dom.js";
import { expectNoWider, hasRules, setRule } from "../replication-rules.js";
import { reload } from "../router.js";
import { list, listBuckets } from "../s3.js";
import { toast } from "../ui.js";

/** @param {AbortSignal} signal */
export async function startCopy(signal) {
  const buckets = await listBuckets(signal);
  if (!buckets.length) throw new Error("Create a bucket first.");
  const options = buckets.map(({ name }) => /** @type {[string, string]} */ ([name, name]));
  const advanced = [
    field("Name of the target", { name: "name" }, "The default is the bucket's name. A second copy needs another."),
    checkbox("Replace a target of this name, and its rule", { name: "replace" }),
    checkbox("Copy objects with SSE-KMS, as plain bytes", { name: "kms" }),
    checkbox("Leave out tags, for Cloudflare R2 and Google Cloud Storage", { name: "no_tags" }),
    field("Region of the store", { name: "region" }, "A bucket in a strict location needs one of its regions."),
    field("Signing region", { name: "signing_region" }, "The default is that of an Amazon endpoint, or us-east-1."),
    textArea("Certificates to trust (PEM)", { name: "ca", rows: 3 }, ""),
  ];
  const fields = [
    labelled("Bucket", select({ name: "bucket" }, options)),
    field("Prefix", { name: "prefix" }, "Leave it empty to copy all objects."),
    field("URL of the copy", { name: "url", required: true }, "https://HOST/BUCKET. That bucket must exist."),
    field("Access key", { name: "access_key", required: true }, "A key of the other store that can list and write."),
    field("Secret key", { name: "secret_key", required: true, type: "password", autocomplete: "new-password" }),
    checkbox("Pass delete markers on", { name: "delete_markers" }),
    checkbox("Pass permanent deletions on", { name: "deletions" }),
    h("details", "", h("summary", "", "More settings"), h("div", "stack", advanced)),
  ];
  ask({ title: "Start a copy", action: "Start" }, fields, submit);
}

/**
 * @param {import("../dialogs.js").Values} value
 * @param {FormData} data
 */
async function submit(value, data) {
  // Spaces around a prefix are part of it.
  const [bucket, prefix] = [value("bucket"), String(data.get("prefix"))];
  const [name, replace] = [value("name") || bucket.replaceAll(".", "-"), data.has("replace")];
  const isNew = await expectUsable(name, bucket, replace, value("url"));
  // The form starts empty, so someone who only changes the key would otherwise copy the whole bucket.
  if (!isNew) await expectNoWider(bucket, name, prefix);
  const optional = (/** @type {string} */ field) => value(field) || undefined;
  const settings = {
    access_key: value("access_key"),
    secret_key: value("secret_key"),
    signing_region: optional("signing_region"),
    ca: optional("ca"),
    no_tags: data.has("no_tags"),
  };
  const store = { url: value("url"), region: optional("region"), deletions: data.has("deletions"), settings };
  await native("POST", "replication", {
    add_target: { name, buckets: [bucket], replace, test_prefix: prefix, ...store },
  });
  try {
    await setRule(bucket, name, { prefix, deleteMarkers: data.has("delete_markers"), kms: data.has("kms") });
  } catch (error) {
    const isRefused = error instanceof ApiError && error.status >= 400 && error.status < 500;
    // The error of the rule matters more. A target that stays does nothing.
    if (isNew && isRefused) await native("POST", "targets", { remove: { name, force: false } }).catch(() => {});
    throw error;
  }
  // A slip in the prefix would otherwise give an empty copy without any lag.
  const listed = prefix && (await list(bucket, { prefix, flat: true, limit: 1 }).catch(() => undefined));
  const isEmpty = listed && !listed.objects.length && !listed.next;
  toast("good", `${bucket} is being copied.${isEmpty ? " No object has this prefix yet." : ""}`);
  reload();
}

/**
 * Fails if the name is that of a target that must stay as it is. Returns whether the name is new.
 * @param {string} name
 * @param {string} bucket
 * @param {boolean} replace
 * @param {string} url
 */
async function expectUsable(name, bucket, replace, url) {
  /** @type {Replication} */
  const { targets } = await get("replication");
  const existing = targets.find((target) => target.name === name);
  if (!existing) return true;
  if (existing.buckets.join() !== bucket)
    throw new Error(`The target ${name} serves other buckets. Choose another name under “More settings”.`);
  if (!replace) {
    const advice = "Under “More settings”, replace it, or choose another name for a second copy.";
    throw new Error(`The target ${name} exists, at ${existing.address}. ${advice}`);
  }
  // The target changes before the rule does, so the new store would get what the present rule selects.
  if (existing.address !== url.replace(/\/$/, "") && (await hasRules(bucket, name)))
    throw new Error(`The target ${name} is at ${existing.address}. To change its address, stop the copy first.`);
  return false;
}
