// Addresses inside the console. They are in the URL's fragment, so every page can be bookmarked.

/**
 * @param {string} path
 * @param {Record<string, string | null | undefined>} query Empty values are left out.
 */
export function href(path, query = {}) {
  const pairs = Object.entries(query).flatMap(([name, value]) => (value ? [[name, value]] : []));
  return `#/${path}${pairs.length ? `?${new URLSearchParams(pairs)}` : ""}`;
}

/**
 * @param {string} bucket
 * @param {string} key
 * @param {string} [version]
 */
export function objectHref(bucket, key, version) {
  return href(`buckets/${bucket}/object`, { key, version });
}

export function current() {
  const [path = "", ...query] = location.hash.slice(2).split("?");
  return { path: path.split("/").filter(Boolean), query: new URLSearchParams(query.join("?")) };
}

/** Draws the current page again, with fresh data. */
export function reload() {
  dispatchEvent(new Event("reload"));
}

/** @param {string} address From `href`. */
export function go(address) {
  if (location.hash === address) reload();
  else location.hash = address;
}

/**
 * Stores values in the current entry of the browser's history, where they survive Back and a reload.
 * @param {object} values
 */
export function remember(values) {
  history.replaceState({ ...history.state, ...values }, "");
}

/**
 * Returns to where the user has left a list, and records that place from now on. The browser cannot, because the rows come too late.
 * @param {Element} list With its rows.
 * @param {AbortSignal} signal
 */
export function keepPlace(list, signal) {
  if (signal.aborted) return;
  const { scrollY: top, link } = history.state ?? {};
  if (top) scrollTo(0, top);
  [...list.querySelectorAll("a")].find(({ hash }) => hash === link)?.focus({ preventScroll: true });
  const record = (/** @type {Event} */ { target }) =>
    remember({ scrollY, link: target instanceof Element && list.contains(target) && target.closest("a")?.hash });
  // In the capture phase, the entry is still that of the list.
  addEventListener("click", record, { signal, capture: true });
  addEventListener("beforeunload", record, { signal });
}
