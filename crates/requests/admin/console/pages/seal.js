// The card of the members page that shows whether each member's keys directory is sealed.

import { atMember, membersOf, status } from "../cluster.js";
import { ask, confirm, field } from "../dialogs.js";
import { h } from "../dom.js";
import { words } from "../format.js";
import { reload } from "../router.js";
import { badge, button, card, name, table } from "../ui.js";

/** @typedef {{ state: string, sealed?: boolean, service?: string, key?: string, problem?: string }} Seal */

/**
 * Empty unless a member has a key service or a seal.
 * @param {Session} session
 * @param {AbortSignal} signal
 */
export async function sealCard(session, signal) {
  // The card of the nodes shows this failure.
  const now = await status().catch(() => undefined);
  if (!now) return [];
  const members = membersOf(now);
  const read = async (/** @type {import("../cluster.js").Member} */ member) => {
    const unknown = (/** @type {Error} */ error) => ({ state: "unknown", problem: error.message });
    return {
      member,
      seal: /** @type {Seal} */ (await atMember(now, member, "GET", "seal", { signal }).catch(unknown)),
    };
  };
  const found = await Promise.all(members.map(read));
  if (!found.some(({ seal }) => seal.sealed || seal.service)) return [];
  const isSealed = found.some(({ seal }) => seal.sealed);
  const change = async (/** @type {string} */ method, /** @type {object | undefined} */ body) => {
    /** @type {string[]} */
    const failures = [];
    for (const member of members)
      await atMember(now, member, method, "seal", { body }).catch((error) =>
        failures.push(`${member.name}: ${error.message}`),
      );
    if (failures.length) throw new Error(failures.join(" "));
    reload();
  };
  const sealAll = () => {
    const placeholder = isSealed ? "Unchanged" : "";
    const fields = [
      field("Key", { name: "key", required: !isSealed, placeholder }, "The name of a key in the key service."),
      field(
        "Public recovery key",
        { name: "recovery", required: !isSealed, placeholder },
        "The command entangle seal recovery-key FILE prints it.",
      ),
    ];
    ask({ title: "Seal the keys of all members", action: "Seal" }, fields, (value) =>
      change("POST", { key: value("key") || undefined, recovery: value("recovery") || undefined }),
    );
  };
  const unsealAll = () =>
    confirm(
      { title: "Unseal the keys of all members?", action: "Unseal", typed: "unseal" },
      "A copy of a member's disks will again reveal all secrets and SSE-S3 objects.",
      () => change("DELETE", undefined),
    );
  return card(
    {
      title: "Sealed keys",
      note: "A sealed member of this group needs the key service or the recovery key to start",
      actions: session.admin && [
        button(isSealed ? "Renew" : "Seal", sealAll),
        isSealed && button("Unseal", unsealAll, { style: "quiet caution" }),
      ],
    },
    table(
      [["Member", "wide"], ["State", "key"], ["Service"], ["Key"]],
      found.map(({ member, seal }) => [
        [h("strong", "", name(member.name)), seal.problem && h("div", "muted small", name(seal.problem))],
        badge(seal.problem ? "bad" : seal.sealed ? "good" : "warn", words(seal.state)),
        seal.service ?? "–",
        name(seal.key ?? "–"),
      ]),
    ),
  );
}
