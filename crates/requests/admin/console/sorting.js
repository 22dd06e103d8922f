// The menu that sorts a list, and the orders that it offers.

import { select } from "./dialogs.js";

/**
 * By the value in the page's address. The empty value is the order in which the rows come.
 * @template Row
 * @typedef {Record<string, { label: string, rank?: (row: Row) => number | null | undefined }>} Orders
 */

/**
 * @template Row
 * @param {Orders<Row>} orders
 * @param {string} chosen
 * @param {(order: string) => void} choose
 */
export function sortMenu(orders, chosen, choose) {
  const options = Object.entries(orders).map(([value, { label }]) => /** @type {[string, string]} */ ([value, label]));
  const menu = select({ class: "sort", "aria-label": "Sort by", onchange: () => choose(menu.value) }, options, chosen);
  return menu;
}

/**
 * The rows with the highest rank first. Those whose rank is unknown come last.
 * @template Row
 * @param {Row[]} rows
 * @param {Orders<Row>} orders
 * @param {string} chosen
 */
export function sorted(rows, orders, chosen) {
  const rankOf = (/** @type {Row} */ row) => orders[chosen]?.rank?.(row) ?? -Number.MAX_VALUE;
  return rows.toSorted((one, other) => rankOf(other) - rankOf(one));
}
