// The tags of an object, and the dialog that edits them.

import { request, textOf } from "../api.js";
import { ask } from "../dialogs.js";
import { h } from "../dom.js";
import { reload } from "../router.js";
import { address, call, sendDocument, xml } from "../s3.js";
import { toast } from "../ui.js";
import { tagFields } from "./lifecycle-form.js";

/**
 * @param {string} bucket
 * @param {{ key: string, version?: string }} object
 * @param {AbortSignal} [signal]
 * @returns {Promise<[key: string, value: string][]>}
 */
export async function readTags(bucket, { key, version }, signal) {
  const root = await call("GET", address(bucket, key, { tagging: "", versionId: version }), { signal });
  return [...root.getElementsByTagName("Tag")].map((tag) => [textOf(tag, "Key"), textOf(tag, "Value")]);
}

/**
 * @param {string} bucket
 * @param {{ key: string, version?: string }} object
 */
export async function editTags(bucket, object) {
  // Naming the version in the change would need another permission, so a replaced object is detected instead.
  const read = async () => {
    const { headers } = await request("HEAD", address(bucket, object.key, { versionId: object.version }));
    return {
      etag: headers.get("etag"),
      version: headers.get("x-amz-version-id"),
      tags: await readTags(bucket, object),
    };
  };
  const before = await read();
  const fields = [
    h("p", "muted", "An object has up to 10 tags. Lifecycle rules and policies can depend on them."),
    tagFields(before.tags, () => {}),
  ];
  ask({ title: "Edit tags", action: "Save" }, fields, async (_, data) => {
    // S3 replaces the whole set, which would silently undo the change of another client.
    if (JSON.stringify(await read()) !== JSON.stringify(before))
      throw new Error("Someone else has changed this object or its tags. Cancel, and edit them again.");
    const values = data.getAll("tag-value");
    const tags = data
      .getAll("tag-key")
      .map((key, index) => xml("Tag", [xml("Key", String(key)), xml("Value", String(values[index]))]));
    const target = address(bucket, object.key, { tagging: "", versionId: object.version });
    await (tags.length
      ? sendDocument("PUT", target, xml("Tagging", [xml("TagSet", tags)]))
      : request("DELETE", target));
    toast("good", "Saved.");
    reload();
  });
}
