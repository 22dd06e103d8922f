// The dialog that rolls a bucket back, and the report of what the rollback did to its settings.

import { native } from "../api.js";
import { checkbox, confirm, show } from "../dialogs.js";
import { h } from "../dom.js";
import { reload } from "../router.js";
import { name, notice, toast } from "../ui.js";
import { rollbackPreview } from "./rollback-preview.js";

/**
 * @param {string} bucket
 * @param {HistoryPoint} at
 * @param {string} about The point, as people read it.
 */
export function confirmRollback(bucket, at, about) {
  const closed = new AbortController();
  const preview = rollbackPreview(bucket, at, closed.signal);
  let settings = false;
  const onchange = () => (settings = !settings);
  const details = [
    preview.element,
    "snapshot" in at && checkbox("Also restore the policy, other settings and all ACLs", { onchange }),
  ];
  const dialog = confirm(
    { title: `Roll back to ${about}?`, action: "Roll back", typed: bucket, wide: true, details, ready: preview.ready },
    [
      `Every object of ${bucket} becomes what it was then. `,
      h("strong", "", "Newer objects are deleted."),
      " Objects that were deleted since then return with their ACLs. A snapshot of the present is taken first, so this can be undone.",
    ],
    async () => report(await native("POST", `snapshots/${bucket}`, { rollback: { at, settings } }), settings),
  );
  dialog.addEventListener("close", () => closed.abort());
}

/**
 * @param {HistoryChanged} changed
 * @param {boolean} withSettings
 */
function report({ snapshot, disabled_rules, restored_settings, newer_settings }, withSettings) {
  const restored = restored_settings.length ? ` Restored: ${restored_settings.join(", ")}.` : "";
  const text = `Rolled back.${restored} To undo this, roll back to ${snapshot}${withSettings ? " with settings" : ""}.`;
  reload();
  if (!disabled_rules.length && !newer_settings.length) return toast("good", text);
  show(
    "Review the bucket's settings",
    h("p", "", text),
    disabled_rules.length > 0 && notice("warn", "Newer lifecycle rules were disabled", name(disabled_rules.join(", "))),
    newer_settings.length > 0 && notice("warn", "Changed since, and not rolled back", newer_settings.join(", ")),
  );
}
