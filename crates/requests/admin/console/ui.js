// The parts that pages are made of: headings, cards, tables, buttons, and the loading, empty and error states.

import { ApiError, repeat } from "./api.js";
import { fill, h, patch } from "./dom.js";
import { icon } from "./icons.js";

/** @typedef {import("./icons.js").IconName} IconName */

/**
 * A name that a user chose. It is isolated, so that right-to-left text cannot reorder its surroundings, and invisible controls are
 * shown by their code.
 * @param {string} text
 */
export function name(text) {
  const parts = text.split(/([\p{Cc}\u202a-\u202e\u2066-\u2069])/u);
  const code = (/** @type {string} */ char) => `U+${char.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}`;
  return h("bdi", "name", ...parts.map((part, index) => (index % 2 ? h("span", "control", code(part)) : part)));
}

/**
 * @param {Child} title
 * @param {Child} subtitle
 * @param {Child[]} actions
 */
export function heading(title, subtitle, ...actions) {
  const text = h("div", "", h("h1", { tabindex: -1 }, title), subtitle && h("p", "muted", subtitle));
  return h("div", "heading", text, h("div", "actions", actions));
}

/**
 * @param {{ title: string, note?: Child, actions?: Child }} head
 * @param {Child[]} content
 */
export function card({ title, note, actions }, ...content) {
  const text = h("div", "", h("h2", "", title), note && h("p", "muted", note));
  return h("section", "card", h("div", "card-head", text, actions && h("div", "actions", actions)), content);
}

/**
 * @param {string} label
 * @param {Child} value
 * @param {Child} [note]
 */
export const stat = (label, value, note) =>
  h("div", "card stat", h("div", "muted", label), h("div", "stat-value", value), h("div", "muted small", note));

/**
 * @param {Tone} tone
 * @param {Child} text
 */
export const badge = (tone, text) => h("span", `badge ${tone}`, text);

/**
 * @param {Exclude<Tone, "plain">} tone
 * @param {Child} title
 * @param {Child[]} content
 */
export const notice = (tone, title, ...content) =>
  h("div", `notice ${tone}`, icon(tone), h("div", "", h("strong", "", title), h("div", "", content)));

/**
 * @param {IconName} symbol
 * @param {string} title
 * @param {Child} advice What to do next.
 * @param {Child} [action]
 */
export const empty = (symbol, title, advice, action) =>
  h("div", "empty", icon(symbol), h("strong", "", title), h("p", "muted", advice), action);

/** @param {([string, Child] | false)[]} rows */
export const facts = (rows) =>
  h("dl", "facts", ...rows.map((row) => row && h("div", "", h("dt", "", row[0]), h("dd", "", row[1]))));

/**
 * A value in `facts`, with the button that changes it.
 * @param {Child} value
 * @param {Child} action
 */
export const editable = (value, action) => h("div", "editable", h("div", "", value), action);

/**
 * A table whose rows become stacked lists on a phone.
 * @param {[label: string, style?: string][]} columns The styles are `wide`, `key`, `number`, `answer`, `check` and `tools`.
 * @param {Child[][]} rows
 */
export function table(columns, rows) {
  const head = columns.map(([label, style]) =>
    h("th", { scope: "col", class: style }, h("span", style === "tools" || style === "check" ? "hidden" : "", label)),
  );
  const cell = (/** @type {Child} */ content, /** @type {number} */ index) =>
    h("td", { class: columns[index]?.[1], "data-label": columns[index]?.[0] }, content);
  const body = rows.map((row) => h("tr", "", row.map(cell)));
  return h("table", "", h("thead", "", h("tr", "", head)), h("tbody", "", body));
}

/**
 * A button that is busy while its action runs, and reports a failure.
 * @param {string} label
 * @param {() => unknown} action
 * @param {{ icon?: IconName, style?: string, about?: string }} options With the style `quiet`, an icon replaces the label. `about`
 *   tells screen readers which row the button belongs to.
 */
export function button(label, action, { icon: symbol, style = "", about } = {}) {
  const isIcon = symbol && style.includes("quiet");
  const onclick = async () => {
    if (element.ariaBusy) return;
    element.ariaBusy = "true";
    try {
      await action();
    } catch (error) {
      toast("bad", explain(error));
    }
    element.ariaBusy = null;
  };
  const spoken = about ? `${label} ${about}` : isIcon && label;
  const attributes = {
    type: "button",
    class: `button ${style}`,
    onclick,
    title: isIcon && label,
    "aria-label": spoken,
  };
  const element = h("button", attributes, symbol && icon(symbol), !isIcon && label);
  return element;
}

/**
 * Text with a button that copies it.
 * @param {string} label
 * @param {string} text
 */
export const copyable = (label, text) => h("div", "copyable", h("code", "", text), copyButton(label, text));

/**
 * Lines of commands or code, with a button that copies them.
 * @param {string} label
 * @param {string} text
 */
export const snippet = (label, text) => h("div", "snippet", h("pre", "", text), copyButton(label, text));

/**
 * @param {string} label
 * @param {string} text
 */
function copyButton(label, text) {
  // A runbook can be opened over plain HTTP, where browsers offer no clipboard.
  if (!isSecureContext) return undefined;
  const copy = () => navigator.clipboard.writeText(text).then(() => toast("good", "Copied."));
  return button("Copy", copy, { icon: "copy", style: "quiet", about: label });
}

/**
 * @param {"good" | "bad"} tone
 * @param {string} text
 */
export function toast(tone, text) {
  const close = button("Dismiss", () => element.remove(), { icon: "close", style: "quiet" });
  const element = h("div", `toast ${tone}`, icon(tone), h("span", "", text), close);
  document.getElementById("toasts")?.append(element);
  setTimeout(() => element.remove(), tone === "bad" ? 15_000 : 4000);
}

/**
 * What went wrong, and what to do about it.
 * @param {unknown} error
 */
export function explain(error) {
  const message = (error instanceof Error ? error.message : String(error)).replace(/\.?$/, ".");
  if (!(error instanceof ApiError)) return message;
  if (error.status === 0) return `${message} Check that it runs, or open the console of another member.`;
  if (error.status === 503) return `${message} Try again in a moment; the overview shows the state of the cluster.`;
  const isDenied = error.status === 403 && ["", "AccessDenied"].includes(error.code);
  return isDenied ? `${message} Ask an administrator for the right, or sign in with another key.` : message;
}

/**
 * @param {unknown} error
 * @param {() => unknown} [retry]
 */
export function failure(error, retry) {
  const status = error instanceof ApiError ? error.status : 0;
  if (status === 403) return empty("lock", "Your key may not see this", explain(error));
  return empty(
    "warn",
    status === 404 ? "Not found" : "This could not be loaded",
    explain(error),
    retry && button("Try again", retry),
  );
}

const spinner = () => h("div", { class: "loading muted", role: "status" }, "Loading…");

/**
 * Shows that content is loading, and then the content or the failure.
 * @param {AbortSignal} signal
 * @param {() => Promise<Child>} load
 */
export function loaded(signal, load) {
  const region = h("div", "stack");
  const run = async () => {
    fill(region, spinner());
    const content = await load().catch((error) => failure(error, run));
    if (!signal.aborted) fill(region, content);
  };
  void run();
  return region;
}

/**
 * Like `loaded`, and reloads periodically.
 * @param {AbortSignal} signal
 * @param {number} intervalMs
 * @param {() => Promise<Child>} load
 */
export function live(signal, intervalMs, load) {
  const region = h("div", "stack", spinner());
  void repeat(intervalMs, signal, async () => patch(region, await load().catch(failure)));
  return region;
}

/**
 * @param {string} label
 * @param {[text: string, address: string, isCurrent: boolean][]} links
 */
export const tabs = (label, links) =>
  h(
    "nav",
    { class: "tabs", "aria-label": label },
    ...links.map(([text, href, isCurrent]) => h("a", { href, "aria-current": isCurrent && "page" }, text)),
  );
