// The frame of one bucket: its usage and its tabs.

import { get } from "../api.js";
import { fill, h } from "../dom.js";
import { publicNotice } from "../exposure.js";
import { bytes, counted } from "../format.js";
import { icon } from "../icons.js";
import { href } from "../router.js";
import { folderOf } from "../s3.js";
import { heading, tabs } from "../ui.js";
import { changesTab } from "./changes.js";
import { liveMoves } from "./moves.js";
import { objectPage } from "./object.js";
import { objectsTab } from "./objects.js";
import { settingsTab } from "./settings.js";
import { snapshotsTab } from "./snapshots.js";
import { unfinishedTab } from "./unfinished.js";

/**
 * @param {View} view
 * @param {string} bucket
 */
export function bucketPage(view, bucket) {
  const { path, query, signal } = view;
  const tab = path[1] ?? "";
  if (tab === "object") return objectPage(view, bucket);
  const summary = h("span", "", "\u00a0");
  const exposure = h("div", "stack");
  /** @returns {Promise<Usage | undefined>} */
  const readUsage = async () => {
    /** @type {{ buckets: Usage[] }} */
    const { buckets } = await get("usage", signal).catch(() => ({ buckets: [] }));
    const usage = buckets.find(({ name }) => name === bucket);
    const retained = usage?.retained_bytes ? ` · ${bytes(usage.retained_bytes)} retained` : "";
    const size = usage?.objects != null && `${counted(usage.objects, "object")} · ${bytes(usage.bytes)}${retained}`;
    const parts = [size, usage?.location && `in ${locationOf(usage)}`].filter(Boolean);
    if (parts.length) fill(summary, parts.join(" · "));
    const settings = h("a", { href: href(`buckets/${bucket}/settings`) }, "Review its access");
    fill(exposure, publicNotice(usage, tab !== "settings" && settings));
    return usage;
  };
  const usage = readUsage();
  addEventListener("uploaded", () => setTimeout(readUsage, 500), { signal });
  const link = (/** @type {string} */ text, /** @type {string} */ name) =>
    /** @type {[string, string, boolean]} */ ([
      text,
      href(`buckets/${bucket}${name && `/${name}`}`, { prefix: query.get("prefix") }),
      tab === name,
    ]);
  const content = () => {
    if (tab === "changes") return changesTab(view, bucket);
    if (tab === "uploads") return unfinishedTab(view, bucket);
    if (tab === "snapshots") return snapshotsTab(view, bucket);
    return tab === "settings"
      ? settingsTab(view, bucket, usage)
      : objectsTab(view, bucket, grantsIn(view.session, bucket));
  };
  const connect = href("connect", { bucket, prefix: folderOf(query.get("prefix") ?? "") });
  return [
    heading(
      [h("a", { href: href("buckets"), class: "parent" }, "Buckets"), bucket],
      summary,
      h("a", { class: "button", href: connect }, icon("share"), "Connect"),
    ),
    exposure,
    view.session.monitor && liveMoves(view.session, signal, bucket),
    tabs("Bucket", [
      link("Objects", ""),
      link("Uploads", "uploads"),
      link("Changes", "changes"),
      link("Snapshots", "snapshots"),
      link("Settings", "settings"),
    ]),
    content(),
  ];
}

/**
 * Where a bucket is.
 * @param {Usage} usage
 */
export function locationOf({ location, shards = [] }) {
  return shards.length > 1 ? `${location} (${shards.length} shards)` : (location ?? "root group");
}

/**
 * The prefixes that the key's grants name in a bucket.
 * @param {Session} session
 * @param {string} bucket
 */
export function grantsIn(session, bucket) {
  return session.rights.allow.flatMap((grant) => {
    const [, name, prefix = ""] = /^\w+:s3:\/\/([^/]+)\/?(.*)$/s.exec(grant) ?? [];
    return name === bucket ? prefix : [];
  });
}
