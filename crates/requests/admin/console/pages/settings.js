// The settings of a bucket.

import { ApiError, encode, get, native, request, textOf, unless } from "../api.js";
import { ask, confirm, field, textArea } from "../dialogs.js";
import { h } from "../dom.js";
import { publicActions, publicBadge } from "../exposure.js";
import { bytes, counted, placement } from "../format.js";
import { href, reload } from "../router.js";
import { readRules } from "../rule-store.js";
import { address, call, childrenOf, sendDocument, xml } from "../s3.js";
import { badge, button, loaded, name, toast } from "../ui.js";
import { deleteBucket, emptyBucket } from "./bucket-deletion.js";
import { CORS_RULES } from "./cors.js";
import { LIFECYCLE_RULES } from "./lifecycle.js";
import { NOTIFICATION_RULES } from "./notifications.js";
import { BLOCKS, editPublicAccess, setBlocks } from "./public-access.js";
import { rulesPage } from "./rules.js";
import { editPlacement } from "./storage.js";
import { editWebsite } from "./website.js";

const GIB = 1024 ** 3;
const INLINE_LIMIT_MAX = 128 * 1024;

/** Settings that are edited as the documents of the S3 API. */
const DOCUMENTS = {
  policy: {
    title: "Bucket policy",
    example: (/** @type {string} */ bucket) =>
      JSON.stringify(
        {
          Version: "2012-10-17",
          Statement: [
            { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: `arn:aws:s3:::${bucket}/public/*` },
          ],
        },
        null,
        2,
      ),
  },
  website: {
    title: "Website configuration",
    example: () =>
      "<WebsiteConfiguration>\n  <IndexDocument><Suffix>index.html</Suffix></IndexDocument>\n  <ErrorDocument><Key>404.html</Key></ErrorDocument>\n</WebsiteConfiguration>",
  },
};

/**
 * @param {View} view
 * @param {string} bucket
 * @param {Promise<Usage | undefined>} usage
 */
export function settingsTab(view, bucket, usage) {
  const { session, signal, path } = view;
  const ruleKind = [LIFECYCLE_RULES, CORS_RULES, NOTIFICATION_RULES].find(({ format }) => format.setting === path[2]);
  if (ruleKind) return rulesPage(view, bucket, ruleKind);
  const at = (/** @type {string} */ setting) => address(bucket, "", { [setting]: "" });
  const read = (/** @type {string} */ setting) => call("GET", at(setting), { signal });
  /** A key may be allowed to read one setting and not another. */
  const row = async (
    /** @type {string} */ title,
    /** @type {string} */ meaning,
    /** @type {() => Promise<[Child, Child?]>} */ load,
  ) => {
    const [value, action] = (await unless(load(), 403)) ?? [h("span", "muted", "Your key may not see this")];
    return h(
      "div",
      "setting",
      h("div", "", h("h2", "", title), h("p", "muted", meaning)),
      h("div", "", value),
      h("div", "actions", action),
    );
  };
  const toggle = (/** @type {boolean} */ isOn) => badge(isOn ? "good" : "plain", isOn ? "On" : "Off");
  const rulesRow = (/** @type {import("./rules.js").RuleKind} */ { title, format }, /** @type {string} */ meaning) =>
    row(title, meaning, async () => {
      const page = href(`buckets/${bucket}/settings/${format.setting}`);
      const link = h("a", { class: "button", href: page, "aria-label": `Edit ${title}` }, "Edit");
      try {
        const { elements } = await readRules(bucket, format, signal);
        const { length } = elements.filter((element) => format.ruleTags.includes(element.tagName));
        return [length ? counted(length, "rule") : h("span", "muted", "None"), link];
      } catch (error) {
        if (error instanceof ApiError && error.status === 403) throw error;
        return [badge("warn", "Could not be read"), link];
      }
    });
  const load = async () => {
    const rows = await Promise.all([
      row("Versioning", "Keeps the old version when an object is overwritten or deleted.", async () => {
        const state = textOf(await read("versioning"), "Status");
        const suspend = () =>
          confirm(
            { title: "Suspend versioning?", action: "Suspend" },
            "Existing versions stay. New writes no longer keep what they replace.",
            () => saved(setVersioning(bucket, "Suspended")),
          );
        const action =
          state === "Enabled"
            ? button("Suspend", suspend, { about: "versioning" })
            : button("Turn on", () => saved(setVersioning(bucket, "Enabled")), { about: "versioning" });
        return [state === "Suspended" ? badge("warn", state) : toggle(state === "Enabled"), action];
      }),
      row("Encryption", "Encrypts new objects at rest with AES-256.", async () => {
        const found = await unless(read("encryption"), 404);
        const isKms = found && textOf(found, "SSEAlgorithm") === "aws:kms";
        const key = isKms ? textOf(found, "KMSMasterKeyID") || "alias/aws/s3" : "";
        const turnOff = () =>
          confirm(
            { title: "Turn off encryption?", action: "Turn off" },
            "New objects are stored in plaintext. Existing ones stay encrypted.",
            () => saved(request("DELETE", at("encryption"))),
          );
        const turnOn = () => saved(setEncryption(bucket, ""));
        const chooseKey = () =>
          ask(
            { title: "Default KMS key", action: "Save" },
            field("Key ID", { name: "key", value: key }, "A registered KMS key, or empty for the cluster's own key."),
            (value) => saved(setEncryption(bucket, value("key"))),
          );
        return [
          [toggle(!!found), key && h("div", "muted small", "KMS key ", name(key))],
          [
            button("Choose key", chooseKey, { about: "for encryption" }),
            button(found ? "Turn off" : "Turn on", found ? turnOff : turnOn, { about: "encryption" }),
          ],
        ];
      }),
      row("Object lock", "Lets clients protect versions from deletion.", async () => [
        toggle(!!(await unless(read("object-lock"), 404))),
      ]),
      row("Quota", "Refuses writes beyond a size or a number of objects.", async () => {
        const { quota } = (await usage) ?? {};
        const limits = [
          quota?.bytes != null && bytes(quota.bytes),
          quota?.objects != null && counted(quota.objects, "object"),
        ].filter(Boolean);
        return [
          limits.join(", ") || h("span", "muted", quota ? "None" : "Unknown"),
          session.admin && button("Edit", () => editQuota(bucket, quota), { about: "quota" }),
        ];
      }),
      row("Inline limit", "New objects up to this size are stored on every member.", async () => {
        const known = await usage;
        if (!known) return [h("span", "muted", "Unknown")];
        const own = known.inline_limit;
        const group = known.shards?.[0]?.group.id ?? 1;
        /** @type {StorageDocument | undefined} */
        const storage = own == null && session.monitor ? await get("storage", signal, group) : undefined;
        const limit = storage ? (storage.default_inline_limit ?? INLINE_LIMIT_MAX) : own;
        return [
          limit == null ? "The cluster default" : [bytes(limit), own == null && h("span", "muted", " (default)")],
          session.admin && button("Edit", () => editInlineLimit(bucket, own), { about: "inline limit" }),
        ];
      }),
      row("Ignore leading slashes", "A request for /key addresses key, as in MinIO.", async () => {
        const known = await usage;
        if (!known) return [h("span", "muted", "Unknown")];
        const isOn = !!known.ignores_leading_slash;
        const change = () => saved(native("PUT", `leading-slashes/${encode(bucket)}`, { ignore: !isOn }));
        const turnOff = () =>
          confirm(
            { title: "Keep leading slashes?", action: "Turn off" },
            "Applications that send keys with a leading slash will no longer find their objects.",
            change,
          );
        const about = "ignoring leading slashes";
        return [
          toggle(isOn),
          session.admin && button(isOn ? "Turn off" : "Turn on", isOn ? turnOff : change, { about }),
        ];
      }),
      session.monitor &&
        row("Placement", "Where objects over the inline limit are stored.", async () => {
          /** @type {StorageDocument} */
          const storage = await get("storage", signal, (await usage)?.shards?.[0]?.group.id ?? 1);
          const own = Object.hasOwn(storage.buckets, bucket) ? storage.buckets[bucket] : undefined;
          const action = session.admin && button("Edit", () => editPlacement(storage, bucket), { about: "placement" });
          return [[placement(own ?? storage.default), !own && h("span", "muted", " (default)")], action];
        }),
      row("Public access", "What the ACL and the policy allow to clients without a key.", async () => {
        const known = await usage;
        const block = await unless(read("publicAccessBlock"), 403, 404);
        const isBlocked = !!block && Object.keys(BLOCKS).every((setting) => textOf(block, setting) === "true");
        const blockIt = () =>
          confirm(
            { title: "Block public access?", action: "Block" },
            "Public ACLs and policies stop working at once, also those of single objects, and new ones are refused.",
            () => saved(setBlocks(bucket, Object.keys(BLOCKS))),
          );
        const unblock = () =>
          confirm(
            { title: "Stop blocking public access?", action: "Unblock" },
            "Public ACLs and policies that the bucket and its objects have take effect at once.",
            () => saved(setBlocks(bucket, [])),
          );
        const state = publicActions(known)
          ? h("div", "inline", publicBadge(known), `Anyone can ${publicActions(known)}`)
          : h("span", "muted", known ? "None" : "Unknown");
        return [
          isBlocked ? badge("good", "Blocked") : state,
          [
            button("Edit", () => editPublicAccess(bucket, saved), { about: "public access" }),
            button(isBlocked ? "Unblock" : "Block", isBlocked ? unblock : blockIt, { about: "public access" }),
          ],
        ];
      }),
      row(DOCUMENTS.policy.title, "Grants or denies access, including to anonymous clients.", async () => {
        const root = await unless(read("policyStatus"), 404);
        const isPublic = root && textOf(root, "IsPublic").toLowerCase() === "true";
        return [
          root ? badge(isPublic ? "warn" : "info", isPublic ? "Public" : "Not public") : h("span", "muted", "None"),
          button("Edit", () => editDocument(bucket, "policy"), { about: DOCUMENTS.policy.title }),
        ];
      }),
      rulesRow(LIFECYCLE_RULES, "Expire old objects, versions and unfinished uploads."),
      rulesRow(CORS_RULES, "Let web pages of other origins use the bucket."),
      rulesRow(NOTIFICATION_RULES, "Send events to the targets that an administrator has defined."),
      row("Website", "Serves the public objects to browsers, on the website port of the members.", async () => {
        const root = await unless(read("website"), 404);
        const index = root && textOf(root, "Suffix");
        const note = root && (index ? `Index document ${index}` : `Redirects to ${textOf(root, "HostName")}`);
        return [
          h("div", "inline", toggle(!!root), note && name(note)),
          [
            button("Edit", () => editWebsite(bucket, saved), { about: "website" }),
            button("XML", () => editDocument(bucket, "website"), { about: "of the website" }),
          ],
        ];
      }),
      row("Unfinished uploads", "The parts of multipart uploads take space, and count towards the quota.", async () => {
        const root = await read("uploads");
        const { length } = childrenOf(root, "Upload");
        if (!length) return [h("span", "muted", "None")];
        const more = textOf(root, "IsTruncated") === "true" ? "Over " : "";
        const link = h("a", { class: "button", href: href(`buckets/${bucket}/uploads`) }, "Show uploads");
        return [more + counted(length, "upload"), link];
      }),
      row("Empty this bucket", "Deletes all objects, versions and unfinished uploads.", async () => [
        "",
        button("Empty bucket", () => emptyBucket(bucket), { style: "caution" }),
      ]),
      row("Delete this bucket", "Only an empty bucket can be deleted.", async () => [
        "",
        button("Delete bucket", () => deleteBucket(bucket), { style: "caution" }),
      ]),
    ]);
    return h("div", "", rows);
  };
  return h("div", "card", loaded(signal, load));
}

/**
 * @param {string} bucket
 * @param {"Enabled" | "Suspended"} state
 */
export const setVersioning = (bucket, state) =>
  sendDocument("PUT", address(bucket, "", { versioning: "" }), xml("VersioningConfiguration", [xml("Status", state)]));

/** @param {Promise<unknown>} change */
async function saved(change) {
  await change;
  toast("good", "Saved.");
  reload();
}

/**
 * @param {string} bucket
 * @param {keyof typeof DOCUMENTS} kind
 */
async function editDocument(bucket, kind) {
  const [{ title, example }, target] = [DOCUMENTS[kind], address(bucket, "", { [kind]: "" })];
  const stored = (await (await unless(request("GET", target), 404))?.text()) ?? "";
  const text =
    kind === "policy"
      ? stored
      : stored.replace(/^<\?xml.*?\?>/, "").replace(/(<\/\w+>|<\w+(?: [^>]*)?>(?=<\w))(?=<)/g, "$1\n");
  const hint = `The document of the S3 API.${stored ? " Save an empty text to remove it." : ""}`;
  const editor = textArea(
    kind === "policy" ? "JSON" : "XML",
    { name: "text", rows: 14, placeholder: example(bucket) },
    text,
    hint,
  );
  ask({ title, action: "Save" }, editor, async (value) => {
    if (value("text")) await saved(sendDocument("PUT", target, value("text")));
    else if (stored)
      confirm(
        { title: `Remove the ${title.replace(/^[BW]/, (first) => first.toLowerCase())}?`, action: "Remove" },
        "The change applies at once.",
        () => saved(request("DELETE", target)),
      );
  });
}

/**
 * @param {string} bucket
 * @param {Usage["quota"] | undefined} quota
 */
function editQuota(bucket, quota) {
  const fields = [
    field("Size in GiB", {
      name: "gib",
      type: "number",
      min: 0,
      step: "any",
      value: quota?.bytes == null ? "" : quota.bytes / GIB,
    }),
    field(
      "Objects",
      { name: "objects", type: "number", min: 0, value: quota?.objects },
      "Leave a field empty for no limit.",
    ),
  ];
  ask({ title: "Quota", action: "Save" }, fields, (value) => {
    const limit = (/** @type {string} */ name, unit = 1) =>
      value(name) ? Math.round(Number(value(name)) * unit) : null;
    return saved(native("PUT", `quotas/${encode(bucket)}`, { bytes: limit("gib", GIB), objects: limit("objects") }));
  });
}

/**
 * @param {string} bucket
 * @param {Usage["inline_limit"]} limit
 */
function editInlineLimit(bucket, limit) {
  const size = field(
    "Size in KiB",
    { name: "kib", type: "number", min: 0, max: 128, step: "any", value: limit == null ? "" : limit / 1024 },
    "Leave it empty for the cluster default. Existing objects stay where they are.",
  );
  ask({ title: "Inline limit", action: "Save" }, [size], (value) => {
    const body = { bytes: value("kib") ? Math.round(Number(value("kib")) * 1024) : null };
    return saved(native("PUT", `inline-limits/${encode(bucket)}`, body));
  });
}

/**
 * @param {string} bucket
 * @param {string} key A KMS key, or empty for SSE-S3.
 */
function setEncryption(bucket, key) {
  const choice = key ? [xml("SSEAlgorithm", "aws:kms"), xml("KMSMasterKeyID", key)] : [xml("SSEAlgorithm", "AES256")];
  const rule = xml("Rule", [xml("ApplyServerSideEncryptionByDefault", choice)]);
  return sendDocument("PUT", address(bucket, "", { encryption: "" }), xml("ServerSideEncryptionConfiguration", [rule]));
}
