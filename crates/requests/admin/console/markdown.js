// Draws the Markdown of the runbooks: headings, paragraphs, fenced blocks, tables and flat lists. Markup in it stays text.

import { h } from "./dom.js";
import { snippet } from "./ui.js";

/** @typedef {(text: Child, target: string) => Child} Linker Draws a link. */

const ITEM = /^([-*]|\d+\.) /;
const STARTS_BLOCK = /^(#+ |```|\||[-*] |1\. )/;
const SPAN = /`([^`]+)`|\*\*(.+?)\*\*|\*(\w[^*`]*)\*|\[([^\]]+)\]\(([^)\s]+)\)|<(https?:[^>\s]+)>/g;
const HEADINGS = /** @type {const} */ (["h1", "h2", "h3", "h4"]);

/**
 * Each heading gets the fragment that GitHub gives it, as `data-anchor`.
 * @param {string} text
 * @param {Linker} link
 */
export function markdown(text, link) {
  const lines = text.split(/\r?\n/);
  const take = (/** @type {(line: string) => unknown} */ belongs) => {
    const end = lines.findIndex((line) => !belongs(line));
    return lines.splice(0, end < 0 ? lines.length : end);
  };
  const blocks = [];
  for (let line; (line = lines.shift()) !== undefined;) {
    if (line.startsWith("```")) {
      const code = take((next) => !next.startsWith("```")).join("\n");
      lines.shift();
      blocks.push(
        line === "```text" ? h("pre", { class: "output", tabindex: 0 }, code) : snippet("the commands", code),
      );
    } else if (/^#+ /.test(line)) blocks.push(heading(line, link));
    else if (line.startsWith("|")) blocks.push(table([line, ...take((next) => next.startsWith("|"))], link));
    else if (ITEM.test(line)) blocks.push(list([line, ...take((next) => ITEM.test(next) || /^ +\S/.test(next))], link));
    else if (line.trim()) {
      const rest = take((next) => next.trim() && !STARTS_BLOCK.test(next));
      blocks.push(h("p", "", spans([line, ...rest].join(" "), link)));
    }
  }
  return blocks;
}

/**
 * @param {string} line
 * @param {Linker} link
 */
function heading(line, link) {
  const level = line.indexOf(" ");
  const title = line.slice(level).trim();
  const anchor = title
    .toLowerCase()
    .replaceAll(" ", "-")
    .replace(/[^\p{L}\p{N}_-]/gu, "");
  return h(HEADINGS[level - 1] ?? "h4", { "data-anchor": anchor, tabindex: -1 }, spans(title, link));
}

/**
 * @param {string[]} lines
 * @param {Linker} link
 */
function table([head = "", , ...body], link) {
  const row = (/** @type {"th" | "td"} */ tag, /** @type {string} */ line) => {
    const cells = line.split(/(?<!\\)\|/).slice(1, -1);
    return h("tr", "", ...cells.map((cell) => h(tag, "", spans(cell.trim().replaceAll("\\|", "|"), link))));
  };
  return h("table", "", h("thead", "", row("th", head)), h("tbody", "", ...body.map((line) => row("td", line))));
}

/**
 * @param {string[]} lines
 * @param {Linker} link
 */
function list(lines, link) {
  const items = lines.join("\n").replace(/\n +/g, " ").split("\n");
  const start = parseInt(items[0] ?? "");
  const drawn = items.map((item) => h("li", "", spans(item.replace(ITEM, ""), link)));
  return start ? h("ol", { start }, drawn) : h("ul", "", drawn);
}

/**
 * @param {string} text
 * @param {Linker} link
 * @returns {Child[]}
 */
function spans(text, link) {
  /** @type {Child[]} */
  const parts = [];
  let end = 0;
  for (const { 0: whole, 1: code, 2: bold, 3: italic, 4: label, 5: target, 6: url, index } of text.matchAll(SPAN)) {
    parts.push(text.slice(end, index));
    end = index + whole.length;
    if (code) parts.push(h("code", "", code));
    else if (bold) parts.push(h("strong", "", spans(bold, link)));
    else if (italic) parts.push(h("em", "", italic));
    else parts.push(link(label ? spans(label, link) : url, target ?? url ?? ""));
  }
  return [...parts, text.slice(end)];
}
