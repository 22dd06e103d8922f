// The ledger: its signed head, its witnesses, its entries, and a verifier for receipts.

import { ApiError, get, getText, target, unless, verify } from "../api.js";
import { status } from "../cluster.js";
import { field, form, labelled, submitButton } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { ago, capitalized, count, moment, words } from "../format.js";
import { objectHref } from "../router.js";
import { saveText } from "../s3.js";
import { badge, button, card, empty, facts, heading, live, loaded, name, notice, table } from "../ui.js";

/** Entries that the list shows at a time. */
const ENTRIES = 25;
const FILE_BYTES_MAX = 200_000;

/** @param {View} view */
export function proofsPage({ session, signal }) {
  const save = (/** @type {string} */ label, /** @type {string} */ route) =>
    button(label, async () => saveText(`cluster.${route}`, await getText(route)), { icon: "download" });
  return [
    heading(
      "Proofs",
      "Every write is an entry in a signed Merkle log. Open an object to see its history and receipts.",
    ),
    h(
      "div",
      "columns",
      card(
        { title: "Ledger head", actions: [save("Policy", "policy"), save("Checkpoint", "checkpoint")] },
        live(signal, 2000, () => head(signal)),
      ),
      card({ title: "Verify a receipt" }, verifier()),
    ),
    session.monitor &&
      card(
        { title: "Witnesses", note: "Parties outside the cluster that cosign the ledger" },
        live(signal, 1000, witnesses),
      ),
    session.admin && card({ title: "Ledger entries" }, entries(signal)),
  ];
}

/** @param {AbortSignal} signal */
async function head(signal) {
  const checkpoint = await unless(getText("checkpoint", signal), 404);
  if (!checkpoint) return empty("proof", "No signed head yet", "It appears once a majority of the members is running.");
  const [origin = "", size, root = "", ...rest] = checkpoint.split("\n");
  const signers = new Set(rest.filter((line) => line.startsWith("— ")).map((line) => line.split(" ")[1] ?? ""));
  signers.delete(origin);
  return facts([
    ["Entries", h("strong", "", count(Number(size)))],
    ["Root hash", h("code", "", root)],
    ["Log", h("code", "", origin)],
    [
      "Cosigned by",
      h(
        "div",
        "inline",
        [...signers].sort().map((signer) => badge("good", signer.replace(/^.*\/replica\//, "replica "))),
      ),
    ],
  ]);
}

async function witnesses() {
  const all = (await status()).witnesses;
  if (!all.length) {
    const advice = [
      "Without one, a majority of the members could rewrite history. Run ",
      h("code", "", "entangle witness"),
      " elsewhere, and start each member with ",
      h("code", "", "--witness"),
      ".",
    ];
    return h("p", "padded muted", h("strong", "", "No witnesses. "), advice);
  }
  const row = (/** @type {Status["witnesses"][0]} */ witness) => [
    [h("strong", "", name(witness.name)), h("div", "muted small", name(witness.url))],
    witness.contradicted
      ? badge("bad", "Contradicts the ledger")
      : witness.trouble
        ? [badge("warn", "Failing"), " ", witness.trouble]
        : badge(witness.size ? "good" : "plain", witness.size ? "Cosigning" : "Waiting"),
    count(witness.size),
    witness.cosigned_ms ? ago(witness.cosigned_ms) : "Never",
  ];
  return table([["Witness"], ["State", "wide"], ["Entries", "number"], ["Last cosigned"]], all.map(row));
}

function verifier() {
  const result = h("div", { role: "status" });
  const fields = [
    labelled("Receipt file", h("input", { type: "file", name: "receipt", required: true })),
    labelled(
      "Policy file (optional)",
      h("input", { type: "file", name: "policy" }),
      "The keys that you trust. The default is the cluster’s current policy.",
    ),
  ];
  const submit = form(fields, submitButton("Verify"), async (_, data) => {
    fill(result);
    const verdict = await verify(
      await readFile(data.get("receipt")),
      (await readFile(data.get("policy"))) || undefined,
    );
    const advice = "A receipt from before a change of members needs the policy of its time.";
    fill(
      result,
      verdict.verified
        ? notice("good", "Verified", name(verdict.sentence))
        : notice("bad", "Not verified", `${capitalized(verdict.reason)}. ${advice}`),
    );
  });
  return h("div", "padded stack", submit, result);
}

/** @param {FormDataEntryValue | null} file */
async function readFile(file) {
  if (!(file instanceof File)) return "";
  if (file.size > FILE_BYTES_MAX) throw new ApiError(400, "", `${file.name} is too large to be a receipt or a policy.`);
  const bytes = new Uint8Array(await file.arrayBuffer());
  // PowerShell saves text as UTF-16.
  return new TextDecoder(bytes[0] === 0xff && bytes[1] === 0xfe ? "utf-16le" : "utf-8").decode(bytes);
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
