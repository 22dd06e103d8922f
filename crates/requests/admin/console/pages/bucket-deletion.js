// The dialogs that abort a bucket's uploads, empty it and delete it.

import { ApiError, get, request } from "../api.js";
import { checkbox, confirm } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { bytes, count, counted } from "../format.js";
import { estimate, progress } from "../progress.js";
import { go, href, reload } from "../router.js";
import { abortUploads, address, BYPASS_GOVERNANCE, call, list, removeAll } from "../s3.js";
import { toast } from "../ui.js";

/** @param {string} bucket */
export function abortAllUploads(bucket) {
  const closed = new AbortController();
  confirm(
    { title: "Abort all unfinished uploads?", action: "Abort uploads" },
    "Their parts are deleted, and uploads that are still running fail. “entangle bucket uploads” can abort only idle ones.",
    () => abortUploads(bucket, closed.signal).finally(reload),
  ).addEventListener("close", () => closed.abort());
}

/** @param {string} bucket */
export async function emptyBucket(bucket) {
  // Both only improve the dialog, and the key may lack the right to them.
  /** @type {[{ buckets: Usage[] }, Element | undefined]} */
  const [{ buckets }, lock] = await Promise.all([
    get("usage").catch(() => ({ buckets: [] })),
    call("GET", address(bucket, "", { "object-lock": "" })).catch(() => undefined),
  ]);
  const usage = buckets.find(({ name }) => name === bucket);
  const [status, closed] = [h("div", { role: "status", class: "stack" }), new AbortController()];
  let [bypasses, deleted] = [false, 0];
  const advance = (/** @type {Listed[]} */ more) => {
    // The total does not count delete markers either.
    deleted += more.filter(({ marker }) => !marker).length;
    const total = Math.max(deleted, usage?.objects ?? 0);
    const left = estimate(`empty ${bucket}`, deleted, total - deleted);
    if (!usage?.objects) fill(status, `${count(deleted)} deleted`);
    else fill(status, progress(deleted / total, `${count(deleted)} of ${count(total)} deleted`, left));
  };
  const empty = async () => {
    const options = { prefix: "", versions: true, flat: true };
    await abortUploads(bucket, closed.signal);
    await removeAll(bucket, { ...options, headers: bypasses ? BYPASS_GOVERNANCE : {}, stop: closed.signal }, advance);
    if (closed.signal.aborted) return toast("bad", `Stopped after deleting ${counted(deleted, "version")}.`);
    for (let page; !page || page.next;) {
      page = await list(bucket, { ...options, after: page?.next });
      if (page.objects.length)
        throw new Error("A client has written new objects. Stop it, and empty the bucket again.");
    }
    toast("good", `Deleted ${counted(deleted, "version")}. The bucket is empty.`);
  };
  const details = [
    h(
      "p",
      "muted",
      "Locked versions, snapshots and settings stay. Keep this dialog open: closing it stops the deletion.",
    ),
    lock && checkbox("Also delete versions with a governance retention", { onchange: () => (bypasses = !bypasses) }),
    status,
  ];
  const size = usage?.objects ? ` It has ${counted(usage.objects, "version")} (${bytes(usage.bytes)}).` : "";
  confirm(
    { title: "Empty this bucket?", action: "Empty bucket", typed: bucket, details },
    `All objects, versions and unfinished uploads of ${bucket} are deleted.${size} Only a snapshot or a backup can bring them back.`,
    () =>
      empty().finally(() => {
        fill(status, deleted > 0 && `${count(deleted)} deleted.`);
        reload();
      }),
  ).addEventListener("close", () => closed.abort());
}

/** @param {string} bucket */
export function deleteBucket(bucket) {
  confirm(
    { title: "Delete this bucket?", action: "Delete bucket", typed: bucket },
    "Its settings are deleted with it.",
    async () => {
      await request("DELETE", address(bucket)).catch((error) => {
        const isFull = error instanceof ApiError && error.code === "BucketNotEmpty";
        throw isFull ? new Error("The bucket still has objects or versions. Choose “Empty bucket” first.") : error;
      });
      go(href("buckets"));
    },
  );
}
