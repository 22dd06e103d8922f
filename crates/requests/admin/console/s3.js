// The S3 operations that the pages use, with their XML.

import { ApiError, downloadUrl, encode, errorOf, parseXml, request, target, textOf, unless } from "./api.js";
import { count } from "./format.js";

/** Entries in one page of a listing. */
export const PAGE = 100;
/** The most that one request lists or deletes. */
export const BATCH = 1000;
export const BYPASS_GOVERNANCE = { "x-amz-bypass-governance-retention": "true" };
/** The limit of common file systems. */
const FILE_NAME_BYTES_MAX = 255;

/**
 * @param {string} bucket
 * @param {string} [key]
 * @param {import("./api.js").Query} [query]
 */
export const address = (bucket, key, query) =>
  target(`/${encode(bucket)}${key ? `/${key.split("/").map(encode).join("/")}` : ""}`, query);

/**
 * A request whose response is an XML document. A slow operation reports its failure inside a 200.
 * @param {string} method
 * @param {string} target
 * @param {import("./api.js").Options} [options]
 */
export async function call(method, target, options) {
  const text = (await (await request(method, target, options)).text()).trim();
  const root = parseXml(text || "<Empty/>");
  if (root.tagName === "Error") throw errorOf(500, text);
  return root;
}

/**
 * Sends a document with its checksum, which S3 requires for most settings.
 * @param {string} method
 * @param {string} target
 * @param {string} body
 * @param {Record<string, string>} [headers]
 */
export async function sendDocument(method, target, body, headers) {
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(body)));
  const checksum = btoa(String.fromCharCode(...digest));
  return call(method, target, { body, headers: { ...headers, "x-amz-checksum-sha256": checksum } });
}

/**
 * An XML element. A string is escaped as text; an array holds results of this function.
 * @param {string} name
 * @param {string | string[]} content
 */
export function xml(name, content) {
  const escape = (/** @type {string} */ text) => text.replace(/[&<>\r\n\t]/g, (char) => `&#${char.charCodeAt(0)};`);
  return `<${name}>${Array.isArray(content) ? content.join("") : escape(content)}</${name}>`;
}

/**
 * @param {Element} root
 * @param {string[]} names
 */
export const childrenOf = (root, ...names) => [...root.children].filter((child) => names.includes(child.tagName));

/** @param {AbortSignal} signal */
export async function listBuckets(signal) {
  const root = await call("GET", "/", { signal });
  return [...root.getElementsByTagName("Bucket")].map((bucket) => ({
    name: textOf(bucket, "Name"),
    created_ms: Date.parse(textOf(bucket, "CreationDate")),
  }));
}

/**
 * One page of objects, or of versions. Pass `next` as `after` for the following page.
 * @param {string} bucket
 * @param {{ prefix: string, versions?: boolean, flat?: boolean, limit?: number, after?: Record<string, string>, signal?: AbortSignal }} options
 */
export async function list(bucket, { prefix, versions, flat, limit = PAGE, after, signal }) {
  const kind = versions ? { versions: "" } : { "list-type": 2 };
  // URL encoding, because XML cannot carry every character of a key.
  const query = { ...kind, prefix, delimiter: flat ? null : "/", "max-keys": limit, "encoding-type": "url", ...after };
  const root = await call("GET", address(bucket, "", query), { signal });
  const name = (/** @type {Element} */ element, /** @type {string} */ tag) => decodeURIComponent(textOf(element, tag));
  /** @type {Listed[]} */
  const objects = childrenOf(root, "Contents", "Version", "DeleteMarker").map((entry) => ({
    key: name(entry, "Key"),
    size: Number(textOf(entry, "Size")),
    modified_ms: Date.parse(textOf(entry, "LastModified")),
    version: textOf(entry, "VersionId") || undefined,
    latest: textOf(entry, "IsLatest") === "true",
    marker: entry.tagName === "DeleteMarker",
  }));
  // Members up to release 0.4.0 list all delete markers of a page before its versions.
  if (objects[0]?.marker && !objects.some((entry, at) => entry.marker && at > 0 && !objects[at - 1]?.marker)) {
    objects.sort((a, b) => (a.key === b.key ? b.modified_ms - a.modified_ms : a.key < b.key ? -1 : 1));
  }
  /** @type {Record<string, string>} */
  const next = versions
    ? { "key-marker": name(root, "NextKeyMarker"), "version-id-marker": textOf(root, "NextVersionIdMarker") }
    : { "continuation-token": textOf(root, "NextContinuationToken") };
  return {
    folders: childrenOf(root, "CommonPrefixes").map((folder) => name(folder, "Prefix")),
    objects,
    next: textOf(root, "IsTruncated") === "true" ? next : undefined,
  };
}

/**
 * Deletes objects, or the versions that are named.
 * @param {string} bucket
 * @param {{ key: string, version?: string }[]} objects
 */
export async function remove(bucket, objects) {
  const refusals = await tryRemove(bucket, objects);
  if (refusals[0]) throw notDeleted(refusals[0], refusals.length);
}

/**
 * Deletes every object or version under a prefix. It continues after a refusal, and fails at the end.
 * @param {string} bucket
 * @param {{ prefix: string, versions: boolean, headers?: Record<string, string>, stop: AbortSignal }} options
 * @param {(deleted: Listed[]) => void} advance Called after each batch.
 */
export async function removeAll(bucket, { prefix, versions, headers, stop }, advance) {
  const read = (/** @type {Record<string, string>} */ after) =>
    list(bucket, { prefix, versions, flat: true, limit: BATCH, after });
  /** @type {Refusal | undefined} */
  let first;
  let refused = 0;
  /** A key's delete markers go last. Without its marker, a deleted object with a locked version would reappear. @type {Listed[]} */
  let markers = [];
  const send = async (/** @type {Listed[]} */ objects) => {
    const refusals = await tryRemove(bucket, objects, headers);
    [first, refused] = [first ?? refusals[0], refused + refusals.length];
    advance(objects.filter(({ key, version }) => !refusals.some((it) => it.key === key && it.version === version)));
    return new Set(refusals.map(({ key }) => key));
  };
  for (let page = await read({}); ;) {
    // The next page is read first, while the version at which it begins still exists.
    const following = page.next && (await read(page.next));
    if (stop.aborted) return;
    const kept = await send(page.objects.filter(({ marker }) => !marker));
    const due = [...markers, ...page.objects.filter(({ marker }) => marker)].filter(({ key }) => !kept.has(key));
    markers = due.filter(({ key }) => key === page.next?.["key-marker"]);
    await send(due.filter((marker) => !markers.includes(marker)));
    if (!following) break;
    page = following;
  }
  if (first) throw notDeleted(first, refused);
}

/**
 * One page of unfinished multipart uploads. Pass `next` as `after` for the following page.
 * @param {string} bucket
 * @param {{ prefix?: string, limit?: number, after?: Record<string, string>, signal?: AbortSignal }} options
 */
export async function listUploads(bucket, { prefix, limit = BATCH, after, signal }) {
  const query = { uploads: "", prefix, "max-uploads": limit, "encoding-type": "url", ...after };
  const root = await call("GET", address(bucket, "", query), { signal });
  const uploads = childrenOf(root, "Upload").map((upload) => ({
    key: decodeURIComponent(textOf(upload, "Key")),
    id: textOf(upload, "UploadId"),
    started_ms: Date.parse(textOf(upload, "Initiated")),
    owner: childrenOf(upload, "Initiator").map((initiator) => textOf(initiator, "DisplayName"))[0],
  }));
  const key = decodeURIComponent(textOf(root, "NextKeyMarker"));
  const next = { "key-marker": key, "upload-id-marker": textOf(root, "NextUploadIdMarker") };
  return { uploads, next: textOf(root, "IsTruncated") === "true" ? next : undefined };
}

/**
 * Aborts all multipart uploads.
 * @param {string} bucket
 * @param {AbortSignal} stop
 */
export async function abortUploads(bucket, stop) {
  for (let page; !page || page.next;) {
    page = await listUploads(bucket, { after: page?.next });
    for (const { key, id } of page.uploads) {
      if (stop.aborted) return;
      await unless(request("DELETE", address(bucket, key, { uploadId: id })), 404);
    }
  }
}

/** @typedef {{ key: string, version?: string, message: string }} Refusal */

/**
 * @param {string} bucket
 * @param {{ key: string, version?: string }[]} objects
 * @param {Record<string, string>} [headers]
 */
async function tryRemove(bucket, objects, headers) {
  /** @type {Refusal[]} */
  const refusals = [];
  // XML cannot carry control characters, so such a key gets a request of its own.
  const batch = objects.length > 1 ? objects.filter(({ key }) => !/\p{C}/u.test(key)) : [];
  for (const { key, version } of objects.filter((object) => !batch.includes(object))) {
    await request("DELETE", address(bucket, key, { versionId: version }), { headers }).catch((error) => {
      if (!(error instanceof ApiError && error.status === 403)) throw error;
      refusals.push({ key, version, message: error.message });
    });
  }
  for (let start = 0; start < batch.length; start += BATCH) {
    const items = batch
      .slice(start, start + BATCH)
      .map(({ key, version }) => xml("Object", [xml("Key", key), version ? xml("VersionId", version) : ""]));
    const body = xml("Delete", [xml("Quiet", "true"), ...items]);
    const root = await sendDocument("POST", address(bucket, "", { delete: "" }), body, headers);
    for (const failed of childrenOf(root, "Error"))
      refusals.push({
        key: textOf(failed, "Key"),
        version: textOf(failed, "VersionId") || undefined,
        message: textOf(failed, "Message"),
      });
  }
  return refusals;
}

/**
 * @param {Refusal} first
 * @param {number} total
 */
const notDeleted = ({ key, message }, total) =>
  new Error(`“${key}” ${total > 1 ? `and ${count(total - 1)} more were` : "was"} not deleted: ${message}`);

/**
 * Has the browser stream an object to disk.
 * @param {string} bucket
 * @param {{ key: string, version?: string }} object
 */
export async function download(bucket, { key, version }) {
  // A failed download shows no reason, so a HEAD goes first.
  await request("HEAD", address(bucket, key, { versionId: version }));
  const disposition = `attachment; filename*=UTF-8''${encode(fileName(key))}`;
  save(
    await downloadUrl(address(bucket, key, { versionId: version, "response-content-disposition": disposition })),
    "",
  );
}

/**
 * The name under which an object is saved. A name that no file system takes loses the end of its stem, and keeps its extension.
 * @param {string} key
 * @param {string} suffix Follows the object's name.
 */
export function fileName(key, suffix = "") {
  const name = baseName(key);
  const lengthOf = (/** @type {string} */ text) => new TextEncoder().encode(text).length;
  const extension = /(\.\w{1,10}){1,2}$/.exec(name)?.[0] ?? "";
  const stem = [...name.slice(0, name.length - extension.length)];
  let excess = lengthOf(name + suffix) - FILE_NAME_BYTES_MAX;
  while (excess > 0 && stem.length) excess -= lengthOf(stem.pop() ?? "");
  return stem.join("") + extension + suffix;
}

/**
 * @param {string} name
 * @param {string} text
 */
export function saveText(name, text) {
  const url = URL.createObjectURL(new Blob([text], { type: "application/octet-stream" }));
  save(url, name);
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

/**
 * @param {string} url
 * @param {string} name
 */
function save(url, name) {
  Object.assign(document.createElement("a"), { href: url, download: name }).click();
}

/** @param {string} key */
export const folderOf = (key) => key.slice(0, key.lastIndexOf("/") + 1);

/** @param {string} key */
export const baseName = (key) => key.slice(folderOf(key).length) || key;
