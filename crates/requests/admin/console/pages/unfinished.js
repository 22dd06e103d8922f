// The unfinished multipart uploads of a bucket, with what their parts take.

import { request, textOf, unless } from "../api.js";
import { confirm } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { ago, bytes, count, moment } from "../format.js";
import { href, reload } from "../router.js";
import { address, call, childrenOf, listUploads } from "../s3.js";
import { button, card, empty, loaded, name, table, toast } from "../ui.js";
import { abortAllUploads } from "./bucket-deletion.js";

/** Each row costs at least one request for its parts. */
const PAGE = 25;

/** @typedef {Awaited<ReturnType<typeof listUploads>>["uploads"][0]} Upload */

/**
 * @param {View} view
 * @param {string} bucket
 */
export function unfinishedTab({ query, signal }, bucket) {
  const prefix = query.get("prefix") ?? "";
  const region = h("div");
  const show = (/** @type {Record<string, string>[]} */ pages) => {
    const load = async () => {
      const { uploads, next } = await listUploads(bucket, { prefix, limit: PAGE, after: pages.at(-1), signal });
      if (!uploads.length && !next && pages.length === 1) {
        return empty(
          "upload",
          "No unfinished uploads",
          "A multipart upload is listed until it completes or is aborted.",
        );
      }
      const rows = await Promise.all(uploads.map((upload) => row(bucket, upload, signal)));
      return [
        table(
          [["Key", "wide"], ["Started"], ["Last part"], ["Parts", "number"], ["Size", "number"], ["Actions", "tools"]],
          rows,
        ),
        h(
          "div",
          "toolbar pager",
          h("span", "muted", `Page ${pages.length}`),
          pages.length > 1 && button("Previous", () => show(pages.slice(0, -1))),
          next && button("Next", () => show([...pages, next])),
          !prefix && button("Abort all", () => abortAllUploads(bucket), { style: "caution" }),
        ),
      ];
    };
    fill(region, loaded(signal, load));
  };
  show([{}]);
  const note = [
    prefix && ["Only those under ", name(prefix), ". "],
    "Their parts take space, and count towards the quota",
  ];
  const actions = [
    prefix && h("a", { class: "button", href: href(`buckets/${bucket}/uploads`) }, "Show all"),
    h("a", { class: "button", href: href(`buckets/${bucket}/settings/lifecycle`) }, "Abort them by a rule"),
  ];
  return card({ title: "Unfinished uploads", note, actions }, region);
}

/**
 * @param {string} bucket
 * @param {Upload} upload
 * @param {AbortSignal} signal
 */
async function row(bucket, upload, signal) {
  const { key, id, started_ms, owner } = upload;
  // The upload may have ended since the listing, and the key may lack the right to its parts.
  const parts = await unless(sumParts(bucket, upload, signal), 403, 404);
  const act = async () => {
    const aborted = await unless(request("DELETE", address(bucket, key, { uploadId: id })), 404);
    toast(aborted ? "good" : "bad", aborted ? "Aborted the upload." : "The upload had already ended.");
    reload();
  };
  const abort = () =>
    confirm(
      { title: "Abort this upload?", action: "Abort upload" },
      [
        h("strong", "", name(key)),
        h("br"),
        "Its parts are deleted. If a client is still sending it, that client fails.",
      ],
      act,
    );
  const when = (/** @type {number} */ ms) => h("span", { title: moment(ms) }, ago(ms));
  return [
    [h("strong", "", name(key)), owner && h("div", "muted small", "By ", name(owner))],
    when(started_ms),
    parts?.last_ms ? when(parts.last_ms) : "–",
    count(parts?.parts),
    bytes(parts?.size),
    button("Abort", abort, { style: "quiet caution", about: key }),
  ];
}

/**
 * An upload has at most 10,000 parts, so this sends at most ten requests.
 * @param {string} bucket
 * @param {Upload} upload
 * @param {AbortSignal} signal
 */
async function sumParts(bucket, { key, id }, signal) {
  const total = { parts: 0, size: 0, last_ms: 0 };
  for (let after = {}; ;) {
    const root = await call("GET", address(bucket, key, { uploadId: id, ...after }), { signal });
    for (const part of childrenOf(root, "Part")) {
      total.parts += 1;
      total.size += Number(textOf(part, "Size"));
      total.last_ms = Math.max(total.last_ms, Date.parse(textOf(part, "LastModified")));
    }
    if (textOf(root, "IsTruncated") !== "true") return total;
    after = { "part-number-marker": textOf(root, "NextPartNumberMarker") };
  }
}
