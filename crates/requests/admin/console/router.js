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
