// A runbook, or the index of the runbooks. This page also works without a sign-in.

import { errorOf, unreachable } from "../api.js";
import { h } from "../dom.js";
import { manualHref } from "../manual.js";
import { markdown } from "../markdown.js";
import { href } from "../router.js";
import { loaded } from "../ui.js";

/** @param {Omit<View, "session">} view */
export function runbooksPage({ path: [runbook], query, signal }) {
  const page = runbook ? `docs/runbooks/${encodeURIComponent(runbook)}.md` : "docs/troubleshooting.md";
  const load = async () => {
    const response = await fetch(`/console/${page}`, { signal }).catch(() => Promise.reject(unreachable()));
    if (!response.ok) throw errorOf(response.status, "");
    const blocks = markdown(await response.text(), (text, target) => link(page, text, target));
    const wanted = blocks.find(({ dataset }) => dataset.anchor === query.get("at"));
    // By then the article is in the document.
    requestAnimationFrame(() => {
      (wanted ?? blocks[0])?.focus({ preventScroll: true });
      wanted?.scrollIntoView();
    });
    return h("article", "card manual", blocks);
  };
  return [
    runbook && h("p", "", h("a", { href: href("runbooks") }, "← All runbooks")),
    loaded(signal, load),
    h(
      "p",
      "muted small",
      "A path in brackets is a page of the full manual, which the package installs in /usr/share/doc/entangle-store.",
    ),
  ];
}

/**
 * @param {string} page The path of the page that has the link.
 * @param {Child} text
 * @param {string} target
 */
function link(page, text, target) {
  if (/^https?:/.test(target)) return h("a", { href: target, rel: "noreferrer" }, text);
  const { pathname, hash } = new URL(target, `${location.origin}/${page}`);
  const path = pathname.slice(1) + hash;
  const address = manualHref(path);
  return address ? h("a", { href: address }, text) : [text, h("span", "muted small", ` [${path}]`)];
}
