// Browses a bucket as it was at a snapshot or a time, and restores objects from there.

import { native } from "../api.js";
import { confirm } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { bytes, count, counted, date, moment } from "../format.js";
import { icon } from "../icons.js";
import { href, reload } from "../router.js";
import { download, list } from "../s3.js";
import { button, card, empty, loaded, name, table, toast } from "../ui.js";

/**
 * @param {View} view
 * @param {string} bucket
 * @param {HistoryPoint} at
 * @param {Child} actions
 */
export function snapshotBrowser({ session, query, signal }, bucket, at, actions) {
  const prefix = query.get("prefix") ?? "";
  const isNamed = "snapshot" in at;
  const title = isNamed ? at.snapshot : moment(at.time_ms);
  const alias = `${bucket}--${isNamed ? at.snapshot : compactTime(at.time_ms)}-s3alias`;
  const place = { name: query.get("name"), time: query.get("time") };
  const folderHref = (/** @type {string} */ prefix) => href(`buckets/${bucket}/snapshots`, { ...place, prefix });
  const restoreButton = (/** @type {string} */ about, /** @type {"key" | "prefix"} */ kind) =>
    session.admin && button("Restore", () => restore(bucket, at, kind, about), { style: "quiet", about });
  const folderRow = (/** @type {string} */ key) => [
    h("a", { class: "entry folder", href: folderHref(key) }, icon("folder"), name(key.slice(prefix.length))),
    "",
    "",
    restoreButton(key, "prefix"),
  ];
  const objectRow = (/** @type {Listed} */ { key, size, modified_ms }) => [
    h("span", "entry", icon("file"), name(key.slice(prefix.length) || key)),
    bytes(size),
    date(modified_ms),
    [
      button("Download", () => download(alias, { key }), { icon: "download", style: "quiet", about: key }),
      restoreButton(key, "key"),
    ],
  ];
  const listing = h("div");
  /** @param {(Record<string, string> | undefined)[]} pages Where each page up to the current one begins. */
  const turn = (pages) => {
    const load = async () => {
      const { folders, objects, next } = await list(alias, { prefix, after: pages.at(-1), signal });
      const rows = [...folders.map(folderRow), ...objects.map(objectRow)];
      if (!rows.length && !next && pages.length === 1) return empty("file", "No objects", "Nothing was here then.");
      return [
        table([["Name", "wide"], ["Size", "number"], ["Modified"], ["Actions", "tools"]], rows),
        (next || pages.length > 1) &&
          h(
            "div",
            "toolbar pager",
            h("span", "muted", `Page ${pages.length}`),
            pages.length > 1 && button("Previous", () => turn(pages.slice(0, -1))),
            next && button("Next", () => turn([...pages, next])),
          ),
      ];
    };
    fill(listing, loaded(signal, load));
  };
  turn([undefined]);
  const parts = prefix.split("/").slice(0, -1);
  const crumb = (/** @type {string} */ text, /** @type {number} */ depth) => {
    const folder = parts.slice(0, depth).map((part) => `${part}/`);
    return h("a", { href: folderHref(folder.join("")) }, text.trim() ? name(text) : "(blank)");
  };
  return card(
    { title: isNamed ? "Snapshot" : "Past time", note: ["Read-only. S3 clients read it as ", name(alias)], actions },
    h("div", "toolbar", h("nav", { class: "breadcrumbs", "aria-label": "Folders" }, [title, ...parts].map(crumb))),
    listing,
  );
}

/**
 * A time as an alias spells it: `20270131t090000250z`.
 * @param {number} unixMs
 */
const compactTime = (unixMs) => (new Date(unixMs).toJSON() ?? "").replace(/[-:.]/g, "").toLowerCase();

/**
 * @param {string} bucket
 * @param {HistoryPoint} at
 * @param {"key" | "prefix"} kind
 * @param {string} key
 */
function restore(bucket, at, kind, key) {
  const progress = h("span", { role: "status" });
  const effect =
    kind === "key" ? "The current object is replaced. " : "Changed objects are replaced; newer ones stay. ";
  const consequence = [h("strong", "", name(key)), h("br"), effect, progress];
  confirm(
    { title: `Restore this ${kind === "key" ? "object" : "folder"}?`, action: "Restore" },
    consequence,
    async () => {
      let [written, after] = [0, /** @type {string | null} */ (null)];
      // Closing the dialog stops a long restore.
      do {
        /** @type {{ written: number, next: string | null }} */
        const page = await native("POST", `snapshots/${bucket}/restore`, { at, scope: { [kind]: key }, after });
        fill(progress, `${count((written += page.written))} restored so far.`);
        after = page.next;
      } while (after !== null && progress.isConnected);
      toast("good", `Restored ${counted(written, "object")}.`);
      reload();
    },
  );
}
