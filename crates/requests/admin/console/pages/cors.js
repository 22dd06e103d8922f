// Describes CORS rules in the list of rules, and edits one in a form.

import { checkbox, field, fieldset, linesOf, textArea } from "../dialogs.js";
import { h } from "../dom.js";
import { elementsAt, textAt, unsupportedIn } from "../rule-store.js";
import { xml } from "../s3.js";
import { name } from "../ui.js";

const METHODS = ["GET", "HEAD", "PUT", "POST", "DELETE"];
const KNOWN = ["ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds"];
const MAX_AGE_S_MAX = 2 ** 31 - 1;

/** @type {import("./rules.js").RuleKind} */
export const CORS_RULES = {
  format: { setting: "cors", root: "CORSConfiguration", ruleTags: ["CORSRule"], absentCode: "NoSuchCORSConfiguration" },
  noun: "CORS rule",
  title: "CORS rules",
  note: "The first rule that matches applies. A rule grants no access: a page still needs a key, a link or a public bucket",
  advice: "A rule lets the scripts of a website send requests to this bucket, and read the responses.",
  columns: ["Origins", "Methods"],
  load: async () => ({ summarize, form }),
};

/**
 * @param {Element} rule
 * @param {string} tag
 */
const textsAt = (rule, tag) => elementsAt(rule, tag).map((element) => element.textContent ?? "");

/**
 * @param {Element} rule
 * @returns {import("./rules.js").RuleSummary}
 */
function summarize(rule) {
  const origins = textsAt(rule, "AllowedOrigin");
  const position = [...(rule.parentElement?.children ?? [])].indexOf(rule) + 1;
  return {
    id: textAt(rule, "ID") || `Rule ${position}`,
    cells: [
      origins.map((origin) => h("div", "", origin === "*" ? "Any origin" : name(origin))),
      textsAt(rule, "AllowedMethod").join(", "),
    ],
    unsupported: unsupportedIn(rule, KNOWN),
  };
}

/**
 * @param {Element | undefined} rule
 * @returns {import("./rules.js").RuleForm}
 */
function form(rule) {
  const stored = (/** @type {string} */ tag) => (rule ? textsAt(rule, tag) : []);
  const methods = rule ? stored("AllowedMethod") : ["GET", "HEAD"];
  /** @type {(label: string, tag: string, placeholder: string, hint: string) => Child} */
  const list = (label, tag, placeholder, hint) =>
    textArea(label, { name: tag, rows: 3, placeholder }, stored(tag).join("\n"), hint);
  const box = (/** @type {string} */ method) =>
    checkbox(method, { name: "method", value: method, checked: methods.includes(method) });
  const fields = [
    field("Name", { name: "ID", value: stored("ID")[0], maxlength: 255 }, "Optional."),
    list("Origins", "AllowedOrigin", "https://app.example.org", "One on each line, with at most one * in each."),
    fieldset("Methods", h("div", "inline spaced", METHODS.map(box))),
    h(
      "div",
      "field-pair",
      list("Request headers", "AllowedHeader", "", "Those that a page may send. Signed requests need *."),
      list("Response headers", "ExposeHeader", "", "Those that a page may read. Multipart uploads need ETag."),
    ),
    field(
      "Seconds to cache the permission",
      { name: "MaxAgeSeconds", type: "number", min: 0, max: MAX_AGE_S_MAX, value: stored("MaxAgeSeconds")[0] },
      "Optional.",
    ),
  ];
  const toXml = (/** @type {FormData} */ data) => {
    const text = (/** @type {string} */ tag) => String(data.get(tag) ?? "");
    // Lists are often pasted with commas, and an entry with one would match no request.
    const entered = (/** @type {string} */ tag) =>
      linesOf(text(tag), stored(tag)).flatMap((line) =>
        stored(tag).includes(line) ? [line] : line.split(/\s*,\s*/).filter(Boolean),
      );
    const chosen = data.getAll("method").map(String);
    if (!entered("AllowedOrigin").length) throw new Error("Enter at least one origin.");
    if (!chosen.length) throw new Error("Choose at least one method.");
    entered("AllowedOrigin")
      .filter((origin) => !stored("AllowedOrigin").includes(origin))
      .forEach(checkOrigin);
    const ordered = new Set([...methods.filter((method) => chosen.includes(method)), ...chosen]);
    return xml("CORSRule", [
      text("ID") && xml("ID", text("ID")),
      ...[...ordered].map((method) => xml("AllowedMethod", method)),
      ...["AllowedOrigin", "AllowedHeader", "ExposeHeader"].flatMap((tag) => entered(tag).map((it) => xml(tag, it))),
      text("MaxAgeSeconds") && xml("MaxAgeSeconds", String(Number(text("MaxAgeSeconds")))),
      ...(rule ? unsupportedIn(rule, KNOWN).kept : []),
    ]);
  };
  return { fields, toXml };
}

/**
 * S3 stores any text, but one with a path or without a scheme matches no browser.
 * @param {string} origin
 */
function checkOrigin(origin) {
  if (origin !== "null" && !/^([a-z][a-z0-9+.-]*:\/\/[^/\s]+|[^/\s]*\*[^/\s]*)$/.test(origin)) {
    throw new Error(`“${origin}” is not an origin. Write it as https://app.example.org, with no slash at the end.`);
  }
}
