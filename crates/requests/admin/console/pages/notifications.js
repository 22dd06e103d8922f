// Describes notification rules in the list of rules, and finds the targets that they may name.

import { get } from "../api.js";
import { h } from "../dom.js";
import { NOTIFICATION_FORMAT, parseNotificationRule, targetOf } from "../notification-xml.js";
import { badge, explain, name, notice } from "../ui.js";
import { eventLabel, notificationForm } from "./notification-form.js";

/** @type {import("./rules.js").RuleKind} */
export const NOTIFICATION_RULES = {
  format: NOTIFICATION_FORMAT,
  noun: "notification rule",
  title: "Notification rules",
  note: "A rule applies to the changes that follow it",
  advice: "A rule sends events about objects to a target that an administrator has defined.",
  columns: ["Target", "Events", "Applies to"],
  load,
};

/**
 * @param {View} view
 * @param {string} bucket
 * @returns {Promise<import("./rules.js").RuleEditor>}
 */
async function load(view, bucket) {
  const choices = await targetChoices(view, bucket);
  const isMissing = (/** @type {string} */ arn) =>
    "targets" in choices && !choices.targets.some((target) => target.name === targetOf(arn));
  return {
    form: (element) => notificationForm(element, choices),
    summarize: (element) => {
      const { rule, unsupported } = parseNotificationRule(element);
      const { id, arn, events, prefix, suffix } = rule;
      const cells = [
        h("div", "inline", name(targetOf(arn)), isMissing(arn) && badge("bad", "Unavailable")),
        events.map((event) => h("div", "", eventLabel(event))),
        [
          prefix && h("div", "", "Prefix ", name(prefix)),
          suffix && h("div", "", "Suffix ", name(suffix)),
          !prefix && !suffix && (unsupported.isEditable ? "All objects" : "Unknown"),
        ],
      ];
      return { id, cells, unsupported };
    },
    warn: (elements) =>
      elements.some((element) => isMissing(parseNotificationRule(element).rule.arn)) &&
      notice(
        "warn",
        "Some rules name a target that was removed, or that this bucket may not use",
        "No change can be saved while such a rule remains. Select and remove them together, or add the target again.",
      ),
  };
}

/**
 * @param {View} view
 * @param {string} bucket
 * @returns {Promise<import("./notification-form.js").TargetChoices>}
 */
async function targetChoices({ session, signal }, bucket) {
  if (!session.monitor) return { reason: "Your key may not list the targets. Ask an administrator for the name." };
  try {
    /** @type {{ targets: Target[] }} */
    const { targets } = await get("targets", signal);
    return { targets: targets.filter(({ buckets }) => !buckets.length || buckets.includes(bucket)) };
  } catch (error) {
    return { reason: `The targets could not be listed, so type the name of one. ${explain(error)}` };
  }
}
