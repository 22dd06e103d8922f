// Reads and changes the S3 documents that hold a bucket's rules. A change rewrites only the rules that it names.

import { ApiError, parseXml, request } from "./api.js";
import { address, sendDocument, xml } from "./s3.js";

/**
 * @typedef {object} RuleFormat
 * @property {string} setting The subresource of the bucket.
 * @property {string} root The name of the root element.
 * @property {string[]} ruleTags The names of the elements that are rules.
 * @property {string} [absentCode] The error code for a bucket without rules, if S3 then has no document.
 * @property {string} [header] A header that is stored with the document, and that a PUT without it would reset.
 */

/**
 * Without `old` it adds a rule, and without `text` it removes one.
 * @typedef {{ old?: Element, text?: string }} RuleChange
 */

/**
 * What a form has no fields for. `paths` names those elements. If the rule `isEditable`, the form writes `kept` back.
 * @typedef {{ paths: string[], kept: string[], isEditable: boolean }} Unsupported
 */

/**
 * The children of the document's root, and the headers to send back with them. Fails unless the whole document was read.
 * @param {string} bucket
 * @param {RuleFormat} format
 * @param {AbortSignal} [signal]
 * @returns {Promise<{ elements: Element[], headers: Record<string, string> }>}
 */
export async function readRules(bucket, { setting, root, absentCode, header }, signal) {
  const response = await request("GET", address(bucket, "", { [setting]: "" }), { signal }).catch((error) => {
    if (error instanceof ApiError && error.code === absentCode) return undefined;
    throw error;
  });
  if (!response) return { elements: [], headers: {} };
  const parsed = parseWhole(escapeReturns((await response.text()).trim()));
  if (parsed?.tagName !== root) throw new Error("The stored rules are not valid XML. Change them with an S3 client.");
  const value = header && response.headers.get(header);
  return { elements: [...parsed.children], headers: value ? { [header]: value } : {} };
}

/**
 * Applies changes to the rules as they are stored now, so that other people's changes since the page was loaded stay. S3 has no
 * conditional PUT for these documents, so a change between this read and this write cannot be detected.
 * @param {string} bucket
 * @param {RuleFormat} format
 * @param {RuleChange[]} changes
 */
export async function changeRules(bucket, format, changes) {
  const { elements, headers } = await readRules(bucket, format);
  const parts = elements.map(serialize);
  for (const { old, text = "" } of changes) {
    const index = old ? parts.indexOf(serialize(old)) : parts.length;
    if (index < 0) {
      throw new Error("Someone else has changed or removed this rule, so nothing was saved. Review the list first.");
    }
    parts[index] = text;
  }
  const target = address(bucket, "", { [format.setting]: "" });
  const body = xml(format.root, parts);
  if (!parseWhole(body)) throw new Error("A rule cannot contain control characters.");
  if (format.absentCode && !parts.some(Boolean)) await request("DELETE", target);
  else await sendDocument("PUT", target, body, headers);
}

/**
 * Compares a rule with what a form can show. An unknown child of the rule can be written back as it is. An unknown element inside
 * a part that the form rewrites cannot, and neither can a line break, which a text field drops.
 * @param {Element} rule
 * @param {string[]} known The paths of the elements without children that the form understands, such as `Filter/Tag/Key`.
 * @returns {Unsupported}
 */
export function unsupportedIn(rule, known) {
  const isRewritten = (/** @type {Element} */ part) => known.some((path) => path.split("/")[0] === part.tagName);
  const foreign = [...rule.children].filter((part) => !isRewritten(part));
  const blocking = [...rule.children]
    .filter(isRewritten)
    .flatMap((part) => leaves(part))
    .flatMap(({ path, text }) => {
      if (!known.includes(path)) return [path];
      return /[\r\n]/.test(text) ? [`a line break in ${path}`] : [];
    });
  return {
    paths: [...new Set([...foreign.map((part) => part.tagName), ...blocking])],
    kept: foreign.map(serialize),
    isEditable: blocking.length === 0,
  };
}

/**
 * The elements at a path such as `Filter/And/Tag`.
 * @param {Element} element
 * @param {string} path
 */
export const elementsAt = (element, path) =>
  path
    .split("/")
    .reduce(
      (found, tag) => found.flatMap((parent) => [...parent.children].filter((c) => c.tagName === tag)),
      [element],
    );

/**
 * The text at the first of the paths that exists; empty if none does.
 * @param {Element} element
 * @param {string[]} paths
 */
export const textAt = (element, ...paths) => paths.flatMap((path) => elementsAt(element, path))[0]?.textContent ?? "";

/** @param {Element} element */
export const serialize = (element) => escapeReturns(new XMLSerializer().serializeToString(element));

/**
 * An XML parser turns a literal carriage return into a line feed, which would change a prefix.
 * @param {string} text
 */
const escapeReturns = (text) => text.replaceAll("\r", "&#13;");

/**
 * For invalid XML, browsers return the part before the error, which would look like fewer rules.
 * @param {string} text
 */
function parseWhole(text) {
  const root = parseXml(text);
  return root.ownerDocument.querySelector("parsererror") ? undefined : root;
}

/**
 * @param {Element} element
 * @returns {{ path: string, text: string }[]}
 */
function leaves(element, path = element.tagName) {
  if (!element.children.length) return [{ path, text: element.textContent ?? "" }];
  return [...element.children].flatMap((child) => leaves(child, `${path}/${child.tagName}`));
}
