// The live feed of changes in a bucket.

import { ApiError, repeat, request, target } from "../api.js";
import { h, patch } from "../dom.js";
import { bytes, time, words } from "../format.js";
import { objectHref } from "../router.js";
import { badge, button, card, empty, failure, name, table } from "../ui.js";

const ROWS_MAX = 100;
/** @type {Record<string, Tone>} */
const TONES = { create: "good", overwrite: "info", attributes: "plain" };

/**
 * @param {View} view
 * @param {string} bucket
 */
export function changesTab({ query, signal }, bucket) {
  const prefix = query.get("prefix") ?? "";
  /** @type {Change[]} */
  let changes = [];
  /** @type {unknown} */
  let error;
  let [position, isConnected, isPaused, isStale] = ["", false, false, true];
  const [feed, state] = [h("div"), h("span", { role: "status" })];

  const watch = async () => {
    // A hidden tab gives up its connection, of which browsers allow six, and later resumes from its position.
    const hidden = new AbortController();
    document.addEventListener("visibilitychange", () => hidden.abort(), { signal: hidden.signal });
    try {
      const options = { signal: AbortSignal.any([signal, hidden.signal]), stream: true };
      const response = await request(
        "GET",
        target("/_entangle/v1/watch", { bucket, prefix, after: position }),
        options,
      );
      [isConnected, error] = [true, undefined];
      await readLines(response, (line) => {
        if (line.startsWith("id: ")) position = line.slice(4);
        if (line.startsWith("data: "))
          [changes, isStale] = [[JSON.parse(line.slice(6)), ...changes.slice(0, ROWS_MAX - 1)], true];
      });
    } catch (failed) {
      if (failed instanceof ApiError && failed.status >= 400 && failed.status < 500) error = failed;
    }
    hidden.abort();
    isConnected = false;
  };
  const row = (/** @type {Change} */ { time_ms, kind, key, length, principal }) => [
    time(time_ms),
    badge(TONES[kind] ?? "warn", words(kind)),
    h("a", { class: "entry", href: objectHref(bucket, key) }, name(key)),
    length == null ? "" : bytes(length),
    name(principal ?? "lifecycle"),
  ];
  const draw = async () => {
    patch(
      state,
      !error &&
        (isPaused ? badge("plain", "Paused") : isConnected ? badge("good", "Live") : badge("warn", "Connecting")),
    );
    if (error) return patch(feed, failure(error));
    if (isPaused || !isStale) return;
    isStale = false;
    const waiting = empty(
      "overview",
      "Waiting for changes",
      "Write or delete an object at any member, and it appears here.",
    );
    patch(
      feed,
      changes.length
        ? table([["Time"], ["Change"], ["Key", "wide"], ["Size", "number"], ["By"]], changes.map(row))
        : waiting,
    );
  };
  const pause = button("Pause", () => {
    isPaused = !isPaused;
    patch(pause, isPaused ? "Resume" : "Pause");
  });
  void repeat(1000, signal, async () => error || watch());
  void repeat(250, signal, draw);
  const note = [`The newest ${ROWS_MAX} changes`, prefix && [" under ", name(prefix)], " since you opened this tab"];
  return card({ title: "Live changes", note, actions: [state, pause] }, feed);
}

/**
 * `EventSource` cannot send the token header, so the stream is read by hand.
 * @param {Response} response
 * @param {(line: string) => void} handle
 */
async function readLines(response, handle) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", chunk; (chunk = (await reader?.read())?.value) !== undefined;) {
    const lines = (rest + chunk).split("\n");
    rest = lines.pop() ?? "";
    lines.forEach(handle);
  }
}
