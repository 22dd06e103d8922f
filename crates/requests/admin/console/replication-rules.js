// Adds and removes a bucket's replication rules for one target, and keeps all others as they are stored.

import { request } from "./api.js";
import { elementsAt, readRules, serialize, textAt } from "./rule-store.js";
import { address, sendDocument, xml } from "./s3.js";

const ARN_PREFIX = "arn:aws:s3:::";

/** @type {import("./rule-store.js").RuleFormat} */
const FORMAT = {
  setting: "replication",
  root: "ReplicationConfiguration",
  ruleTags: ["Rule"],
  absentCode: "ReplicationConfigurationNotFoundError",
};

/**
 * Adds a rule with the name of its target, in place of an earlier one of that name. It keeps that rule's priority and position.
 * @param {string} bucket
 * @param {string} target
 * @param {{ prefix: string, deleteMarkers: boolean, kms: boolean }} options
 */
export async function setRule(bucket, target, { prefix, deleteMarkers, kms }) {
  const { role, rules } = await read(bucket);
  const earlier = rules.find((rule) => textAt(rule, "ID") === target && isFor(rule, target));
  const kept = rules.filter((rule) => rule !== earlier);
  const highest = Math.max(0, ...kept.map((rule) => Number(textAt(rule, "Priority"))));
  const status = (/** @type {boolean} */ isOn) => xml("Status", isOn ? "Enabled" : "Disabled");
  const added = xml("Rule", [
    xml("ID", target),
    status(true),
    xml("Priority", (earlier && textAt(earlier, "Priority")) || String(highest + 1)),
    xml("Filter", [xml("Prefix", prefix)]),
    xml("DeleteMarkerReplication", [status(deleteMarkers)]),
    xml("Destination", [xml("Bucket", ARN_PREFIX + target)]),
    kms ? xml("SourceSelectionCriteria", [xml("SseKmsEncryptedObjects", [status(true)])]) : "",
  ]);
  const written = rules.map((rule) => (rule === earlier ? added : serialize(rule)));
  await write(bucket, role, earlier ? written : [...written, added]);
}

/**
 * Fails if, after `setRule`, the target would get objects that it does not get now, or objects outside the prefix.
 * @param {string} bucket
 * @param {string} target
 * @param {string} prefix
 */
export async function expectNoWider(bucket, target, prefix) {
  for (const rule of (await read(bucket)).rules.filter((rule) => isFor(rule, target))) {
    const hasTags = ["Filter/Tag", "Filter/And"].some((path) => elementsAt(rule, path).length);
    if (hasTags || textAt(rule, "ID") !== target || textAt(rule, "Status") !== "Enabled") {
      throw new Error("The copy has a rule that this form cannot show. To replace its rules, stop the copy first.");
    }
    const stored = textAt(rule, "Filter/Prefix", "Prefix");
    if (!prefix.startsWith(stored)) {
      throw new Error(`The copy has the prefix “${stored}”. Enter it again. To copy more, stop the copy first.`);
    }
  }
}

/**
 * @param {string} bucket
 * @param {string} target
 */
export async function hasRules(bucket, target) {
  return (await read(bucket)).rules.some((rule) => isFor(rule, target));
}

/**
 * @param {string} bucket
 * @param {string} target
 */
export async function removeRules(bucket, target) {
  const { role, rules } = await read(bucket);
  await write(bucket, role, rules.filter((rule) => !isFor(rule, target)).map(serialize));
}

/**
 * @param {Element} rule
 * @param {string} target
 */
const isFor = (rule, target) => textAt(rule, "Destination/Bucket") === ARN_PREFIX + target;

/** @param {string} bucket */
async function read(bucket) {
  const { elements } = await readRules(bucket, FORMAT);
  const role = elements.find(({ tagName }) => tagName === "Role")?.textContent ?? "";
  return { role, rules: elements.filter(({ tagName }) => tagName === "Rule") };
}

/**
 * @param {string} bucket
 * @param {string} role
 * @param {string[]} rules
 */
function write(bucket, role, rules) {
  const setting = address(bucket, "", { [FORMAT.setting]: "" });
  if (!rules.length) return request("DELETE", setting);
  return sendDocument("PUT", setting, xml(FORMAT.root, [xml("Role", role), ...rules]));
}
