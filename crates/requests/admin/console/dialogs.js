// Forms, modal dialogs and confirmations.

import { fill, h } from "./dom.js";
import { button, explain, notice } from "./ui.js";

/** @typedef {import("./dom.js").Attributes} Attributes */
/** @typedef {(name: string) => string} Values The text of a field, without spaces around it. */

/**
 * @typedef {object} DialogOptions
 * @property {string} title
 * @property {string} action The label of the submit button.
 * @property {string} [dismissal] The label of the other button.
 * @property {boolean} [wide]
 * @property {Promise<unknown>} [ready] The form cannot be submitted until this settles.
 */

let lastId = 0;

/**
 * @param {string} label
 * @param {HTMLElement} control
 * @param {Child} [hint]
 */
export function labelled(label, control, hint) {
  const id = (control.id = `field-${++lastId}`);
  if (hint) control.setAttribute("aria-describedby", `${id}-hint`);
  return h(
    "div",
    "field",
    h("label", { for: id }, label),
    control,
    hint && h("p", { id: `${id}-hint`, class: "muted small" }, hint),
  );
}

/**
 * @param {string} label
 * @param {Attributes} attributes
 * @param {Child} [hint]
 */
export const field = (label, attributes, hint) =>
  labelled(
    label,
    h("input", { autocomplete: "off", autocapitalize: "none", spellcheck: "false", ...attributes }),
    hint,
  );

/**
 * @param {string} label
 * @param {Attributes} attributes
 * @param {string} text
 * @param {Child} [hint]
 */
export const textArea = (label, attributes, text, hint) =>
  labelled(label, h("textarea", { rows: 5, spellcheck: "false", ...attributes }, text), hint);

/**
 * The entries of a text area that has one on each line. New ones lose the spaces around them; stored ones stay as they are.
 * @param {string} text
 * @param {string[]} stored
 */
export function linesOf(text, stored) {
  const lines = text.split(/\r?\n/);
  if (lines.join("\n") === stored.join("\n")) return stored;
  return lines.map((line) => (stored.includes(line) ? line : line.trim())).filter(Boolean);
}

/**
 * @param {Attributes} attributes
 * @param {[value: string, text: string][]} options
 * @param {string} [chosen]
 */
export const select = (attributes, options, chosen) =>
  h("select", attributes, ...options.map(([value, text]) => h("option", { value, selected: value === chosen }, text)));

/**
 * @param {Child} label
 * @param {Attributes} attributes
 */
export const checkbox = (label, attributes) =>
  h("label", "checkbox", h("input", { type: "checkbox", ...attributes }), label);

/**
 * @param {string} legend
 * @param {Child[]} fields
 */
export const fieldset = (legend, ...fields) => h("fieldset", "section", h("legend", "", legend), fields);

/**
 * A form that shows a failure of `submit` above its buttons.
 * @param {Child} fields
 * @param {Child} buttons
 * @param {(values: Values, data: FormData) => Promise<unknown>} submit
 */
export function form(fields, buttons, submit) {
  const alert = h("div", { role: "alert" });
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const submitter = element.querySelector("[type=submit]");
    if (!submitter || submitter.ariaBusy) return;
    submitter.ariaBusy = "true";
    fill(alert);
    const data = new FormData(element);
    await submit((name) => String(data.get(name) ?? "").trim(), data).catch((error) => {
      fill(alert, notice("bad", "", explain(error)));
      // In a long dialog, Enter submits from a field that is far above the message.
      alert.scrollIntoView({ block: "nearest" });
    });
    submitter.ariaBusy = null;
  };
  const element = h("form", { onsubmit }, fields, alert, h("div", "actions", buttons));
  return element;
}

/** @param {string} label */
export const submitButton = (label, style = "primary") =>
  h("button", { type: "submit", class: `button ${style}` }, label);

/**
 * @param {string} title
 * @param {(close: () => void) => Child} content
 */
function open(title, content) {
  const id = `dialog-${++lastId}`;
  /** @type {HTMLDialogElement} */
  const dialog = h("dialog", { "aria-labelledby": id, onclose: () => dialog.remove() }, h("h2", { id }, title));
  dialog.append(
    h(
      "div",
      "stack",
      content(() => dialog.close()),
    ),
  );
  document.body.append(dialog);
  dialog.showModal();
  // The focus may be on a button at the end, and a long dialog would open scrolled to it.
  dialog.scrollTop = 0;
  return dialog;
}

/**
 * A dialog with a result.
 * @param {string} title
 * @param {Child[]} content
 */
export function show(title, ...content) {
  open(title, (close) => [content, h("div", "actions", button("Done", close, { style: "primary" }))]);
}

/**
 * A dialog with a form. It stays open if `submit` fails.
 * @param {DialogOptions & { style?: string }} options
 * @param {Child} fields
 * @param {(values: Values, data: FormData) => Promise<unknown>} submit
 */
export function ask({ title, action, dismissal = "Cancel", style, wide, ready }, fields, submit) {
  const submitter = submitButton(action, style);
  submitter.disabled = !!ready;
  void ready?.finally(() => (submitter.disabled = false));
  const dialog = open(title, (close) =>
    form(fields, [button(dismissal, close), submitter], (values, data) => submit(values, data).then(close)),
  );
  dialog.classList.toggle("wide", !!wide);
  return dialog;
}

/**
 * Asks before a destructive action. With `typed`, the user must type that name first. `details` follow the consequence.
 * @param {DialogOptions & { typed?: string, details?: Child }} options
 * @param {Child} consequence
 * @param {() => Promise<unknown>} act
 */
export function confirm({ typed, details, ...options }, consequence, act) {
  const fields = [
    h("p", "", consequence),
    details,
    typed && field(`Type ${typed} to confirm`, { name: "typed", required: true }),
  ];
  return ask({ ...options, style: "danger" }, fields, async (values) => {
    if (typed && values("typed") !== typed) throw new Error(`Type ${typed} exactly, or cancel.`);
    await act();
  });
}
