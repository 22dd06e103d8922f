// The ledger: its signed head, its witnesses, and a verifier for receipts.

import { ApiError, getText, unless, verify } from "../api.js";
import { status } from "../cluster.js";
import { form, labelled, submitButton } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { ago, capitalized, count } from "../format.js";
import { saveText } from "../s3.js";
import { badge, button, card, empty, facts, heading, live, name, notice, table } from "../ui.js";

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
        { title: "Ledger head", actions: [save("Trust file", "policy"), save("Checkpoint", "checkpoint")] },
        live(signal, 2000, () => head(signal)),
      ),
      card({ title: "Verify a receipt" }, verifier()),
    ),
    session.monitor &&
      card(
        { title: "Witnesses", note: "Parties outside the cluster that cosign the ledger" },
        live(signal, 1000, witnesses),
      ),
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
      "Trust file (optional)",
      h("input", { type: "file", name: "policy" }),
      "The keys that you trust. The default is the cluster’s current trust file.",
    ),
  ];
  const submit = form(fields, submitButton("Verify"), async (_, data) => {
    fill(result);
    const verdict = await verify(
      await readFile(data.get("receipt")),
      (await readFile(data.get("policy"))) || undefined,
    );
    const advice = "A receipt from before a change of members needs the trust file of its time.";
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
  if (file.size > FILE_BYTES_MAX)
    throw new ApiError(400, "", `${file.name} is too large to be a receipt or a trust file.`);
  const bytes = new Uint8Array(await file.arrayBuffer());
  // PowerShell saves text as UTF-16.
  return new TextDecoder(bytes[0] === 0xff && bytes[1] === 0xfe ? "utf-16le" : "utf-8").decode(bytes);
}
