// Links to the pages of the manual that the node serves: the runbooks, and their index.

import { h } from "./dom.js";
import { href } from "./router.js";

const PATH = /\b(docs\/[\w/-]+\.md(?:#[\w-]+)?)/;

/**
 * The console's address of a path such as `docs/runbooks/lost-host.md#afterwards`, if the node serves that page.
 * @param {string} path
 */
export function manualHref(path) {
  const found = /^docs\/(?:troubleshooting|runbooks(\/[\w-]+))\.md(?:#([\w-]+))?$/.exec(path);
  return found ? href(`runbooks${found[1] ?? ""}`, { at: found[2] }) : undefined;
}

/**
 * A message in which the paths of runbooks are links.
 * @param {string} text
 * @returns {Child[]}
 */
export const withLinks = (text) =>
  text.split(PATH).map((part, index) => {
    const address = index % 2 ? manualHref(part) : undefined;
    return address ? h("a", { href: address }, part) : part;
  });

/**
 * A message that ends with a link to `page`, unless it names a runbook itself.
 * @param {string} text
 * @param {string} page
 */
export function withRunbook(text, page) {
  const sentence = text.replace(/\.?$/, ".");
  const hasLink = text.split(PATH).some((part, index) => index % 2 && manualHref(part));
  return withLinks(hasLink ? sentence : `${sentence} See ${page}.`);
}
