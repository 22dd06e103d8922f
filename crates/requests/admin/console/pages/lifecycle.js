// Describes lifecycle rules in the list of rules.

import { h } from "../dom.js";
import { bytes, count, counted } from "../format.js";
import { LIFECYCLE_FORMAT, parseLifecycleRule, withStatus } from "../lifecycle-xml.js";
import { name } from "../ui.js";
import { lifecycleForm } from "./lifecycle-form.js";

/** @type {import("./rules.js").RuleKind} */
export const LIFECYCLE_RULES = {
  format: LIFECYCLE_FORMAT,
  noun: "lifecycle rule",
  title: "Lifecycle rules",
  note: "Days are rounded up to the next midnight UTC",
  advice: "A rule can expire old objects, versions and unfinished uploads.",
  columns: ["Applies to", "Effect"],
  load: async () => ({ summarize, form: lifecycleForm }),
};

/**
 * @param {Element} element
 * @returns {import("./rules.js").RuleSummary}
 */
function summarize(element) {
  const { rule, unsupported } = parseLifecycleRule(element);
  const { prefix, tags, largerThan, smallerThan, expireDays, expireDate, noncurrentDays, noncurrentKept } = rule;
  const conditions = [
    prefix && ["Prefix ", name(prefix)],
    ...tags.map(([key, value]) => ["Tag ", name(key), " = ", name(value)]),
    largerThan !== undefined && `Larger than ${bytes(largerThan)}`,
    smallerThan !== undefined && `Smaller than ${bytes(smallerThan)}`,
  ];
  const kept = noncurrentKept ? `, except the newest ${count(noncurrentKept)}` : "";
  const actions = [
    expireDays && `Expire objects after ${counted(expireDays, "day")}`,
    expireDate && `Expire objects from ${expireDate}`,
    rule.expireMarkers && "Remove expired delete markers",
    noncurrentDays && `Delete noncurrent versions after ${counted(noncurrentDays, "day")}${kept}`,
    rule.abortDays && `Abort incomplete uploads after ${counted(rule.abortDays, "day")}`,
  ];
  const lines = (/** @type {Child[]} */ items, /** @type {string} */ fallback) =>
    (items.some(Boolean) ? items.filter(Boolean) : [fallback]).map((item) => h("div", "", item));
  const hasUnknownFilter = unsupported.paths.some((path) => path.startsWith("Filter/"));
  return {
    id: rule.id,
    cells: [lines(conditions, hasUnknownFilter ? "Unknown" : "All objects"), lines(actions, "Unknown")],
    unsupported,
    status: { enabled: rule.enabled, toggled: withStatus(element, !rule.enabled) },
  };
}
