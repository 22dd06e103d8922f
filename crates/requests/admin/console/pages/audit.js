// The audit log: a search of the ledger's entries.

import { get, target } from "../api.js";
import { status } from "../cluster.js";
import { field, form, submitButton } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { count, moment, words } from "../format.js";
import { objectHref } from "../router.js";
import { badge, button, card, empty, heading, loaded, name, table } from "../ui.js";

/** Entries that the list shows at a time. */
const ENTRIES = 25;

/** @param {View} view */
export function auditPage({ signal }) {
  return [
    heading("Audit", "Who changed what, from the signed ledger. Reads are not recorded here."),
    card({ title: "Ledger entries", note: "The newest first" }, entries(signal)),
  ];
}

/** @param {AbortSignal} signal */
function entries(signal) {
  const results = h("div");
  /** @type {(filter: import("../api.js").Query, end: number | undefined) => void} */
  const search = (filter, end) =>
    fill(
      results,
      loaded(signal, async () => {
        const { found, start } = await searchBack(filter, end ?? (await status()).ledger.size, signal);
        const earlier =
          start > 0 &&
          h(
            "div",
            "toolbar pager",
            button("Show earlier entries", () => search(filter, start)),
          );
        if (!found.length)
          return [
            empty(
              "proof",
              "No entry matches",
              start ? `Entries before ${count(start)} have not been searched yet.` : "Try a wider filter.",
            ),
            earlier,
          ];
        return [table([["Entry"], ["When"], ["Change"], ["Object", "wide"], ["By"]], found.map(entryRow)), earlier];
      }),
    );
  const fields = [
    field("Bucket", { name: "bucket" }),
    field("Key prefix", { name: "prefix" }),
    field("Access key or role", { name: "principal" }),
  ];
  const filters = form(fields, submitButton("Search", ""), async (value) =>
    search(
      { bucket: value("bucket") || null, prefix: value("prefix"), principal: value("principal") || null },
      undefined,
    ),
  );
  search({}, undefined);
  return [h("div", "padded filters", filters), results];
}

/**
 * The newest matching entries before an index. The log is searched forwards only, so this tries ever larger windows.
 * @param {import("../api.js").Query} filter
 * @param {number} end
 * @param {AbortSignal} signal
 */
async function searchBack(filter, end, signal) {
  /** @type {LogEntry[]} */
  const found = [];
  let start = end;
  for (let width = 128; start > 0 && found.length < ENTRIES && width <= 32_768; width *= 4) {
    const stop = start;
    /** @type {LogEntry[]} */
    const window = [];
    /** @type {number | null} */
    let from = (start = Math.max(0, stop - width));
    while (from !== null && from < stop) {
      /** @type {{ entries: LogEntry[], next: number | null }} */
      const page = await get(target("log", { ...filter, from, limit: width }), signal);
      window.push(...page.entries.filter(({ index }) => index < stop));
      from = page.next;
    }
    found.push(...window.reverse());
  }
  return { found: found.slice(0, ENTRIES), start: found.length > ENTRIES ? (found[ENTRIES - 1]?.index ?? 0) : start };
}

/** @param {LogEntry} entry */
function entryRow({ index, time_ms, kind, action, outcome, bucket, key, principal }) {
  return [
    count(index),
    moment(time_ms),
    [words(action ?? kind), outcome !== "applied" && [" ", badge("warn", words(outcome))]],
    bucket && key
      ? h("a", { class: "entry", href: objectHref(bucket, key) }, name(`${bucket}/${key}`))
      : name(bucket || key),
    principal ? name(principal) : h("span", "muted", "the cluster"),
  ];
}
