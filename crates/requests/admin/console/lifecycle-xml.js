// Converts a lifecycle rule between its S3 XML and the values of its form.

import { elementsAt, serialize, textAt, unsupportedIn } from "./rule-store.js";
import { xml } from "./s3.js";

/**
 * @typedef {object} LifecycleRule
 * @property {string} id
 * @property {boolean} enabled
 * @property {string} prefix
 * @property {[key: string, value: string][]} tags
 * @property {number} [largerThan] In bytes.
 * @property {number} [smallerThan] In bytes.
 * @property {number} [expireDays]
 * @property {string} [expireDate] A day in UTC, such as `2027-01-31`.
 * @property {boolean} [expireMarkers]
 * @property {number} [noncurrentDays]
 * @property {number} [noncurrentKept]
 * @property {number} [abortDays]
 */

/** @type {import("./rule-store.js").RuleFormat} */
export const LIFECYCLE_FORMAT = {
  setting: "lifecycle",
  root: "LifecycleConfiguration",
  ruleTags: ["Rule"],
  absentCode: "NoSuchLifecycleConfiguration",
  header: "x-amz-transition-default-minimum-object-size",
};

/** A single condition is a child of `Filter`, and several are children of `And`. */
const inFilter = (/** @type {string} */ path) => [`Filter/${path}`, `Filter/And/${path}`];

const KNOWN_PATHS = [
  "ID",
  "Status",
  "Prefix",
  "Filter",
  ...["Prefix", "Tag/Key", "Tag/Value", "ObjectSizeGreaterThan", "ObjectSizeLessThan"].flatMap(inFilter),
  "Expiration/Days",
  "Expiration/Date",
  "Expiration/ExpiredObjectDeleteMarker",
  "NoncurrentVersionExpiration/NoncurrentDays",
  "NoncurrentVersionExpiration/NewerNoncurrentVersions",
  "AbortIncompleteMultipartUpload/DaysAfterInitiation",
];

/**
 * @param {Element} element
 * @returns {{ rule: LifecycleRule, unsupported: import("./rule-store.js").Unsupported }}
 */
export function parseLifecycleRule(element) {
  const number = (/** @type {string[]} */ ...paths) => {
    const text = textAt(element, ...paths);
    return text ? Number(text) : undefined;
  };
  const tags = inFilter("Tag").flatMap((path) => elementsAt(element, path));
  /** @type {LifecycleRule} */
  const rule = {
    id: textAt(element, "ID"),
    enabled: textAt(element, "Status") === "Enabled",
    prefix: textAt(element, "Prefix", ...inFilter("Prefix")),
    tags: tags.map((tag) => [textAt(tag, "Key"), textAt(tag, "Value")]),
    largerThan: number(...inFilter("ObjectSizeGreaterThan")),
    smallerThan: number(...inFilter("ObjectSizeLessThan")),
    expireDays: number("Expiration/Days"),
    expireDate: textAt(element, "Expiration/Date").slice(0, 10) || undefined,
    expireMarkers: textAt(element, "Expiration/ExpiredObjectDeleteMarker") === "true",
    noncurrentDays: number("NoncurrentVersionExpiration/NoncurrentDays"),
    noncurrentKept: number("NoncurrentVersionExpiration/NewerNoncurrentVersions"),
    abortDays: number("AbortIncompleteMultipartUpload/DaysAfterInitiation"),
  };
  const unsupported = unsupportedIn(element, KNOWN_PATHS);
  if (![rule.largerThan ?? 0, rule.smallerThan ?? 0].every(Number.isSafeInteger)) {
    unsupported.paths.push("a size of 8 PiB or more");
    unsupported.isEditable = false;
  }
  return { rule, unsupported };
}

/**
 * @param {LifecycleRule} rule
 * @param {string[]} kept Further children of the rule, as XML.
 */
export function lifecycleRuleXml(rule, kept) {
  const optional = (/** @type {string} */ tag, /** @type {string | number | undefined} */ value) =>
    value === undefined || value === "" ? [] : [xml(tag, String(value))];
  const action = (/** @type {string} */ tag, /** @type {string[][]} */ ...parts) =>
    parts.flat().length ? [xml(tag, parts.flat())] : [];
  const conditions = [
    ...optional("Prefix", rule.prefix),
    ...rule.tags.map(([key, value]) => xml("Tag", [xml("Key", key), xml("Value", value)])),
    ...optional("ObjectSizeGreaterThan", rule.largerThan),
    ...optional("ObjectSizeLessThan", rule.smallerThan),
  ];
  return xml("Rule", [
    xml("ID", rule.id),
    xml("Status", status(rule.enabled)),
    xml("Filter", conditions.length > 1 ? [xml("And", conditions)] : conditions),
    ...action(
      "Expiration",
      optional("Days", rule.expireDays),
      optional("Date", rule.expireDate && `${rule.expireDate}T00:00:00Z`),
      optional("ExpiredObjectDeleteMarker", rule.expireMarkers ? "true" : undefined),
    ),
    ...action(
      "NoncurrentVersionExpiration",
      optional("NoncurrentDays", rule.noncurrentDays),
      optional("NewerNoncurrentVersions", rule.noncurrentKept),
    ),
    ...action("AbortIncompleteMultipartUpload", optional("DaysAfterInitiation", rule.abortDays)),
    ...kept,
  ]);
}

/**
 * The XML of a rule with another status and no other change, so it also works for a rule that the form cannot edit.
 * @param {Element} element
 * @param {boolean} enabled
 */
export const withStatus = (element, enabled) =>
  xml(
    "Rule",
    [...element.children].map((part) => (part.tagName === "Status" ? xml("Status", status(enabled)) : serialize(part))),
  );

/** @param {boolean} enabled */
const status = (enabled) => (enabled ? "Enabled" : "Disabled");
