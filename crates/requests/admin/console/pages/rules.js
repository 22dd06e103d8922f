// The list of a bucket's lifecycle, CORS or notification rules, with the dialogs that change them. Each change is saved at once.

import { ask, confirm } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { counted } from "../format.js";
import { href } from "../router.js";
import { changeRules, readRules } from "../rule-store.js";
import { badge, button, card, empty, failure, loaded, name, notice, table, toast } from "../ui.js";

/** @typedef {import("../rule-store.js").RuleChange} RuleChange */
/** @typedef {import("../rule-store.js").Unsupported} Unsupported */

/**
 * @typedef {object} RuleKind
 * @property {import("../rule-store.js").RuleFormat} format
 * @property {string} noun Such as "lifecycle rule".
 * @property {string} title
 * @property {string} note
 * @property {string} advice For a bucket without rules.
 * @property {string[]} columns The headings of `RuleSummary.cells`.
 * @property {(view: View, bucket: string) => Promise<RuleEditor>} load
 */

/**
 * @typedef {object} RuleEditor
 * @property {(element: Element) => RuleSummary} summarize
 * @property {(element: Element | undefined) => RuleForm} form Without an element, for a new rule.
 * @property {(elements: Element[]) => Child} [warn] A notice above the list.
 */

/**
 * @typedef {object} RuleSummary
 * @property {string} id
 * @property {Child[]} cells
 * @property {Unsupported} unsupported
 * @property {{ enabled: boolean, toggled: string }} [status] If the rule can be disabled: its XML with the other status.
 */

/** @typedef {{ fields: Child, toXml: (data: FormData) => string }} RuleForm `toXml` throws if the input is not a valid rule. */

/** @typedef {{ element: Element } & RuleSummary} ListedRule */

/**
 * @param {View} view
 * @param {string} bucket
 * @param {RuleKind} kind
 */
export function rulesPage(view, bucket, kind) {
  const load = async () => {
    const [{ elements }, editor] = await Promise.all([
      readRules(bucket, kind.format, view.signal),
      kind.load(view, bucket),
    ]);
    return rulesCard(kind, editor, elements, save, keepFocus);
  };
  const refresh = async () => fill(region, await load().catch((error) => failure(error, refresh)));
  /** The list is also redrawn after a failure, which may be due to a change by someone else. */
  const save = async (/** @type {RuleChange[]} */ changes) => {
    await changeRules(bucket, kind.format, changes).finally(refresh);
    toast("good", "Saved.");
  };
  /** A redraw replaces the button that had the focus. The button in the same position gets it. */
  const keepFocus = (/** @type {() => HTMLDialogElement | Promise<unknown>} */ action) => () => {
    const buttons = () => [...region.querySelectorAll("button")];
    const position = buttons().findIndex((candidate) => candidate === document.activeElement);
    const restore = () => {
      if (document.activeElement !== document.body) return;
      [buttons()[position], ...buttons()].find((candidate) => candidate && !candidate.hidden)?.focus();
    };
    const started = action();
    return started instanceof Promise ? started.finally(restore) : started.addEventListener("close", restore);
  };
  const region = loaded(view.signal, load);
  return [h("p", "", h("a", { href: href(`buckets/${bucket}/settings`) }, "← All settings")), region];
}

/**
 * @param {RuleKind} kind
 * @param {RuleEditor} editor
 * @param {Element[]} elements
 * @param {(changes: RuleChange[]) => Promise<void>} save
 * @param {(action: () => HTMLDialogElement | Promise<unknown>) => () => unknown} keepFocus
 */
function rulesCard(kind, editor, elements, save, keepFocus) {
  const isRule = (/** @type {Element} */ element) => kind.format.ruleTags.includes(element.tagName);
  const rules = elements.filter(isRule).map((element) => ({ element, ...editor.summarize(element) }));
  const others = elements.filter((element) => !isRule(element)).map((element) => element.tagName);
  /** @type {Set<ListedRule>} */
  const selected = new Set();

  const edit = (/** @type {ListedRule | undefined} */ rule) => {
    const { fields, toXml } = editor.form(rule?.element);
    const kept = rule?.unsupported.paths.length ? notice("info", "", unsupportedText(rule.unsupported)) : null;
    const title = `${rule ? "Edit the" : "Add a"} ${kind.noun}`;
    return ask({ title, action: "Save", wide: true }, [kept, fields], async (_, data) =>
      save([{ old: rule?.element, text: toXml(data) }]),
    );
  };
  const remove = (/** @type {ListedRule[]} */ removed) =>
    confirm(
      { title: `Remove ${counted(removed.length, kind.noun)}?`, action: "Remove" },
      [name(removed.map(({ id }) => id).join(", ")), h("br"), "The change applies at once."],
      () => save(removed.map(({ element }) => ({ old: element }))),
    );
  const toggle = (/** @type {ListedRule} */ { id, element, status }) => {
    const change = () => save([{ old: element, text: status?.toggled }]);
    if (status?.enabled) return change();
    const { cells } = editor.summarize(element);
    const details = cells.map((cell, index) => h("div", "", h("strong", "", kind.columns[index]), cell));
    const text = [name(id), " then also applies to existing objects. Those that are due are removed within minutes."];
    return confirm({ title: `Enable this ${kind.noun}?`, action: "Enable", details }, text, change);
  };
  const add = keepFocus(() => edit(undefined));
  // The node refuses a document that names a missing target, so several such rules can only be removed together.
  const removeSelected = button(
    "Remove selected",
    keepFocus(() => remove([...selected])),
    { style: "caution" },
  );
  removeSelected.hidden = true;

  const row = (/** @type {ListedRule} */ rule) => {
    const { id, cells, status, unsupported } = rule;
    const onchange = () => {
      if (!selected.delete(rule)) selected.add(rule);
      removeSelected.hidden = selected.size === 0;
    };
    const action = (/** @type {string} */ label, /** @type {Parameters<typeof keepFocus>[0]} */ act, style = "") =>
      button(label, keepFocus(act), { style: `quiet ${style}`, about: id });
    return [
      h("input", { type: "checkbox", "aria-label": `Select ${id}`, onchange }),
      [
        h(
          "div",
          "inline",
          h("strong", "", name(id)),
          status && (status.enabled ? badge("good", "Enabled") : badge("plain", "Disabled")),
        ),
        unsupported.paths.length > 0 && h("div", "muted small", unsupportedText(unsupported)),
      ],
      ...cells,
      [
        unsupported.isEditable && action("Edit", () => edit(rule)),
        status && action(status.enabled ? "Disable" : "Enable", () => toggle(rule)),
        action("Remove", () => remove([rule]), "caution"),
      ],
    ];
  };
  /** @type {[string, string][]} */
  const columns = kind.columns.map((label) => [label, "key"]);
  return [
    editor.warn?.(elements.filter(isRule)),
    others.length > 0 && notice("info", "", unsupportedText({ paths: others, kept: [], isEditable: true })),
    card(
      {
        title: kind.title,
        note: kind.note,
        actions: [button("Add a rule", add, { icon: "plus", style: "primary" }), removeSelected],
      },
      rules.length
        ? table([["Select", "check"], ["Rule", "key"], ...columns, ["Actions", "tools"]], rules.map(row))
        : empty("bucket", "No rules", kind.advice),
    ),
  ];
}

/** @param {Unsupported} unsupported */
function unsupportedText({ paths, isEditable }) {
  const consequence = isEditable
    ? "Saving keeps that unchanged."
    : "The rule stays as it is; edit it with an S3 client.";
  return `The console's form cannot show ${paths.join(", ")}. ${consequence}`;
}
