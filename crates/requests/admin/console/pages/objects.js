// The object browser: one page of a listing, search by prefix, uploads and deletions.

import { ApiError, request } from "../api.js";
import { ask, checkbox, confirm, field } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { bytes, count, counted, date } from "../format.js";
import { icon } from "../icons.js";
import { go, href, keepPlace, objectHref, reload, remember } from "../router.js";
import { address, BATCH, download, folderOf, list, PAGE, remove, removeAll } from "../s3.js";
import { sorted, sortMenu } from "../sorting.js";
import { badge, button, empty, failure, name, table, toast } from "../ui.js";
import { filesOf, upload } from "../uploads.js";
import { breadcrumbs, share } from "./object.js";

/** @typedef {{ key: string, version?: string, isFolder?: boolean }} Selected */

/** @type {import("../sorting.js").Orders<Listed>} */
const ORDERS = {
  "": { label: "By name" },
  largest: { label: "Largest first", rank: ({ size }) => size },
  smallest: { label: "Smallest first", rank: ({ size }) => -size },
  newest: { label: "Newest first", rank: ({ modified_ms }) => modified_ms },
  oldest: { label: "Oldest first", rank: ({ modified_ms }) => -modified_ms },
};

/**
 * @param {View} view
 * @param {string} bucket
 * @param {string[]} granted Prefixes to suggest if the listing is refused.
 */
export function objectsTab({ session, query, signal }, bucket, granted) {
  let prefix = query.get("prefix") ?? "";
  let versions = query.has("versions");
  let order = Object.keys(ORDERS).find((known) => known === query.get("sort")) ?? "";
  const folder = folderOf(prefix);
  /** Where each page up to the current one begins. @type {(Record<string, string> | undefined)[]} */
  let pages = history.state?.pages ?? [undefined];
  /** @type {Set<Selected>} */
  const selected = new Set();
  const listing = h("div", "", h("div", "loading muted", "Loading…"));
  const selection = h("div", "actions");
  let reading = new AbortController();

  const drawSelection = () => {
    const act = () => confirmDeletion(bucket, [...selected], versions);
    fill(
      selection,
      selected.size > 0 && button(`Delete ${count(selected.size)}`, act, { icon: "trash", style: "caution" }),
    );
  };
  const selector = (/** @type {Selected} */ item) => {
    const onchange = () => {
      if (box.checked) selected.add(item);
      else selected.delete(item);
      drawSelection();
    };
    const box = h("input", { type: "checkbox", "aria-label": `Select ${item.key}`, onchange });
    return box;
  };
  const folderRow = (/** @type {string} */ key) => {
    const link = h(
      "a",
      {
        class: "entry folder",
        href: href(`buckets/${bucket}`, { prefix: key, versions: versions ? "1" : "", sort: order }),
      },
      icon("folder"),
      name(key.slice(folderOf(prefix).length)),
    );
    return [selector({ key, isFolder: true }), link, "", "", ""];
  };
  const objectRow = (/** @type {Listed} */ object) => {
    const { key, marker, version } = object;
    const link = h(
      "a",
      { class: "entry", href: objectHref(bucket, key, marker ? undefined : version) },
      icon("file"),
      name(key.slice(folderOf(prefix).length) || key),
    );
    const state =
      versions &&
      (marker
        ? badge("warn", "Delete marker")
        : badge(object.latest ? "info" : "plain", object.latest ? "Latest" : "Older"));
    const tools = !marker && [
      button("Download", () => download(bucket, object), { icon: "download", style: "quiet", about: key }),
      button("Share", () => share(session, bucket, object), { icon: "share", style: "quiet", about: key }),
    ];
    return [
      selector(object),
      h("div", "inline", link, state),
      marker ? "" : bytes(object.size),
      date(object.modified_ms),
      tools,
    ];
  };
  const turn = async (/** @type {typeof pages} */ next) => {
    pages = next;
    remember({ pages, scrollY: 0, link: null });
    await load();
    scrollTo(0, 0);
    listing.querySelector("a")?.focus();
  };
  const draw = (/** @type {Awaited<ReturnType<typeof list>>} */ { folders, objects, next }) => {
    // An empty object with the folder's own name is what "New folder" creates.
    const shown = objects.filter(({ key, size }) => versions || size > 0 || key !== folderOf(prefix));
    const rows = [...folders.map(folderRow), ...sorted(shown, ORDERS, order).map(objectRow)];
    if (!rows.length && !next && pages.length === 1) {
      if (prefix !== folderOf(prefix))
        return empty("file", "No key begins with this prefix", "The search is case-sensitive. Try a shorter prefix.");
      return empty(
        "upload",
        prefix ? "This folder is empty" : "This bucket is empty",
        "Drop files or folders here, or choose Upload.",
      );
    }
    const rowsTable = table(
      [["Select", "check"], ["Name", "wide"], ["Size", "number"], ["Modified"], ["Actions", "tools"]],
      rows,
    );
    const selectAll = () =>
      [...(rowsTable.tBodies[0]?.querySelectorAll("input") ?? [])].forEach(
        (box) => box.checked !== all.checked && box.click(),
      );
    const all = h("input", { type: "checkbox", "aria-label": "Select all on this page", onchange: selectAll });
    rowsTable.querySelector("th")?.append(all);
    const pager = (/** @type {string} */ about) =>
      (next || pages.length > 1) &&
      h(
        "div",
        "toolbar pager",
        h("span", "muted", `Page ${pages.length}`),
        pages.length > 2 && button("First", () => turn([undefined]), { about }),
        pages.length > 1 && button("Previous", () => turn(pages.slice(0, -1)), { about }),
        next && button("Next", () => turn([...pages, next]), { about }),
      );
    const amount = counted(shown.length, versions ? "version" : "object");
    const covered =
      next || pages.length > 1
        ? `Sorted: only the ${amount} on this page. S3 lists by name, so other pages may have larger, smaller, newer or older ones.`
        : `Sorted: the whole listing (${amount}).`;
    const coverage =
      order &&
      h(
        "p",
        { class: "coverage muted small", role: "status" },
        covered,
        folders.length > 0 && " The contents of its folders are not included.",
      );
    return [coverage, pager("page"), rowsTable, rows.length > 0 && pager("")];
  };
  const refused = (/** @type {unknown} */ error) => {
    if (!(error instanceof ApiError && error.status === 403 && granted.length)) return failure(error, load);
    const links = granted.map((prefix) =>
      h("a", { class: "button", href: href(`buckets/${bucket}`, { prefix }) }, name(prefix || bucket)),
    );
    return empty(
      "lock",
      "Your key may not list this folder",
      "It has grants for these prefixes:",
      h("div", "actions", links),
    );
  };
  const load = async () => {
    reading.abort();
    const { signal: own } = (reading = new AbortController());
    const content = await list(bucket, {
      prefix,
      versions,
      limit: order ? BATCH : PAGE,
      after: pages.at(-1),
      signal: AbortSignal.any([signal, own]),
    }).then(draw, refused);
    if (own.aborted) return;
    selected.clear();
    drawSelection();
    fill(listing, content);
  };
  const restart = () => {
    if (signal.aborted) return;
    pages = [undefined];
    history.replaceState(null, "", href(`buckets/${bucket}`, { prefix, versions: versions ? "1" : "", sort: order }));
    void load();
  };

  let typing = 0;
  const oninput = () => {
    prefix = folder + search.value;
    clearTimeout(typing);
    typing = setTimeout(restart, 200);
  };
  const search = h("input", {
    type: "search",
    value: prefix.slice(folder.length),
    placeholder: "Search by prefix",
    "aria-label": "Search by prefix",
    oninput,
  });
  const toggleVersions = () => {
    versions = !versions;
    // The old rows would be deleted under the new mode.
    selected.clear();
    drawSelection();
    fill(listing, h("div", "loading muted", "Loading…"));
    restart();
  };
  const sort = (/** @type {string} */ chosen) => {
    order = chosen;
    restart();
  };
  const send = (/** @type {[string, File][]} */ files) =>
    upload(
      bucket,
      files.map(([path, file]) => [folderOf(prefix) + path, file]),
    );
  const browser = h(
    "div",
    "card browser",
    h(
      "div",
      "toolbar",
      breadcrumbs(bucket, folder),
      h(
        "div",
        "actions",
        selection,
        button("New folder", () => createFolder(bucket, folder), { icon: "plus" }),
        pickers(send),
      ),
    ),
    h(
      "div",
      "toolbar",
      search,
      sortMenu(ORDERS, order, sort),
      checkbox("Show versions", { checked: versions, onchange: toggleVersions }),
      button("Refresh", load, { icon: "refresh", style: "quiet" }),
    ),
    listing,
  );
  acceptDrops(browser, send);
  addEventListener("uploaded", load, { signal });
  void load().then(() => keepPlace(listing, signal));
  return browser;
}

/** @param {(files: [string, File][]) => void} send */
function pickers(send) {
  const picker = (/** @type {boolean} */ webkitdirectory) => {
    const onchange = () => {
      send([...(input.files ?? [])].map((file) => [file.webkitRelativePath || file.name, file]));
      input.value = "";
    };
    const input = h("input", { type: "file", multiple: true, webkitdirectory, hidden: true, onchange });
    return input;
  };
  const [files, folders] = [picker(false), picker(true)];
  return [
    button("Upload folder", () => folders.click(), { icon: "folder", style: "desktop" }),
    button("Upload", () => files.click(), { icon: "upload", style: "primary" }),
    files,
    folders,
  ];
}

/**
 * @param {HTMLElement} area
 * @param {(files: [string, File][]) => void} send
 */
function acceptDrops(area, send) {
  area.addEventListener("dragover", (event) => {
    event.preventDefault();
    area.classList.add("dropping");
  });
  area.addEventListener("dragleave", () => area.classList.remove("dropping"));
  area.addEventListener("drop", (event) => {
    event.preventDefault();
    area.classList.remove("dropping");
    const entries = [...(event.dataTransfer?.items ?? [])].flatMap((item) => item.webkitGetAsEntry() ?? []);
    filesOf(entries).then(send, () =>
      toast("bad", "The dropped files could not be read. Choose them with Upload instead."),
    );
  });
}

/**
 * @param {string} bucket
 * @param {string} parent
 */
function createFolder(bucket, parent) {
  ask(
    { title: "New folder", action: "Create" },
    field("Name", { name: "name", required: true, pattern: ".*[^\\s\\/].*" }),
    async (value) => {
      const prefix = parent + value("name").replace(/\/*$/, "/");
      await request("PUT", address(bucket, prefix));
      go(href(`buckets/${bucket}`, { prefix }));
    },
  );
}

/**
 * @param {string} bucket
 * @param {Selected[]} items
 * @param {boolean} hasVersions Whether versions are shown. A folder then stands for all versions in it.
 */
function confirmDeletion(bucket, items, hasVersions) {
  const [folders, objects] = [items.filter(({ isFolder }) => isFolder), items.filter(({ isFolder }) => !isFolder)];
  const what = [
    objects.length && counted(objects.length, hasVersions ? "version" : "object"),
    folders.length && counted(folders.length, "folder"),
  ];
  const progress = h("span", { role: "status" });
  const consequence = [
    items.length === 1 && [h("strong", "", name(items[0]?.key ?? "")), h("br")],
    folders.length > 0 && `Every ${hasVersions ? "version of every " : ""}object in the selected folders is deleted. `,
    hasVersions
      ? "Deleted versions cannot be restored. "
      : "This cannot be undone, unless the bucket keeps versions or has a snapshot. ",
    progress,
  ];
  const title = `Delete ${what.filter(Boolean).join(" and ")}?`;
  const closed = new AbortController();
  const act = async () => {
    let deleted = objects.length;
    const advance = (/** @type {Listed[]} */ more) =>
      fill(progress, `${count((deleted += more.length))} deleted so far.`);
    await remove(bucket, objects);
    for (const { key: prefix } of folders)
      await removeAll(bucket, { prefix, versions: hasVersions, stop: closed.signal }, advance);
    const amount = counted(deleted, hasVersions ? "version" : "object");
    if (closed.signal.aborted) toast("bad", `Stopped after deleting ${amount}.`);
    else toast("good", `Deleted ${amount}.`);
  };
  const options = { title, action: "Delete", typed: folders.length ? "delete" : undefined };
  confirm(options, consequence, () => act().finally(reload)).addEventListener("close", () => closed.abort());
}
