// Builds DOM nodes. Strings always become text nodes, so no name or value is ever parsed as markup.

/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: Event) => unknown)>} Attributes */

/**
 * An HTML element. A function as the value of `onclick` and the like becomes a listener.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes | string} attributes A string is the class.
 * @param {Child[]} children
 */
export function h(tag, attributes = {}, ...children) {
  return build(document.createElement(tag), attributes, children);
}

/**
 * An SVG element.
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export function svg(tag, attributes, ...children) {
  return build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * Replaces the children of an element.
 * @param {Element} element
 * @param {Child[]} children
 */
export function fill(element, ...children) {
  element.replaceChildren(...nodes(children));
}

/**
 * Like `fill`, for content that is redrawn periodically. Equal nodes stay, and with them the focus and the selection. A node that
 * stays keeps its old listeners, so a listener must depend only on what its element's attributes and text show.
 * @param {Element} element
 * @param {Child[]} children
 */
export function patch(element, ...children) {
  const wanted = nodes(children);
  const present = [...element.childNodes];
  wanted.forEach((node, index) => {
    const old = present[index];
    if (!old) element.append(node);
    else if (old.isEqualNode(node) || (isBusy(old) && old.textContent === node.textContent)) return;
    else if (old instanceof Element && !old.matches("button") && old.cloneNode().isEqualNode(node.cloneNode())) {
      patch(old, ...node.childNodes);
    } else old.replaceWith(node);
  });
  present.slice(wanted.length).forEach((node) => node.remove());
}

/** @param {Node} node */
const isBusy = (node) => node instanceof Element && !!node.ariaBusy;

/**
 * @template {Element} Built
 * @param {Built} element
 * @param {Attributes | string} attributes
 * @param {Child[]} children
 */
function build(element, attributes, children) {
  for (const [name, value] of Object.entries(typeof attributes === "string" ? { class: attributes } : attributes)) {
    if (typeof value === "function") element.addEventListener(name.slice(2), value);
    else if (value === true) element.setAttribute(name, "");
    else if (value || value === 0) element.setAttribute(name, String(value));
    // An option without this attribute would submit its label.
    else if (name === "value" && value === "") element.setAttribute(name, "");
  }
  element.append(...nodes(children));
  return element;
}

/**
 * @param {Child} child
 * @returns {Node[]}
 */
function nodes(child) {
  if (Array.isArray(child)) return child.flatMap(nodes);
  if (child instanceof Node) return [child];
  return child || child === 0 ? [document.createTextNode(String(child))] : [];
}
