// The upload queue and its panel. Uploads continue while the user moves between pages.

import { ApiError, errorOf, request, sleep, textOf, tokenHeader, unreachable } from "./api.js";
import { confirm } from "./dialogs.js";
import { h, patch } from "./dom.js";
import { bytes, count, counted } from "./format.js";
import { address, baseName, call, xml } from "./s3.js";
import { button, explain, name } from "./ui.js";

/** Larger files are uploaded in parts of at least this size. */
const PART_BYTES = 16 * 1024 * 1024;
const PARTS_MAX = 10_000;
/** Files at once, and parts of each. Browsers open six connections to a host, and the pages need two. */
const PARALLEL = 2;
const ATTEMPTS = 4;
const ROWS_MAX = 50;
/** Keys that the question about overwriting names. */
const NAMED_MAX = 10;

/**
 * @typedef {object} Upload
 * @property {number} id
 * @property {string} bucket
 * @property {string} key
 * @property {File} file
 * @property {"waiting" | "running" | "done" | "failed" | "exists"} state
 * @property {boolean} [overwrites] The user has agreed to replace an object with this key.
 * @property {boolean} [wasAsked]
 * @property {number[]} sent Bytes, by part.
 * @property {AbortController} control
 * @property {string} [error]
 */

/** @type {Upload[]} */
let uploads = [];
let lastId = 0;
let isDrawPending = false;
/** The frame shows it in the sidebar, where it covers nothing of the page. */
export const uploadPanel = h("section", { class: "card uploads", "aria-label": "Uploads", hidden: true });
const isActive = (/** @type {Upload} */ { state }) => state === "waiting" || state === "running";

addEventListener("beforeunload", (event) => uploads.some(isActive) && event.preventDefault());

/**
 * Queues files. The event `uploaded` on the window follows when the queue is empty.
 * @param {string} bucket
 * @param {[key: string, file: File][]} files
 */
export function upload(bucket, files) {
  for (const [key, file] of files) {
    uploads.push({ id: ++lastId, bucket, key, file, state: "waiting", sent: [], control: new AbortController() });
  }
  advance();
}

/** Cancels all uploads and hides the panel. */
export function clearUploads() {
  uploads.forEach(({ control }) => control.abort());
  uploads = [];
  draw();
}

/**
 * The files of a drop, including those in folders, with their relative paths.
 * @param {FileSystemEntry[]} entries
 * @returns {Promise<[string, File][]>}
 */
export async function filesOf(entries) {
  /** @type {[string, File][]} */
  const files = [];
  for (let entry; (entry = entries.shift());) {
    if (entry.isFile) {
      const file = /** @type {FileSystemFileEntry} */ (entry);
      files.push([entry.fullPath.slice(1), await new Promise((resolve, reject) => file.file(resolve, reject))]);
      continue;
    }
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
    for (let batch; (batch = await new Promise((resolve, reject) => reader.readEntries(resolve, reject))).length;) {
      entries.push(...batch);
    }
  }
  return files;
}

function advance() {
  const free = PARALLEL - uploads.filter(({ state }) => state === "running").length;
  for (const next of uploads.filter(({ state }) => state === "waiting").slice(0, free)) void run(next);
  draw();
}

/** @param {Upload} item */
async function run(item) {
  item.state = "running";
  try {
    item.state = await send(item);
  } catch (error) {
    item.state = error instanceof ApiError && error.code === "PreconditionFailed" ? "exists" : "failed";
    item.error = explain(error);
  }
  advance();
  if (uploads.some(isActive)) return;
  dispatchEvent(new Event("uploaded"));
  const conflicts = uploads.filter(({ state, wasAsked }) => state === "exists" && !wasAsked);
  // The question must not interrupt another one. The panel offers it too.
  if (conflicts.length && !document.querySelector("dialog")) askToOverwrite(conflicts);
}

/**
 * The condition is what protects an existing object. The HEAD only saves the transfer, and may be refused.
 * @param {Upload} item
 * @returns {Promise<"done" | "exists">}
 */
async function send(item) {
  const target = address(item.bucket, item.key);
  if (!item.overwrites && (await request("HEAD", target).catch(() => false))) return "exists";
  /** @type {Record<string, string>} */
  const condition = item.overwrites ? {} : { "if-none-match": "*" };
  if (item.file.size > PART_BYTES) await sendInParts(item, condition);
  else await sendPart(item, target, item.file, 0, condition);
  return "done";
}

/** @param {Upload[]} items */
function askToOverwrite(items) {
  items.forEach((item) => (item.wasAsked = true));
  const details = h(
    "ul",
    "names",
    items.slice(0, NAMED_MAX).map(({ bucket, key }) => h("li", "", name(`${bucket}/${key}`))),
    items.length > NAMED_MAX && h("li", "muted", `and ${count(items.length - NAMED_MAX)} more`),
  );
  confirm(
    {
      title: `Overwrite ${counted(items.length, "existing object")}?`,
      action: "Overwrite",
      dismissal: "Skip",
      details,
    },
    "The present content is lost, unless the bucket keeps versions or has a snapshot.",
    async () => restart(items, { overwrites: true }),
  );
}

/**
 * @param {Upload[]} items
 * @param {Partial<Upload>} [changes]
 */
function restart(items, changes) {
  for (const item of items)
    Object.assign(item, { state: "waiting", sent: [], control: new AbortController() }, changes);
  advance();
}

/**
 * @param {Upload} item
 * @param {Record<string, string>} condition
 */
async function sendInParts(item, condition) {
  const { bucket, key, file } = item;
  const headers = { "content-type": file.type || "application/octet-stream" };
  const uploadId = textOf(await call("POST", address(bucket, key, { uploads: "" }), { headers }), "UploadId");
  const size = Math.max(PART_BYTES, Math.ceil(file.size / PARTS_MAX));
  /** @type {string[]} */
  const parts = [];
  let next = 0;
  const work = async () => {
    for (let index; (index = next++) * size < file.size;) {
      const target = address(bucket, key, { partNumber: index + 1, uploadId });
      const etag = await sendPart(item, target, file.slice(index * size, (index + 1) * size), index);
      parts[index] = xml("Part", [xml("PartNumber", String(index + 1)), xml("ETag", etag)]);
    }
  };
  try {
    await Promise.all(Array.from({ length: PARALLEL }, work));
    await call("POST", address(bucket, key, { uploadId }), {
      body: xml("CompleteMultipartUpload", parts),
      headers: condition,
    });
  } catch (error) {
    item.control.abort();
    // The first failure is the one to report.
    await request("DELETE", address(bucket, key, { uploadId })).catch(() => {});
    throw error;
  }
}

/**
 * Returns the ETag. Retries carry one request ID, so that a lost response does not create a second version.
 * @param {Upload} item
 * @param {string} target
 * @param {Blob} body
 * @param {number} index
 * @param {Record<string, string>} [condition]
 */
async function sendPart(item, target, body, index, condition) {
  const headers = { ...condition, ...tokenHeader(), "x-entangle-request-id": crypto.randomUUID() };
  const progress = (/** @type {number} */ sent) => {
    item.sent[index] = sent;
    draw();
  };
  for (let attempt = 1; ; attempt++) {
    try {
      return await put(target, body, headers, item.control.signal, progress);
    } catch (error) {
      if (attempt === ATTEMPTS || !(error instanceof ApiError && [0, 500, 503].includes(error.status))) throw error;
      await sleep(500 * 2 ** attempt);
    }
  }
}

/**
 * `fetch` cannot report the progress of an upload.
 * @param {string} target
 * @param {Blob} body
 * @param {Record<string, string>} headers
 * @param {AbortSignal} signal
 * @param {(sent: number) => void} progress
 * @returns {Promise<string>}
 */
function put(target, body, headers, signal, progress) {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const xhr = new XMLHttpRequest();
    xhr.open("PUT", `/console/api?${target}`);
    Object.entries(headers).forEach(([name, value]) => xhr.setRequestHeader(name, value));
    xhr.upload.onprogress = (event) => progress(event.loaded);
    xhr.onerror = () => reject(unreachable());
    xhr.onabort = () => reject(signal.reason);
    xhr.onload = () => {
      const status = Number(xhr.getResponseHeader("x-console-status") ?? xhr.status);
      if (status >= 400) reject(errorOf(status, xhr.responseText));
      else resolve(xhr.getResponseHeader("etag") ?? "");
    };
    signal.addEventListener("abort", () => xhr.abort());
    xhr.send(body);
  });
}

function draw() {
  if (isDrawPending) return;
  isDrawPending = true;
  setTimeout(() => {
    isDrawPending = false;
    const [active, failed] = [uploads.filter(isActive), uploads.filter(({ state }) => state === "failed")];
    const done = uploads.filter(({ state }) => state === "done");
    const skipped = () => uploads.filter(({ state }) => state === "exists");
    const outcome = failed.length
      ? `${counted(failed.length, "upload")} failed`
      : `Uploaded ${counted(done.length, "file")}${skipped().length ? `, skipped ${count(skipped().length)}` : ""}`;
    const title = h(
      "h2",
      { "aria-live": "polite" },
      active.length ? `Uploading ${counted(active.length, "file")}` : outcome,
    );
    uploadPanel.hidden = !uploads.length;
    patch(
      uploadPanel,
      h("div", "card-head", title, button(active.length ? "Cancel all" : "Close", clearUploads, { style: "quiet" })),
      h(
        "ul",
        { tabindex: 0, "aria-label": "Files" },
        [...failed, ...active, ...skipped(), ...done].slice(0, ROWS_MAX).map(row),
      ),
      skipped().length > 1 && button("Overwrite all", () => askToOverwrite(skipped()), { style: "quiet" }),
    );
  }, 100);
}

/** @param {Upload} item */
function row(item) {
  const { id, key, file, state } = item;
  const sent = state === "done" ? file.size : item.sent.reduce((sum, part) => sum + part, 0);
  const cancel = () => {
    item.control.abort();
    uploads = uploads.filter((other) => other !== item);
    advance();
  };
  const line = h(
    "div",
    "upload",
    h(
      "div",
      { title: key },
      name(baseName(key)),
      h("div", "muted small", state === "running" ? `${bytes(sent)} of ${bytes(file.size)}` : bytes(file.size)),
    ),
    state === "exists" &&
      button("Overwrite", () => askToOverwrite([item]), { icon: "upload", style: "quiet", about: key }),
    state === "failed" && button("Retry", () => restart([item]), { icon: "refresh", style: "quiet", about: key }),
    isActive(item) && button("Cancel", cancel, { icon: "close", style: "quiet", about: key }),
  );
  if (state === "exists") return h("li", { "data-id": id }, line, h("p", "small muted", "This key already exists."));
  const value = state === "done" ? 1 : sent / (file.size || 1);
  const bar = h("progress", { value, class: state, "aria-label": key });
  return h("li", { "data-id": id }, line, state === "failed" ? h("p", "small bad-text", item.error) : bar);
}
