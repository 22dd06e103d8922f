// One object: its attributes, its versions, and its history with a verified receipt for each change.

import { encode, getText, presign, request, target, unless, verify } from "../api.js";
import { ask, confirm, field, labelled, select, show } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { bytes, count, counted, date, moment, words } from "../format.js";
import { go, href, objectHref } from "../router.js";
import { address, baseName, call, download, fileName, folderOf, list, remove, saveText } from "../s3.js";
import { badge, button, card, copyable, editable, empty, facts, heading, loaded, name, table, toast } from "../ui.js";
import { endpointOf } from "./connect.js";
import { lockCard } from "./object-lock.js";
import { previewCard } from "./object-preview.js";
import { editTags, readTags } from "./object-tags.js";

const ENDPOINT = "entangle-share-endpoint";
/** Changes that are fetched and verified at a time. */
const HISTORY_PAGE = 10;

/**
 * @param {View} view
 * @param {string} bucket
 */
export function objectPage({ session, query, signal }, bucket) {
  const [key, version] = [query.get("key") ?? "", query.get("version") ?? undefined];
  if (!key)
    return [
      heading("Object", breadcrumbs(bucket, "")),
      empty("file", "No object is named", "Choose one from the bucket."),
    ];
  const object = { key, version };
  const deleteIt = () => {
    const consequence = version
      ? "This version cannot be restored."
      : "This cannot be undone, unless the bucket keeps versions.";
    confirm(
      { title: version ? "Delete this version?" : "Delete this object?", action: "Delete" },
      consequence,
      async () => {
        await remove(bucket, [object]);
        go(href(`buckets/${bucket}`, { prefix: folderOf(key) }));
      },
    );
  };
  const versions = readVersions(bucket, key, signal);
  const note =
    "This node has checked each receipt. To check one without trusting the node, download it and run “entangle receipt verify”";
  return [
    breadcrumbs(bucket, folderOf(key)),
    heading(
      name(baseName(key)),
      "",
      button("Delete", deleteIt, { icon: "trash", style: "caution" }),
      button("Share", () => share(session, bucket, object), { icon: "share" }),
      button("Download", () => download(bucket, object), { icon: "download", style: "primary" }),
    ),
    loaded(signal, () => contentCards(bucket, object, signal)),
    card(
      { title: "History and receipts", note },
      loaded(signal, async () => history(bucket, key, await versions, signal)),
    ),
    loaded(signal, async () => versionsCard(bucket, await versions)),
  ];
}

/**
 * @param {string} bucket
 * @param {string} folder
 */
export function breadcrumbs(bucket, folder) {
  const parts = folder.split("/").slice(0, -1);
  const crumb = (/** @type {string} */ text, /** @type {number} */ depth) => {
    const prefix = parts
      .slice(0, depth)
      .map((part) => `${part}/`)
      .join("");
    return h("a", { href: href(`buckets/${bucket}`, { prefix }) }, text.trim() ? name(text) : "(blank)");
  };
  return h("nav", { class: "breadcrumbs", "aria-label": "Folders" }, [bucket, ...parts].map(crumb));
}

/**
 * @param {Session} session
 * @param {string} bucket
 * @param {{ key: string, version?: string }} object
 */
export function share(session, bucket, { key, version }) {
  const endpoint = localStorage.getItem(ENDPOINT) ?? endpointOf(session);
  const lifetimes = select(
    { name: "expires" },
    [
      ["900", "15 minutes"],
      ["3600", "1 hour"],
      ["86400", "1 day"],
      ["604800", "7 days"],
    ],
    "3600",
  );
  const fields = [
    h("p", "", "Anyone with the link can download ", h("strong", "", name(baseName(key))), "."),
    labelled("Valid for", lifetimes),
    field(
      "S3 endpoint",
      { name: "endpoint", type: "url", required: true, value: endpoint },
      "The address at which the recipient reaches the store.",
    ),
  ];
  ask({ title: "Share a link", action: "Create link" }, fields, async (value) => {
    const expires_s = Number(value("expires"));
    // Presigning succeeds for any name, so check that the link will work.
    await request("HEAD", address(bucket, key, { versionId: version }));
    const { url } = await presign({ endpoint: value("endpoint"), bucket, key, version_id: version, expires_s });
    if (value("endpoint") !== endpoint) localStorage.setItem(ENDPOINT, value("endpoint"));
    const until = `It works until ${date(Date.now() + 1000 * expires_s)}, or until your key loses access.`;
    show("Your link", copyable("the link", url), h("p", "muted", until));
  });
}

/**
 * The newest versions of exactly this key. Empty if the key may not list them.
 * @param {string} bucket
 * @param {string} key
 * @param {AbortSignal} signal
 */
async function readVersions(bucket, key, signal) {
  const page = await list(bucket, { prefix: key, versions: true, signal }).catch(() => undefined);
  return page?.objects.filter((object) => object.key === key) ?? [];
}

/**
 * @param {string} bucket
 * @param {{ key: string, version?: string }} object
 * @param {AbortSignal} signal
 */
async function contentCards(bucket, object, signal) {
  const [head, tags] = await Promise.all([
    unless(request("HEAD", address(bucket, object.key, { versionId: object.version }), { signal }), 404),
    unless(readTags(bucket, object, signal), 403, 404),
  ]);
  const advice = "It may have been deleted. If the bucket keeps versions, you can restore one below.";
  if (!head) return card({ title: "Details" }, empty("file", "This object does not exist", advice));
  const version = head.headers.get("x-amz-version-id");
  return [
    card({ title: "Details" }, details(bucket, object, head, tags)),
    previewCard(bucket, object, signal),
    version && loaded(signal, () => lockCard(bucket, object.key, version, signal)),
  ];
}

/**
 * @param {string} bucket
 * @param {{ key: string, version?: string }} object
 * @param {Response} head
 * @param {[string, string][] | undefined} tags Absent if the key may not read them.
 */
function details(bucket, object, head, tags) {
  // Browsers read header bytes as Latin-1.
  const header = (/** @type {string} */ name) =>
    new TextDecoder().decode(Uint8Array.from(head.headers.get(name) ?? "", (char) => char.charCodeAt(0)));
  const pairs = (/** @type {[string, string][]} */ entries) =>
    entries.length
      ? h(
          "div",
          "inline",
          entries.map(([key, value]) => h("span", "pair", name(key), name(value))),
        )
      : h("span", "muted", "None");
  const metadata = [...head.headers.keys()].filter((name) => name.startsWith("x-amz-meta-"));
  const size = Number(header("content-length"));
  const edit = button("Edit", () => editTags(bucket, object), { style: "quiet", about: "tags" });
  const kmsKey = header("x-amz-server-side-encryption-aws-kms-key-id");
  const source = header("x-entangle-source-version-id");
  return facts([
    ["Key", name(object.key)],
    ["Size", size < 1024 ? bytes(size) : `${bytes(size)} (${counted(size, "byte")})`],
    ["Modified", date(Date.parse(header("last-modified")))],
    ["Content type", name(header("x-console-content-type"))],
    ["ETag", h("code", "", header("etag").replaceAll('"', ""))],
    !!header("x-amz-version-id") && ["Version", h("code", "", header("x-amz-version-id"))],
    !!source && ["Imported", source === "null" ? "Yes" : h("span", "", "From version ", h("code", "", source))],
    ["Encryption", header("x-amz-server-side-encryption") || h("span", "muted", "None")],
    !!kmsKey && ["KMS key", name(kmsKey)],
    ["Metadata", pairs(metadata.map((name) => [name.slice("x-amz-meta-".length), decodeWords(header(name))]))],
    !!tags && ["Tags", editable(pairs(tags), edit)],
  ]);
}

/**
 * S3 returns metadata that is not ASCII as encoded words (RFC 2047).
 * @param {string} value
 */
function decodeWords(value) {
  return value.replace(
    /=\?UTF-8\?B\?((?:[A-Z0-9+/]{4})*(?:[A-Z0-9+/]{2}==|[A-Z0-9+/]{3}=)?)\?=(?: (?==\?))?/gi,
    (_, base64) => new TextDecoder().decode(Uint8Array.from(atob(base64), (char) => char.charCodeAt(0))),
  );
}

/**
 * @param {string} bucket
 * @param {Listed[]} versions
 */
function versionsCard(bucket, versions) {
  if (versions.every(({ version }) => version === "null")) return null;
  const row = (/** @type {Listed} */ object) => {
    const { key, version = "", marker, latest } = object;
    const restore = async () => {
      await call("PUT", address(bucket, key), {
        headers: { "x-amz-copy-source": `${address(bucket, key)}?versionId=${encode(version)}` },
      });
      toast("good", "That version is now the latest.");
      go(objectHref(bucket, key));
    };
    const id = h("code", { title: version }, version.length > 16 ? `${version.slice(0, 16)}…` : version);
    return [
      h(
        "div",
        "inline",
        marker ? id : h("a", { href: objectHref(bucket, key, version) }, id),
        latest && badge("info", "Latest"),
        marker && badge("warn", "Delete marker"),
      ),
      marker ? "" : bytes(object.size),
      moment(object.modified_ms),
      !marker && [
        !latest && button("Restore", restore, { style: "quiet", about: version }),
        button("Download", () => download(bucket, object), { icon: "download", style: "quiet", about: version }),
      ],
    ];
  };
  const all = h(
    "a",
    { class: "button", href: href(`buckets/${bucket}`, { prefix: versions[0]?.key, versions: "1" }) },
    "Manage versions",
  );
  return card(
    { title: "Versions", actions: all },
    table([["Version", "wide"], ["Size", "number"], ["Modified"], ["Actions", "tools"]], versions.map(row)),
  );
}

/**
 * Follows the receipts from the newest change back: each names the one before it.
 * @param {string} bucket
 * @param {string} key
 * @param {Listed[]} versions
 * @param {AbortSignal} signal
 */
async function history(bucket, key, versions, signal) {
  /** @type {Child[][]} */
  const rows = [];
  const region = h("div");
  // A delete marker has no receipt by key, but its version ID is the order key of the deletion.
  /** @type {string | null | undefined} */
  let order = versions.find(({ latest, marker, version }) => latest && marker && version !== "null")?.version;
  const more = async () => {
    for (let fetched = 0; fetched < HISTORY_PAGE && order !== null; fetched++) {
      const receipt = await unless(getText(target(`receipt/${encode(bucket)}`, { key, order }), signal), 404);
      const verdict = receipt ? await verify(receipt) : undefined;
      if (receipt && verdict) rows.push(historyRow(key, receipt, verdict));
      order = verdict?.verified ? verdict.predecessor : null;
    }
    const columns = /** @type {[string, string?][]} */ ([
      ["Change"],
      ["When"],
      ["By"],
      ["Size", "number"],
      ["Proof", "wide"],
      ["Actions", "tools"],
    ]);
    const none = empty(
      "proof",
      "No history",
      "The ledger has no current change to this key. An administrator can search older ones under Proofs.",
    );
    fill(
      region,
      rows.length ? table(columns, rows) : none,
      order && h("div", "toolbar pager", button("Show earlier changes", more)),
    );
  };
  await more();
  return region;
}

/**
 * @param {string} key
 * @param {string} receipt
 * @param {Verdict} verdict
 */
function historyRow(key, receipt, verdict) {
  const file = fileName(key, `${verdict.verified ? `.${verdict.index}` : ""}.receipt`);
  const save = button("Receipt", () => saveText(file, receipt), { icon: "download", about: file });
  if (!verdict.verified)
    return ["Unknown", "", "", "", h("div", "inline", badge("bad", "Not verified"), verdict.reason), save];
  const proof = h("span", "muted", `Entry ${count(verdict.index)}, ${counted(verdict.signers, "signature")}`);
  return [
    h("strong", "", words(verdict.kind), !verdict.applied && " (refused)"),
    moment(verdict.time_ms),
    name(verdict.principal || "the cluster"),
    verdict.length == null ? "" : bytes(verdict.length),
    h(
      "div",
      { class: "inline", title: verdict.sentence },
      badge("good", verdict.level === "witnessed" ? "Verified and witnessed" : "Verified"),
      proof,
    ),
    save,
  ];
}
