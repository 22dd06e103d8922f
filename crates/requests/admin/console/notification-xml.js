// Converts a notification rule between its S3 XML and the values of its form.

import { elementsAt, textAt, unsupportedIn } from "./rule-store.js";
import { xml } from "./s3.js";

/**
 * @typedef {object} NotificationRule
 * @property {string} destination The element that holds the ARN: `Queue`, `Topic` or `CloudFunction`. Each can name any target.
 * @property {string} id
 * @property {string} arn
 * @property {string[]} events
 * @property {string} prefix
 * @property {string} suffix
 */

/** @type {import("./rule-store.js").RuleFormat} */
export const NOTIFICATION_FORMAT = {
  setting: "notification",
  root: "NotificationConfiguration",
  ruleTags: ["QueueConfiguration", "TopicConfiguration", "CloudFunctionConfiguration"],
};

const FILTER_RULE = "Filter/S3Key/FilterRule";

/**
 * @param {Element} element
 * @returns {{ rule: NotificationRule, unsupported: import("./rule-store.js").Unsupported }}
 */
export function parseNotificationRule(element) {
  const destination = element.tagName.replace(/Configuration$/, "");
  const filters = new Map(
    elementsAt(element, FILTER_RULE).map((filter) => [textAt(filter, "Name").toLowerCase(), textAt(filter, "Value")]),
  );
  const rule = {
    destination,
    id: textAt(element, "Id"),
    arn: textAt(element, destination),
    events: elementsAt(element, "Event").map((event) => event.textContent ?? ""),
    prefix: filters.get("prefix") ?? "",
    suffix: filters.get("suffix") ?? "",
  };
  const known = ["Id", destination, "Event", `${FILTER_RULE}/Name`, `${FILTER_RULE}/Value`];
  const unsupported = unsupportedIn(element, known);
  for (const filter of [...filters.keys()].filter((name) => name !== "prefix" && name !== "suffix")) {
    unsupported.paths.push(`the filter ${filter}`);
    unsupported.isEditable = false;
  }
  return { rule, unsupported };
}

/**
 * @param {NotificationRule} rule
 * @param {string[]} kept Further children of the rule, as XML.
 */
export function notificationRuleXml({ destination, id, arn, events, prefix, suffix }, kept) {
  const filters = Object.entries({ prefix, suffix })
    .filter(([, value]) => value)
    .map(([name, value]) => xml("FilterRule", [xml("Name", name), xml("Value", value)]));
  return xml(`${destination}Configuration`, [
    id && xml("Id", id),
    xml(destination, arn),
    ...events.map((event) => xml("Event", event)),
    filters.length ? xml("Filter", [xml("S3Key", filters)]) : "",
    ...kept,
  ]);
}

/**
 * The target that an ARN names: the last part, or in MinIO's `arn:minio:sqs::NAME:webhook` the one before.
 * @param {string} arn
 */
export function targetOf(arn) {
  const parts = arn.split(":");
  return parts.at(parts[1] === "minio" && parts.length === 6 ? -2 : -1) ?? "";
}

/** @param {string} target */
export const arnOf = (target) => `arn:aws:sqs:::${target}`;
