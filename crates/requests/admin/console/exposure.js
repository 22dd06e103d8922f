// Shows what anonymous clients may do in a bucket.

import { badge, notice } from "./ui.js";

/** @param {Usage | undefined} usage */
export function publicBadge(usage) {
  const { list, read, write } = usage?.public ?? {};
  if (write) return badge("bad", "Public write");
  return (read || list) && badge("warn", read ? "Public read" : "Public list");
}

/**
 * What is allowed, such as "list and read"; empty for a private bucket.
 * @param {Usage | undefined} usage
 */
export function publicActions(usage) {
  const actions = /** @type {const} */ (["list", "read", "write"]).filter((action) => usage?.public?.[action]);
  return new Intl.ListFormat("en-GB").format(actions);
}

/**
 * @param {Usage | undefined} usage
 * @param {Child} [advice]
 */
export const publicNotice = (usage, advice) =>
  !!publicActions(usage) &&
  notice(
    usage?.public?.write ? "bad" : "warn",
    "This bucket is public",
    `Anyone can ${publicActions(usage)} some or all of its objects, without a key. `,
    advice,
  );
