// The upload queue and its panel. Uploads continue while the user moves between pages.

import { ApiError, errorOf, request, sleep, textOf, tokenHeader, unreachable } from "./api.js";
import { h, patch } from "./dom.js";
import { bytes, counted } from "./format.js";
import { address, baseName, call, xml } from "./s3.js";
import { button, explain, name } from "./ui.js";

/** Larger files are uploaded in parts of at least this size. */
const PART_BYTES = 16 * 1024 * 1024;
const PARTS_MAX = 10_000;
/** Files at once, and parts of each. Browsers open six connections to a host, and the pages need two. */
const PARALLEL = 2;
const ATTEMPTS = 4;
const ROWS_MAX = 50;

/**
 * @typedef {object} Upload
 * @property {number} id
 * @property {string} bucket
 * @property {string} key
 * @property {File} file
 * @property {"waiting" | "running" | "done" | "failed"} state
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
    if (item.file.size > PART_BYTES) await sendInParts(item);
    else await sendPart(item, address(item.bucket, item.key), item.file, 0);
    item.state = "done";
  } catch (error) {
    item.state = "failed";
    item.error = explain(error);
  }
  advance();
  if (!uploads.some(isActive)) dispatchEvent(new Event("uploaded"));
}

/** @param {Upload} item */
async function sendInParts(item) {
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
    await call("POST", address(bucket, key, { uploadId }), { body: xml("CompleteMultipartUpload", parts) });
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
 */
async function sendPart(item, target, body, index) {
  const headers = { ...tokenHeader(), "x-entangle-request-id": crypto.randomUUID() };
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
    const outcome = failed.length
      ? `${counted(failed.length, "upload")} failed`
      : `Uploaded ${counted(done.length, "file")}`;
    const title = h(
      "h2",
      { "aria-live": "polite" },
      active.length ? `Uploading ${counted(active.length, "file")}` : outcome,
    );
    uploadPanel.hidden = !uploads.length;
    patch(
      uploadPanel,
      h("div", "card-head", title, button(active.length ? "Cancel all" : "Close", clearUploads, { style: "quiet" })),
      h("ul", { tabindex: 0, "aria-label": "Files" }, [...failed, ...active, ...done].slice(0, ROWS_MAX).map(row)),
    );
  }, 100);
}

/** @param {Upload} item */
function row(item) {
  const { id, key, file, state } = item;
  const sent = state === "done" ? file.size : item.sent.reduce((sum, part) => sum + part, 0);
  const retry = () => {
    Object.assign(item, { state: "waiting", sent: [], control: new AbortController() });
    advance();
  };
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
    state === "failed" && button("Retry", retry, { icon: "refresh", style: "quiet", about: key }),
    isActive(item) && button("Cancel", cancel, { icon: "close", style: "quiet", about: key }),
  );
  const value = state === "done" ? 1 : sent / (file.size || 1);
  const bar = h("progress", { value, class: state, "aria-label": key });
  return h("li", { "data-id": id }, line, state === "failed" ? h("p", "small bad-text", item.error) : bar);
}
