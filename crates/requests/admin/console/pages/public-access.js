// The form that makes a bucket or some of its prefixes public, and sets the switches that block public access.

import { request, textOf, unless } from "../api.js";
import { ask, checkbox, fieldset, labelled, linesOf, select, textArea } from "../dialogs.js";
import { counted } from "../format.js";
import { publicPrefixes, withPublicPrefixes } from "../public-policy.js";
import { reload } from "../router.js";
import { address, call, sendDocument, xml } from "../s3.js";
import { explain, notice } from "../ui.js";

/** The switches of a public access block. */
export const BLOCKS = {
  BlockPublicAcls: "Refuse new public ACLs",
  IgnorePublicAcls: "Ignore existing public ACLs",
  BlockPublicPolicy: "Refuse a new public policy",
  RestrictPublicBuckets: "Ignore an existing public policy",
};

/**
 * @param {string} bucket
 * @param {(change: Promise<unknown>) => Promise<void>} saved
 */
export async function editPublicAccess(bucket, saved) {
  const stored = await read(bucket);
  const { prefixes, others, open } = publicPrefixes(stored.policy, bucket);
  const acl = await unless(call("GET", address(bucket, "", { acl: "" })), 403);
  const sources = [
    open > 0 && `${counted(open, "other statement")} of the policy`,
    acl?.textContent?.includes("global/AllUsers") && "the bucket’s ACL",
  ].filter(Boolean);
  /** @type {[string, string][]} */
  const scopes = [
    ["none", sources.length ? "Nothing more" : "Nothing"],
    ["prefixes", "The objects under some prefixes"],
    ["all", "All objects"],
  ];
  const revival = checkbox("Let those other statements take effect too", { name: "revive" });
  revival.hidden = !open || !stored.blocks.includes("RestrictPublicBuckets");
  const scopeBefore = prefixes.includes("") ? "all" : prefixes.length ? "prefixes" : "none";
  const named = prefixes.filter(Boolean);
  const list = textArea(
    "Prefixes",
    { name: "prefixes", rows: 3, placeholder: "public/" },
    named.join("\n"),
    "One on each line. End a folder with a slash: “public” also opens “public-drafts/”.",
  );
  const onchange = () => void (list.hidden = scope.value !== "prefixes");
  const scope = select({ name: "scope", onchange }, scopes, scopeBefore);
  onchange();
  const fields = [
    sources.length > 0 &&
      notice(
        "warn",
        "Other settings also allow access without a key",
        `This form does not change ${sources.join(", or ")}. To close the bucket, tick all four boxes under “Block public access”.`,
      ),
    labelled(
      "Anyone may read",
      scope,
      "Without a key, by the bucket policy. An object’s own ACL can also make it public.",
    ),
    list,
    others > 0 &&
      notice(
        "info",
        "",
        `The form cannot show ${counted(others, "other statement")} of the policy, which may allow or deny more. `,
        "Saving keeps that unchanged, and applies it to the keys and roles that have its names now.",
      ),
    fieldset(
      "Block public access",
      Object.entries(BLOCKS).map(([value, label]) =>
        checkbox(label, { name: "block", value, checked: stored.blocks.includes(value) }),
      ),
    ),
    revival,
  ];
  ask({ title: "Public access", action: "Save" }, fields, async (_, data) => {
    const entered = linesOf(String(data.get("prefixes")), named);
    if (scope.value === "prefixes" && !entered.length) throw new Error("Enter at least one prefix.");
    const all = scopeBefore === "all" ? prefixes : [""];
    const wanted = { all, prefixes: entered }[scope.value] ?? [];
    const blocks = data.getAll("block").map(String);
    const opens = wanted.some((prefix) => !prefixes.includes(prefix));
    if (opens && (blocks.includes("BlockPublicPolicy") || blocks.includes("RestrictPublicBuckets"))) {
      throw new Error("A public policy is blocked. Clear the two boxes about policies to make these objects public.");
    }
    const isSame = !opens && prefixes.every((prefix) => wanted.includes(prefix));
    const wasBlocked = stored.blocks.includes("BlockPublicPolicy") && blocks.includes("BlockPublicPolicy");
    if (!isSame && wanted.length && wasBlocked) {
      throw new Error(`The policy would still be public. Clear “${BLOCKS.BlockPublicPolicy}” to change it.`);
    }
    if (!revival.hidden && !blocks.includes("RestrictPublicBuckets") && !data.has("revive")) {
      throw new Error(
        "Other public statements would take effect. Edit the bucket policy first, or tick the box that allows it.",
      );
    }
    const policy = isSame ? stored.policy : withPublicPrefixes(stored.policy, bucket, wanted);
    if (JSON.stringify(await read(bucket)) !== JSON.stringify(stored)) {
      throw new Error(
        "Someone else has changed these settings, so nothing was saved. Cancel, and open the form again.",
      );
    }
    await saved(write(bucket, stored, { policy, blocks }));
  });
}

/**
 * @param {string} bucket
 * @param {string[]} blocks The switches that are on.
 */
export function setBlocks(bucket, blocks) {
  const target = address(bucket, "", { publicAccessBlock: "" });
  if (!blocks.length) return request("DELETE", target);
  const switches = Object.keys(BLOCKS).map((name) => xml(name, String(blocks.includes(name))));
  return sendDocument("PUT", target, xml("PublicAccessBlockConfiguration", switches));
}

/** @param {string} bucket */
async function read(bucket) {
  const [policy, block] = await Promise.all([
    unless(request("GET", address(bucket, "", { policy: "" })), 404),
    unless(call("GET", address(bucket, "", { publicAccessBlock: "" })), 404),
  ]);
  const blocks = Object.keys(BLOCKS).filter((name) => block && textOf(block, name) === "true");
  return { policy: (await policy?.text()) ?? "", blocks };
}

/**
 * S3 has no request that changes both documents. The policy goes first, so that lifting a block does not briefly open what the
 * new policy closes. Only the switch that would refuse the policy is lifted before it.
 * @param {string} bucket
 * @param {Awaited<ReturnType<typeof read>>} stored Follows what was written, so that the form can be submitted again.
 * @param {Awaited<ReturnType<typeof read>>} wanted
 */
async function write(bucket, stored, wanted) {
  const before = JSON.stringify(stored);
  const block = async (/** @type {string[]} */ blocks) => {
    if (blocks.join() !== stored.blocks.join()) await setBlocks(bucket, blocks);
    stored.blocks = blocks;
  };
  try {
    if (wanted.policy !== stored.policy) {
      await block(stored.blocks.filter((name) => name !== "BlockPublicPolicy" || wanted.blocks.includes(name)));
      const target = address(bucket, "", { policy: "" });
      await (wanted.policy ? sendDocument("PUT", target, wanted.policy) : request("DELETE", target));
      stored.policy = wanted.policy;
    }
    await block(wanted.blocks);
  } catch (error) {
    if (JSON.stringify(stored) === before) throw error;
    reload();
    throw new Error(`Only a part of the change was saved. ${explain(error)}`, { cause: error });
  }
}
