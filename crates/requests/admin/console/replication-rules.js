// Adds and removes a bucket's replication rules for one target, and keeps all others as they are stored.

import { request } from "./api.js";
import { readRules, serialize, textAt } from "./rule-store.js";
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
