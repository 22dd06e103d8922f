// The form for one notification rule.

import { checkbox, field, fieldset, labelled, select } from "../dialogs.js";
import { h } from "../dom.js";
import { arnOf, notificationRuleXml, parseNotificationRule, targetOf } from "../notification-xml.js";

/** @typedef {{ targets: Target[] } | { reason: string }} TargetChoices The bucket's targets, or why they are unknown. */

/** @type {import("../notification-xml.js").NotificationRule} */
const NEW_RULE = { destination: "Queue", id: "", arn: "", events: [], prefix: "", suffix: "" };

/**
 * The events that occur, in groups. A wildcard includes the rest of its group.
 * @type {Record<string, string>[]}
 */
const EVENT_GROUPS = [
  {
    "s3:ObjectCreated:*": "Any new object",
    "s3:ObjectCreated:Put": "Upload",
    "s3:ObjectCreated:Copy": "Copy",
    "s3:ObjectCreated:CompleteMultipartUpload": "Multipart upload",
  },
  {
    "s3:ObjectRemoved:*": "Any deletion by a client",
    "s3:ObjectRemoved:Delete": "Object or version deleted",
    "s3:ObjectRemoved:DeleteMarkerCreated": "Delete marker created",
  },
  {
    "s3:LifecycleExpiration:*": "Any lifecycle expiration",
    "s3:LifecycleExpiration:Delete": "Deleted by a lifecycle rule",
    "s3:LifecycleExpiration:DeleteMarkerCreated": "Delete marker from a lifecycle rule",
  },
  {
    "s3:ObjectTagging:*": "Any change of tags",
    "s3:ObjectTagging:Put": "Tags set",
    "s3:ObjectTagging:Delete": "Tags removed",
  },
  {
    "s3:ObjectAcl:Put": "ACL set",
    "s3:ObjectCreated:PutRetention": "Retention set",
    "s3:ObjectCreated:PutLegalHold": "Legal hold set",
  },
];
const EVENT_LABELS = new Map(EVENT_GROUPS.flatMap((group) => Object.entries(group)));

/** @param {string} event */
export const eventLabel = (event) => EVENT_LABELS.get(event) ?? event;

/**
 * @param {Element | undefined} element
 * @param {TargetChoices} choices
 * @returns {import("./rules.js").RuleForm}
 */
export function notificationForm(element, choices) {
  const parsed = element && parseNotificationRule(element);
  const [rule, kept] = [parsed?.rule ?? NEW_RULE, parsed?.unsupported.kept ?? []];
  const fields = [
    field("Name", { name: "id", value: rule.id }, "Optional. Events carry it as configurationId."),
    targetField(targetOf(rule.arn), choices),
    fieldset("Events", eventFields(rule.events)),
    h(
      "div",
      "field-pair",
      field("Prefix", { name: "prefix", value: rule.prefix }, "Optional, such as uploads/."),
      field("Suffix", { name: "suffix", value: rule.suffix }, "Optional, such as .jpg. There are no wildcards."),
    ),
  ];
  const toXml = (/** @type {FormData} */ data) => {
    // Texts are not trimmed, because a space is a valid part of a key.
    const text = (/** @type {string} */ name) => String(data.get(name) ?? "");
    const events = data.getAll("event").map(String);
    if (!events.length) throw new Error("Choose at least one event.");
    const arn = chosenArn(text("target").trim(), rule.arn);
    const edited = { ...rule, id: text("id"), arn, events, prefix: text("prefix"), suffix: text("suffix") };
    return notificationRuleXml(edited, kept);
  };
  return { fields, toXml };
}

/**
 * A rule keeps the spelling of its ARN while its target stays, because clients such as `mc` find their rules by it.
 * @param {string} target A name or an ARN.
 * @param {string} oldArn
 */
function chosenArn(target, oldArn) {
  if (target === targetOf(oldArn)) return oldArn;
  return target.startsWith("arn:") ? target : arnOf(target);
}

/**
 * @param {string} current
 * @param {TargetChoices} choices
 */
function targetField(current, choices) {
  if ("reason" in choices) return field("Target", { name: "target", required: true, value: current }, choices.reason);
  /** @type {[string, string][]} */
  const options = choices.targets.map(({ name, address }) => [name, `${name} (${address})`]);
  if (!current) options.unshift(["", "Choose a target"]);
  else if (!options.some(([name]) => name === current)) options.unshift([current, `${current} (unavailable)`]);
  const hint =
    !choices.targets.length && "This bucket has no target yet. An administrator adds one on the Events page.";
  return labelled("Target", select({ name: "target", required: true }, options, current), hint);
}

/**
 * Other names that the rule has, such as MinIO's, get a checkbox of their own.
 * @param {string[]} chosen
 */
function eventFields(chosen) {
  const others = [...new Set(chosen)].filter((event) => !EVENT_LABELS.has(event));
  const box = (/** @type {string} */ event) => {
    const label = checkbox(eventLabel(event), { name: "event", value: event, checked: chosen.includes(event) });
    label.title = event;
    return label;
  };
  const groups = EVENT_GROUPS.map((group) => Object.keys(group)).map((events) =>
    h("div", `stack tight ${events[0]?.endsWith("*") ? "with-wildcard" : ""}`, events.map(box)),
  );
  return h("div", "field-pair", groups, others.length > 0 && h("div", "stack tight", others.map(box)));
}
