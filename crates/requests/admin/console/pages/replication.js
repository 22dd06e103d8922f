// The copies of buckets in other stores: their state, their refused and held objects, and the actions on them.

import { get, native } from "../api.js";
import { lagOf, nameOf, problemsOfCopy, stateOf } from "../copies.js";
import { ask, confirm, show } from "../dialogs.js";
import { h } from "../dom.js";
import { bytes, count, counted } from "../format.js";
import { withLinks } from "../manual.js";
import { removeRules } from "../replication-rules.js";
import { reload } from "../router.js";
import { badge, button, card, empty, live, name, notice, table, toast } from "../ui.js";
import { startCopy } from "./replication-form.js";

/** Refused or held objects that a notice names. A dialog has the others. */
const NAMED_MAX = 5;

/**
 * The buttons stay while the page is redrawn, so their actions get only what their labels say.
 * @typedef {{ bucket: string, target: string }} Which
 */

/**
 * @param {Session} session
 * @param {AbortSignal} signal
 */
export function liveCopies(session, signal) {
  return live(signal, 2000, async () => {
    /** @type {Replication} */
    const { copies } = await get("replication", signal);
    const head = {
      title: "Replication",
      note: "Plain copies of buckets in other S3 stores. The lag is the age of the oldest change that is not copied",
      actions: session.admin && button("Start a copy", () => startCopy(signal), { icon: "plus" }),
    };
    if (!copies.length)
      return card(head, empty("vault", "No bucket has a copy", "A copy can be read without Entangle."));
    const rows = copies.map((copy) => row(copy, session));
    return [
      card(
        head,
        table(
          [
            ["Bucket", "wide"],
            ["State", "key"],
            ["Lag", "number"],
            ["Sent", "number"],
            ["Actions", "tools"],
          ],
          rows,
        ),
      ),
      copies.map((copy) => notices(copy, session)),
    ];
  });
}

/**
 * @param {BucketCopy} copy
 * @param {Session} session
 */
function row(copy, session) {
  const { bucket, target, destination, compared } = copy;
  const [{ tone, word }, about] = [stateOf(copy), `the ${nameOf(copy)}`];
  return [
    [
      h("strong", "", name(bucket)),
      h("div", "muted small", "Target ", name(target), destination && [", at ", name(destination)]),
    ],
    [badge(tone, word), compared != null && h("div", "muted small", `${counted(compared, "key")} compared`)],
    lagOf(copy),
    `${counted(copy.objects, "object")}, ${bytes(copy.bytes)}`,
    session.admin && [
      button("Resync", () => resync({ bucket, target }), { style: "quiet", about }),
      button("Stop", () => stop({ bucket, target }), { style: "quiet caution", about }),
    ],
  ];
}

/**
 * @param {BucketCopy} copy
 * @param {Session} session
 */
function notices(copy, session) {
  const { bucket, target } = copy;
  const about = `of the ${nameOf(copy)}`;
  return problemsOfCopy(copy).map(({ kind, title, advice, page }) => {
    const explanation = h("p", "", name(advice.replace(/\.?$/, ".")), withLinks(` See ${page}.`));
    if (kind !== "refused" && kind !== "held") return notice(kind === "stalled" ? "bad" : "warn", title, explanation);
    const actions = [
      copy[kind] > NAMED_MAX && button(`List ${kind} objects`, () => listAll({ bucket, target }, kind), { about }),
      kind === "held" &&
        button("Overwrite held objects", () => overwrite({ bucket, target }), { style: "caution", about }),
    ];
    const details = session.admin && [objects(copy, kind, NAMED_MAX), h("div", "actions", actions)];
    return notice("bad", title, h("div", "stack tight", explanation, details));
  });
}

/**
 * @param {BucketCopy} copy
 * @param {"refused" | "held"} kind
 * @param {number} limit
 */
function objects(copy, kind, limit) {
  const named = copy.problems.filter(({ held }) => held === (kind === "held")).slice(0, limit);
  const items = named.map(({ key, reason }) => h("li", "", h("code", "", name(key)), ": ", name(reason)));
  const more = copy[kind] - named.length;
  return h("ul", "keys", items, more > 0 && h("li", "", `And ${count(more)} more`));
}

/**
 * @param {Which} which
 * @param {"refused" | "held"} kind
 */
async function listAll(which, kind) {
  const copy = await readCopy(which);
  const check = h("code", "", `entangle replication check s3://${which.bucket}`);
  const hint = h("p", "muted", check, " lists every object whose copy differs.");
  show(`${counted(copy[kind], `${kind} object`)} of ${which.bucket}`, hint, objects(copy, kind, Infinity));
}

/** @param {Which} which */
function resync(which) {
  const effect =
    "This compares every key on both sides, sends what differs, and tries refused objects again. " +
    "Held objects stay as they are. The other store may charge for the requests.";
  ask({ title: `Resync the ${nameOf(which)}?`, action: "Resync" }, h("p", "", effect), () => compare(which, false));
}

/** @param {Which} which */
async function overwrite(which) {
  const copy = await readCopy(which);
  const consequence = [
    ["This replaces every object in ", name(copy.destination), " that is newer than its source. "],
    "Where the rules pass deletions on, it also deletes the objects that the bucket lacks. ",
    h("strong", "", "After a restore, these may be the only copies of lost writes."),
  ];
  const details = objects(copy, "held", NAMED_MAX);
  const title = `Overwrite ${counted(copy.held, "held object")}?`;
  confirm({ title, action: "Overwrite", typed: which.bucket, details }, consequence, () => compare(which, true));
}

/**
 * @param {Which} which
 * @param {boolean} overwrite
 */
async function compare(which, overwrite) {
  await native("POST", "replication", { resync: { ...which, overwrite } });
  toast("good", "The comparison has begun.");
}

/** @param {Which} which */
function stop({ bucket, target }) {
  const consequence = [
    "This removes the bucket's rules for this target. The copy stays as it is, without the changes that still wait. ",
    ["The target keeps its key until you run ", h("code", "", `entangle target remove ${target}`), "."],
  ];
  confirm({ title: `Stop the ${nameOf({ bucket, target })}?`, action: "Stop" }, consequence, () =>
    removeRules(bucket, target).then(reload),
  );
}

/** @param {Which} which */
async function readCopy({ bucket, target }) {
  /** @type {Replication} */
  const { copies } = await get("replication");
  const copy = copies.find((copy) => copy.bucket === bucket && copy.target === target);
  if (!copy) throw new Error("This copy has been stopped.");
  return copy;
}
