// The form for a bucket's website. It keeps the routing rules, for which it has no fields.

import { request } from "../api.js";
import { ask, checkbox, field, labelled, select } from "../dialogs.js";
import { h } from "../dom.js";
import { counted } from "../format.js";
import { elementsAt, readRules, serialize, textAt } from "../rule-store.js";
import { address, sendDocument, xml } from "../s3.js";
import { notice } from "../ui.js";

/** @type {import("../rule-store.js").RuleFormat} */
const FORMAT = {
  setting: "website",
  root: "WebsiteConfiguration",
  ruleTags: [],
  absentCode: "NoSuchWebsiteConfiguration",
};
const SHOWN = ["IndexDocument", "ErrorDocument", "RedirectAllRequestsTo"];
/** @type {[string, string][]} */
const MODES = [
  ["serve", "Serve the bucket’s objects"],
  ["redirect", "Redirect to another host"],
  ["off", "Refuse them: no website"],
];
/** @type {[string, string][]} */
const PROTOCOLS = [
  ["", "That of the request"],
  ["https", "HTTPS"],
  ["http", "HTTP"],
];

/**
 * @param {string} bucket
 * @param {(change: Promise<unknown>) => Promise<void>} saved
 */
export async function editWebsite(bucket, saved) {
  const { elements } = await readRules(bucket, FORMAT);
  const root = elements[0]?.parentElement;
  const stored = (/** @type {string} */ path) => (root ? textAt(root, path) : "");
  const kept = elements.filter(({ tagName }) => !SHOWN.includes(tagName));
  const keptNames = kept
    .map((part) =>
      part.tagName === "RoutingRules" ? counted(elementsAt(part, "RoutingRule").length, "routing rule") : part.tagName,
    )
    .join(", ");
  const [index, error] = [stored("IndexDocument/Suffix") || "index.html", stored("ErrorDocument/Key")];
  const host = stored("RedirectAllRequestsTo/HostName");

  const serving = h(
    "div",
    "stack",
    field("Index document", { name: "index", value: index }, "What a request for a folder gets."),
    field("Error document", { name: "error", value: error }, "Optional: the key of a page such as 404.html."),
    keptNames && notice("info", "", `The form cannot show ${keptNames}. Saving keeps that unchanged.`),
    h(
      "p",
      "muted",
      "Visitors get only the objects that “Public access” lets anyone read. The members need a website port, which is off by default.",
    ),
  );
  const redirecting = h(
    "div",
    "stack",
    field("Host", { name: "host", value: host, placeholder: "www.example.org" }),
    labelled("Protocol", select({ name: "protocol" }, PROTOCOLS, stored("RedirectAllRequestsTo/Protocol"))),
  );
  const dropping = checkbox(`Also remove ${keptNames}`, { name: "drop" });
  const onchange = () => {
    serving.hidden = mode.value !== "serve";
    redirecting.hidden = mode.value !== "redirect";
    dropping.hidden = !kept.length || mode.value === "serve";
  };
  const mode = select({ name: "mode", onchange }, MODES, host ? "redirect" : "serve");
  onchange();

  /** @type {(value: import("../dialogs.js").Values, data: FormData) => string[]} */
  const partsOf = (value, data) => {
    // A space is a valid part of a key, and a text field drops the line breaks of one.
    const key = (/** @type {string} */ name, /** @type {string} */ old) =>
      data.get(name) === old.replace(/[\r\n]/g, "") ? old : value(name);
    if (!dropping.hidden && !data.has("drop")) throw new Error(`Tick “Also remove ${keptNames}”, or cancel.`);
    if (mode.value === "off") return [];
    if (mode.value === "redirect") {
      const protocol = value("protocol") && xml("Protocol", value("protocol"));
      return [xml("RedirectAllRequestsTo", [xml("HostName", value("host")), protocol])];
    }
    return [
      xml("IndexDocument", [xml("Suffix", key("index", index))]),
      key("error", error) && xml("ErrorDocument", [xml("Key", key("error", error))]),
      ...kept.map(serialize),
    ];
  };
  const fields = [labelled("Requests to the website", mode), serving, redirecting, dropping];
  ask({ title: "Website", action: "Save" }, fields, async (value, data) => {
    const [parts, target] = [partsOf(value, data), address(bucket, "", { website: "" })];
    const now = await readRules(bucket, FORMAT);
    if (now.elements.map(serialize).join() !== elements.map(serialize).join()) {
      throw new Error("Someone else has changed the website, so nothing was saved. Cancel, and open the form again.");
    }
    await saved(parts.length ? sendDocument("PUT", target, xml(FORMAT.root, parts)) : request("DELETE", target));
  });
}
