// The form for one lifecycle rule.

import { checkbox, field, fieldset, labelled, select } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { lifecycleRuleXml, parseLifecycleRule } from "../lifecycle-xml.js";
import { button, notice } from "../ui.js";

/** @typedef {import("../lifecycle-xml.js").LifecycleRule} LifecycleRule */

const DAYS_MAX = 2 ** 31 - 1;
const NONCURRENT_KEPT_MAX = 100;
const SIZE_UNITS = ["bytes", "KiB", "MiB", "GiB", "TiB"];

/** @type {LifecycleRule} */
const NEW_RULE = { id: "", enabled: true, prefix: "", tags: [] };

/**
 * @param {Element | undefined} element
 * @returns {import("./rules.js").RuleForm}
 */
export function lifecycleForm(element) {
  const parsed = element && parseLifecycleRule(element);
  const [rule, kept] = [parsed?.rule ?? NEW_RULE, parsed?.unsupported.kept ?? []];
  const warning = h("div", { class: "stack", role: "status" });
  const warn = (/** @type {LifecycleRule} */ current) => {
    const text = warningFor(current);
    if (text !== warning.textContent) fill(warning, text && notice("warn", "", text));
  };
  /** @type {() => void} */
  const oninput = () => warn(ruleOf(new FormData(fields.closest("form") ?? undefined)));
  const fields = h(
    "div",
    { class: "stack", oninput },
    field("Name", { name: "id", required: true, maxlength: 255, value: rule.id }),
    checkbox("Enabled", { name: "enabled", checked: rule.enabled }),
    fieldset(
      "Applies to objects that meet all of these conditions",
      field("Prefix", { name: "prefix", value: rule.prefix }, "Such as logs/. Leave it empty for all keys."),
      h(
        "div",
        "field-pair",
        sizeField("Larger than", "larger", rule.largerThan),
        sizeField("Smaller than", "smaller", rule.smallerThan),
      ),
      tagFields(rule.tags, oninput),
    ),
    fieldset("Actions", currentVersionFields(rule), noncurrentVersionFields(rule), uploadFields(rule)),
    warning,
  );
  warn(rule);
  return { fields, toXml: (data) => lifecycleRuleXml(checked(ruleOf(data), kept.length > 0), kept) };
}

/**
 * Texts are not trimmed, because a space is a valid part of a prefix or a tag. Disabled fields are not in the data.
 * @param {FormData} data
 * @returns {LifecycleRule}
 */
function ruleOf(data) {
  const text = (/** @type {string} */ name) => String(data.get(name) ?? "");
  const number = (/** @type {string} */ name, unit = 1) =>
    text(name) ? Math.round(Number(text(name)) * unit) : undefined;
  const size = (/** @type {string} */ name) => number(name, Number(text(`${name}-unit`)));
  const tagValues = data.getAll("tag-value");
  return {
    id: text("id"),
    enabled: data.has("enabled"),
    prefix: text("prefix"),
    tags: data.getAll("tag-key").map((key, index) => [String(key), String(tagValues[index])]),
    largerThan: size("larger"),
    smallerThan: size("smaller"),
    expireDays: number("expire-days"),
    expireDate: text("expire-date") || undefined,
    expireMarkers: text("current") === "markers",
    noncurrentDays: number("noncurrent-days"),
    noncurrentKept: number("noncurrent-kept"),
    abortDays: number("abort-days"),
  };
}

/**
 * The node checks the same, but its messages name XML elements and not the fields of this form.
 * @param {LifecycleRule} rule
 * @param {boolean} hasOtherElements They may be actions.
 */
function checked(rule, hasOtherElements) {
  const actions = [rule.expireDays, rule.expireDate, rule.expireMarkers, rule.noncurrentDays, rule.abortDays];
  if (!actions.some(Boolean) && !hasOtherElements) throw new Error("Choose at least one action.");
  if ((rule.largerThan ?? 0) >= (rule.smallerThan ?? Infinity)) {
    throw new Error("“Smaller than” must be above 0 and above “Larger than”.");
  }
  if (hasTagsOrSizes(rule) && (rule.abortDays || rule.expireMarkers)) {
    const subject = rule.abortDays ? "Incomplete uploads" : "Delete markers";
    throw new Error(`${subject} cannot be selected by tags or size. Use a separate rule for them.`);
  }
  return rule;
}

/** @param {LifecycleRule} rule */
const hasTagsOrSizes = ({ tags, largerThan, smallerThan }) =>
  tags.length > 0 || largerThan !== undefined || smallerThan !== undefined;

/** @param {LifecycleRule} rule */
function warningFor(rule) {
  if (!rule.enabled || !(rule.expireDays || rule.expireDate)) return "";
  const isWholeBucket = !rule.prefix && !hasTagsOrSizes(rule);
  const isDue = !!rule.expireDate && Date.parse(rule.expireDate) <= Date.now();
  return [
    isWholeBucket && "This rule has no conditions, so it expires every object in the bucket.",
    isDue && "The date has passed, so objects expire as soon as you save.",
  ]
    .filter(Boolean)
    .join(" ");
}

/**
 * A size is shown in the largest unit that divides it, so that saving does not round it.
 * @param {string} label
 * @param {string} name
 * @param {number | undefined} size
 */
function sizeField(label, name, size) {
  const unit = 1024 ** (size ? SIZE_UNITS.findLastIndex((_, power) => size % 1024 ** power === 0) : 1);
  /** @type {[string, string][]} */
  const units = SIZE_UNITS.map((text, power) => [String(1024 ** power), text]);
  return h(
    "div",
    "field-with-unit",
    field(label, { name, type: "number", min: 0, step: "any", value: size === undefined ? "" : size / unit }),
    select({ name: `${name}-unit`, "aria-label": `Unit of “${label}”` }, units, String(unit)),
  );
}

/**
 * @param {LifecycleRule["tags"]} tags
 * @param {() => void} changed
 */
export function tagFields(tags, changed) {
  const input = (/** @type {string} */ label, /** @type {import("../dom.js").Attributes} */ attributes) =>
    h("input", { "aria-label": label, placeholder: label, autocapitalize: "none", spellcheck: "false", ...attributes });
  const row = (key = "", value = "") => {
    const remove = () => {
      element.remove();
      addButton.focus();
      changed();
    };
    const element = h(
      "div",
      "grant",
      input("Tag key", { name: "tag-key", required: true, value: key }),
      input("Tag value", { name: "tag-value", value }),
      button("Remove tag", remove, { icon: "close", style: "quiet" }),
    );
    return element;
  };
  const rows = h("div", "stack tight", ...tags.map(([key, value]) => row(key, value)));
  const add = () => {
    rows.appendChild(row()).querySelector("input")?.focus();
    changed();
  };
  const addButton = button("Add a tag", add, { icon: "plus" });
  return h("fieldset", "", h("legend", "", "Tags"), rows, addButton);
}

/** @param {LifecycleRule} rule */
function currentVersionFields({ expireDays, expireDate, expireMarkers }) {
  const menu = select(
    { name: "current" },
    [
      ["keep", "Keep"],
      ["days", "Expire after a number of days"],
      ["date", "Expire from a date"],
      ["markers", "Only remove expired delete markers"],
    ],
    expireDays ? "days" : expireDate ? "date" : expireMarkers ? "markers" : "keep",
  );
  const effect = "With versioning, an expired object becomes a noncurrent version. Without it, the object is deleted.";
  const when = (/** @type {string} */ choice, /** @type {Child} */ content) =>
    dependent(menu, () => menu.value === choice, content);
  return [
    labelled("Current versions", menu),
    when("days", daysField("Days after creation", "expire-days", expireDays, effect)),
    when(
      "date",
      field(
        "Date (UTC)",
        { name: "expire-date", type: "date", required: true, min: "1970-01-01", max: "9999-12-31", value: expireDate },
        `Objects that are written after this date expire too. ${effect}`,
      ),
    ),
    when("markers", h("p", "muted small", "A delete marker is expired when no version is left below it.")),
  ];
}

/** @param {LifecycleRule} rule */
const noncurrentVersionFields = ({ noncurrentDays, noncurrentKept }) =>
  optionalAction(
    "Permanently delete noncurrent versions",
    !!noncurrentDays,
    h(
      "div",
      "field-pair",
      daysField("Days after being replaced", "noncurrent-days", noncurrentDays),
      field(
        "Newest versions to keep",
        { name: "noncurrent-kept", type: "number", min: 1, max: NONCURRENT_KEPT_MAX, value: noncurrentKept },
        "Optional. The current version is not counted.",
      ),
    ),
  );

/** @param {LifecycleRule} rule */
const uploadFields = ({ abortDays }) =>
  optionalAction(
    "Abort incomplete multipart uploads",
    !!abortDays,
    daysField("Days after the upload began", "abort-days", abortDays),
  );

/**
 * @param {string} label
 * @param {string} name
 * @param {number | undefined} value
 * @param {string} [hint]
 */
const daysField = (label, name, value, hint) =>
  field(label, { name, type: "number", required: true, min: 1, max: DAYS_MAX, value }, hint);

/**
 * @param {string} label
 * @param {boolean} isOn
 * @param {Child} content
 */
function optionalAction(label, isOn, content) {
  const box = checkbox(label, { checked: isOn });
  return [box, dependent(box, () => !!box.querySelector(":checked"), content)];
}

/**
 * Fields that are shown, validated and submitted only while `isActive`.
 * @param {HTMLElement} control
 * @param {() => boolean} isActive
 * @param {Child} content
 */
function dependent(control, isActive, content) {
  const group = h("fieldset", "dependent", content);
  const update = () => void (group.hidden = group.disabled = !isActive());
  control.addEventListener("input", update);
  update();
  return group;
}
