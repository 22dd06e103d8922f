// The retention and the legal hold of one version.

import { ApiError, textOf, unless } from "../api.js";
import { ask, checkbox, confirm, field, labelled, select } from "../dialogs.js";
import { h } from "../dom.js";
import { counted, moment } from "../format.js";
import { reload } from "../router.js";
import { address, BYPASS_GOVERNANCE, call, sendDocument, xml } from "../s3.js";
import { badge, button, card, editable, facts, toast } from "../ui.js";

/** @typedef {{ mode: string, untilMs: number }} Retention */

const DAY_MS = 86_400_000;

/**
 * Nothing in a bucket without object lock.
 * @param {string} bucket
 * @param {string} key
 * @param {string} version Always named, so that a change never locks a version that was written after the page was loaded.
 * @param {AbortSignal} signal
 */
export async function lockCard(bucket, key, version, signal) {
  const target = (/** @type {string} */ part) => address(bucket, key, { [part]: "", versionId: version });
  // `null` if the key may not read it. A HEAD would not tell that from a version without a lock.
  const read = (/** @type {string} */ target) =>
    unless(call("GET", target, { signal }), 404).catch((error) =>
      error instanceof ApiError && error.status === 403 ? null : Promise.reject(error),
    );
  if ((await read(address(bucket, "", { "object-lock": "" }))) === undefined) return null;
  // A key that may not read the bucket's setting learns from a 400 that there is no object lock.
  const documents = await unless(Promise.all([read(target("retention")), read(target("legal-hold"))]), 400);
  if (!documents) return null;
  const [retention, hold] = documents;
  const hidden = () => h("span", "muted", "Your key may not see this");
  return card(
    { title: "Object lock", note: "This version cannot be deleted while it has a retention or a legal hold" },
    facts([
      ["Retention", retention === null ? hidden() : retentionRow(target("retention"), retention)],
      [
        "Legal hold",
        hold === null ? hidden() : holdRow(target("legal-hold"), !!hold && textOf(hold, "Status") === "ON"),
      ],
    ]),
  );
}

/**
 * @param {string} target
 * @param {Element | undefined} stored
 */
function retentionRow(target, stored) {
  const [mode, untilMs] = stored ? [textOf(stored, "Mode"), Date.parse(textOf(stored, "RetainUntilDate"))] : ["", 0];
  const current = untilMs > Date.now() ? { mode, untilMs } : undefined;
  const text = `${current ? "Until" : "Ended on"} ${moment(untilMs || 0)} (${mode.toLowerCase()})`;
  const edit = button("Edit", () => editRetention(target, current), { style: "quiet", about: "retention" });
  return editable(mode ? text : h("span", "muted", "None"), edit);
}

/**
 * @param {string} target
 * @param {boolean} isOn
 */
function holdRow(target, isOn) {
  const change = () => save(target, xml("LegalHold", [xml("Status", isOn ? "OFF" : "ON")]));
  const release = () =>
    confirm(
      { title: "Release the legal hold?", action: "Release" },
      "Clients and lifecycle rules can then delete this version, unless it has a retention.",
      change,
    );
  return editable(
    isOn ? badge("warn", "On") : h("span", "muted", "Off"),
    button(isOn ? "Release" : "Place", isOn ? release : change, { style: "quiet", about: "legal hold" }),
  );
}

/**
 * @param {string} target
 * @param {Retention | undefined} current
 */
function editRetention(target, current) {
  /** @type {[string, string][]} */
  const modes = [["COMPLIANCE", "Compliance: nobody can shorten or remove it"]];
  if (current?.mode !== "COMPLIANCE") modes.unshift(["GOVERNANCE", "Governance: privileged keys can override it"]);
  if (current?.mode === "GOVERNANCE") modes.push(["", "None"]);
  const shown = localTime(current?.untilMs ?? Date.now() + DAY_MS);
  const until = field(
    "Retain until",
    { name: "until", type: "datetime-local", value: shown, max: "9999-01-01T00:00" },
    `In your time zone, ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`,
  );
  const menu = select({ name: "mode" }, modes, current?.mode);
  menu.addEventListener("change", () => (until.hidden = !menu.value));
  const fields = [
    labelled("Mode", menu),
    until,
    current?.mode === "GOVERNANCE" && checkbox("Override the present governance retention", { name: "bypass" }),
  ];
  ask({ title: "Retention", action: "Save" }, fields, async (value) => {
    const mode = value("mode");
    // The field has no seconds, so an untouched one would shorten the retention.
    const untilMs = current && value("until") === shown ? current.untilMs : Date.parse(value("until"));
    if (mode && !(untilMs > Date.now())) throw new Error("Choose a time in the future.");
    if (current && (mode !== current.mode || untilMs < current.untilMs)) {
      if (current.mode === "COMPLIANCE") throw new Error("A retention in compliance mode can only be extended.");
      if (!value("bypass")) throw new Error("To shorten the retention or change its mode, choose to override it.");
    }
    const terms = mode ? [xml("Mode", mode), xml("RetainUntilDate", new Date(untilMs).toISOString())] : [];
    const change = () => save(target, xml("Retention", terms), value("bypass") ? BYPASS_GOVERNANCE : {});
    if (mode !== "COMPLIANCE") return change();
    const days = counted(Math.ceil((untilMs - Date.now()) / DAY_MS), "day");
    confirm(
      { title: `Lock this version for ${days}?`, action: "Lock", typed: "compliance" },
      `Until ${moment(untilMs)}, nobody can delete this version or its bucket, not even an administrator. This cannot be undone.`,
      change,
    );
  });
}

/**
 * @param {string} target
 * @param {string} body
 * @param {Record<string, string>} [headers]
 */
async function save(target, body, headers) {
  await sendDocument("PUT", target, body, headers);
  toast("good", "Saved.");
  reload();
}

/** @param {number} unixMs */
const localTime = (unixMs) =>
  new Date(unixMs - new Date(unixMs).getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
