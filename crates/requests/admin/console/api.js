// Requests to the node: the session, and the S3 and native APIs as the signed-in key.

export const TOKEN = "entangle-csrf-token";
/** A read that takes longer counts as failed. Changes have no limit: adding a member can take minutes. */
const READ_TIMEOUT_MS = 20_000;
/** The native routes that describe or change one group. The others span the cluster, or follow their bucket. */
const OF_ONE_GROUP =
  /^(status|activity|jobs|gateways|members|plan|tokens$|storage|scrub|autopilot|zones|checkpoint|policy|log)/;
// DOMParser needs a Trusted Types policy even for XML. No other code can use or create one.
const xmlPolicy = globalThis.trustedTypes?.createPolicy("s3-xml", { createHTML: (text) => text });

/** @typedef {Record<string, string | number | null | undefined>} Query */
/** @typedef {{ body?: string, headers?: Record<string, string>, signal?: AbortSignal, stream?: boolean }} Options */

/** The group that the user has chosen to look at; empty for that of this node. */
export const chosen = { group: "" };

/**
 * @param {string} route
 * @param {string | number} [group] Instead of the chosen group; empty to let the node decide.
 * @returns {Record<string, string>}
 */
function groupHeader(route, group = OF_ONE_GROUP.test(route) ? chosen.group : "") {
  return group ? { "x-entangle-group": String(group) } : {};
}

/** An S3 error, or the status 0 if no response came. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} code
   * @param {string} message
   */
  constructor(status, code, message) {
    super(message);
    this.status = status;
    this.code = code;
  }
}

export const unreachable = () => new ApiError(0, "Unreachable", "This node does not respond.");

/**
 * Turns an error document into an error, and announces the end of the session.
 * @param {number} status
 * @param {string} body
 */
export function errorOf(status, body) {
  const root = body.includes("<Error>") ? parseXml(body) : null;
  if (status === 401) dispatchEvent(new Event("signedout"));
  const fallback = { 403: "Access denied.", 404: "Not found." }[status] ?? `The node returned the status ${status}.`;
  return new ApiError(status, (root && textOf(root, "Code")) || "", (root && textOf(root, "Message")) || fallback);
}

/**
 * Resolves to `undefined` if the request fails with one of these statuses.
 * @template T
 * @param {Promise<T>} request
 * @param {number[]} statuses
 */
export async function unless(request, ...statuses) {
  try {
    return await request;
  } catch (error) {
    if (error instanceof ApiError && statuses.includes(error.status)) return undefined;
    throw error;
  }
}

export const tokenHeader = () => ({ "x-csrf-token": localStorage.getItem(TOKEN) ?? "" });

/**
 * A request to a route of the console.
 * @param {string} method
 * @param {string} route
 * @param {Options} options
 */
async function send(method, route, { body, headers, signal, stream } = {}) {
  const limit = method === "GET" && !stream ? [AbortSignal.timeout(READ_TIMEOUT_MS)] : [];
  const init = { method, body, headers: { ...headers, ...tokenHeader() } };
  const response = await fetch(`/console/${route}`, {
    ...init,
    signal: AbortSignal.any(signal ? [signal, ...limit] : limit),
  }).catch(() => Promise.reject(unreachable()));
  const status = Number(response.headers.get("x-console-status") ?? response.status);
  if (status >= 400) throw errorOf(status, await response.text());
  return response;
}

/**
 * An S3 or native request.
 * @param {string} method
 * @param {string} target From `target`.
 * @param {Options} [options]
 */
export const request = (method, target, options) => send(method, `api?${target}`, options);

/**
 * The path and query of a request.
 * @param {string} path Already encoded.
 * @param {Query} query
 */
export function target(path, query = {}) {
  const pairs = Object.entries(query).flatMap(([name, value]) =>
    value == null ? [] : `${name}=${encode(String(value))}`,
  );
  return pairs.length ? `${path}?${pairs.join("&")}` : path;
}

/**
 * Percent-encodes all that a browser might, so that the node sees the text that a download ticket covers.
 * @param {string} text
 */
export function encode(text) {
  return encodeURIComponent(text).replace(/[!'()*]/g, (char) => `%${char.charCodeAt(0).toString(16).toUpperCase()}`);
}

/**
 * A native route with JSON in both directions.
 * @template T
 * @param {string} method
 * @param {string} route
 * @param {unknown} [body]
 * @param {AbortSignal} [signal]
 * @param {string | number} [group] See `groupHeader`.
 * @returns {Promise<T>}
 */
export async function native(method, route, body, signal, group) {
  const options = { body: JSON.stringify(body), headers: groupHeader(route, group), signal };
  return JSON.parse((await (await request(method, `/_entangle/v1/${route}`, options)).text()) || "null");
}

/**
 * @template T
 * @param {string} route
 * @param {AbortSignal} [signal]
 * @param {string | number} [group] See `groupHeader`.
 * @returns {Promise<T>}
 */
export const get = (route, signal, group) => native("GET", route, undefined, signal, group);

/**
 * @param {string} route
 * @param {AbortSignal} [signal]
 * @param {string | number} [group] See `groupHeader`.
 */
export const getText = async (route, signal, group) =>
  (await request("GET", `/_entangle/v1/${route}`, { headers: groupHeader(route, group), signal })).text();

/** @returns {Promise<Session | { principal: null, may_sign_in: boolean, single_sign_on: boolean }>} */
export const readSession = async () => (await send("GET", "session")).json();

/**
 * @param {string} route
 * @param {object} credentials
 * @returns {Promise<Session>}
 */
async function openSession(route, credentials) {
  const { csrf_token, ...session } = await (await send("POST", route, { body: JSON.stringify(credentials) })).json();
  localStorage.setItem(TOKEN, csrf_token);
  return session;
}

/** @param {{ access_key: string, secret_key: string, session_token?: string }} login */
export const signIn = (login) => openSession("session", login);

/** @returns {Promise<{ url: string, ticket: string }>} */
export const beginSignOn = async () => (await send("POST", "sign-on/begin")).json();

/** @param {{ ticket: string, state: string, code: string, iss: string | null }} callback */
export const finishSignOn = (callback) => openSession("sign-on/finish", callback);

/** @param {string} role */
export const switchRole = (role) => openSession("session/role", { role });

/** Without its token the session is unusable, even if the node could not be told. */
export async function signOut() {
  await send("DELETE", "session").catch(() => {});
  localStorage.removeItem(TOKEN);
}

/**
 * @param {{ endpoint: string, bucket: string, key: string, version_id?: string, expires_s: number }} link
 * @returns {Promise<{ url: string }>}
 */
export const presign = async (link) => (await send("POST", "share", { body: JSON.stringify(link) })).json();

/**
 * @param {string} receipt
 * @param {string} [policy] Instead of the current one of the receipt's group.
 * @returns {Promise<Verdict>}
 */
export async function verify(receipt, policy) {
  /** @type {Verdict} */
  const verdict = await (await send("POST", "verify", { body: JSON.stringify({ receipt, policy }) })).json();
  if (verdict.verified || !verdict.group || policy) return verdict;
  return verify(receipt, await getText("policy", undefined, verdict.group));
}

/**
 * The URL of a download. Its ticket stands in for the token header, which a link cannot send.
 * @param {string} target
 */
export async function downloadUrl(target) {
  const utf8 = new TextEncoder();
  const token = utf8.encode(tokenHeader()["x-csrf-token"]);
  const key = await crypto.subtle.importKey("raw", token, { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
  const tag = new Uint8Array(await crypto.subtle.sign("HMAC", key, utf8.encode(target)));
  return `/console/download/${Array.from(tag, (byte) => byte.toString(16).padStart(2, "0")).join("")}?${target}`;
}

/** @param {string} text */
export function parseXml(text) {
  return new DOMParser().parseFromString(xmlPolicy?.createHTML(text) ?? text, "application/xml").documentElement;
}

/**
 * The text of the first descendant with this name; empty if there is none.
 * @param {Element} element
 * @param {string} name
 */
export const textOf = (element, name) => element.getElementsByTagName(name)[0]?.textContent ?? "";

/**
 * Calls `work` again and again until the signal aborts. A hidden tab costs the node nothing.
 * @param {number} intervalMs
 * @param {AbortSignal} signal
 * @param {() => Promise<unknown>} work
 */
export async function repeat(intervalMs, signal, work) {
  while (!signal.aborted) {
    if (!document.hidden) await work();
    await sleep(intervalMs);
  }
}

/** @param {number} ms */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
