// The diagram of members and links, the chart of request rates, and latency bars.

import { pairsOf } from "./cluster.js";
import { h, svg } from "./dom.js";
import { count, microseconds } from "./format.js";

/** @typedef {import("./cluster.js").Member} Member */

/**
 * Members on an ellipse. A relayed link bends towards its relay.
 * @param {Member[]} unordered
 */
export function diagram(unordered) {
  const members = unordered.toSorted((a, b) => a.region.localeCompare(b.region));
  const [width, total] = [480, members.length];
  const height = total > 3 ? 330 : 270;
  const positionOf = (/** @type {Member} */ member) => {
    const angle = 2 * Math.PI * (members.indexOf(member) / total - (total === 2 ? 0.5 : 0.25));
    const [centre, radius] = total === 3 ? [163, 128] : [height / 2 + (total % 2) * 8, height / 2 - 32];
    return total === 1
      ? { x: width / 2, y: height / 2 }
      : { x: width / 2 + 158 * Math.cos(angle), y: centre + radius * Math.sin(angle) };
  };
  const pairs = pairsOf(members).map(({ from, to, state, via, link }) => {
    const [a, b] = [positionOf(from), positionOf(to)];
    const middle = { x: (a.x + b.x) / 2, y: (a.y + b.y) / 2 };
    const bend = via ? positionOf(via) : middle;
    const control = { x: (middle.x + bend.x) / 2, y: (middle.y + bend.y) / 2 };
    const text = {
      down: "down",
      direct: microseconds(link?.round_trip_us),
      relayed: `via ${short(via?.name ?? "relay", 16)}`,
    }[state];
    const [x, y, half] = [(middle.x + control.x) / 2, (middle.y + control.y) / 2, text.length * 3.4 + 9];
    // With more members, the labels of healthy links would cover each other. The Members page lists them all.
    const hasLabel = total <= 5 || state === "relayed";
    return {
      description: `${from.name} to ${to.name}: ${text}`,
      line: svg("path", { class: `link ${state}`, d: `M${a.x} ${a.y}Q${control.x} ${control.y} ${b.x} ${b.y}` }),
      label:
        hasLabel &&
        svg(
          "g",
          { class: `label ${state}` },
          svg("rect", { x: x - half, y: y - 11, width: 2 * half, height: 22, rx: 11 }),
          svg("text", { x, y: y + 4 }, text),
        ),
    };
  });
  const boxes = members.map((member) => {
    const { x, y } = positionOf(member);
    const note = member.up ? (member.own ? "this node" : "") : "down";
    const second = [short(member.region, note ? 20 - note.length : 22), note].filter(Boolean).join(" · ");
    return svg(
      "g",
      {
        class: `member ${member.up ? "up" : "down"}${member.own ? " own" : ""}`,
        transform: `translate(${x - 80} ${y - 24})`,
      },
      svg("title", {}, member.region ? `${member.name} in ${member.region}` : member.name),
      svg("rect", { width: 160, height: 48, rx: 10 }),
      svg("circle", { cx: 14, cy: 17, r: 4 }),
      svg("text", { x: 24, y: 21, class: "title" }, short(member.name, 18)),
      svg("text", { x: 24, y: 37 }, second),
    );
  });
  const label = pairs.map(({ description }) => description).join("; ") || "A single node";
  const attributes = { class: "diagram", viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": label };
  const drawing = svg(
    "svg",
    attributes,
    pairs.map(({ line }) => line),
    pairs.map(({ label }) => label),
    boxes,
  );
  condense(drawing);
  return drawing;
}

/**
 * Narrows each text that is too wide for its box. Widths depend on the installed fonts, and are known only inside the document.
 * @param {SVGElement} drawing
 */
function condense(drawing) {
  document.body.append(drawing);
  const texts = [...drawing.querySelectorAll("text")].map((text) => ({ text, width: text.getComputedTextLength() }));
  drawing.remove();
  for (const { text, width } of texts) {
    const box = Number(text.parentElement?.querySelector("rect")?.getAttribute("width"));
    const limit = box - (text.closest(".member") ? 32 : 12);
    if (width <= limit) continue;
    text.setAttribute("textLength", String(limit));
    text.setAttribute("lengthAdjust", "spacingAndGlyphs");
  }
}

/**
 * Names of nodes tend to differ at their ends, so the middle is dropped.
 * @param {string} text
 * @param {number} length
 */
const short = (text, length) => (text.length > length ? `${text.slice(0, length - 7)}…${text.slice(-6)}` : text);

/** @param {[style: string, values: number[]][]} series Values per second, oldest first. */
export function rateChart(series) {
  const smoothed = series.map(([style, values]) => ({
    style,
    values: values.slice(4).map((_, index) => mean(values.slice(index, index + 5))),
  }));
  const peak = Math.max(2, ...smoothed.flatMap(({ values }) => values));
  const top = roundUp(peak);
  const lines = smoothed
    .filter(({ values }) => values.some(Boolean))
    .map(({ style, values }) => {
      const points = values
        .map(
          (value, index) =>
            `${((index * 100) / (values.length - 1)).toFixed(2)} ${(100 - (value * 100) / top).toFixed(2)}`,
        )
        .join("L");
      return svg(
        "g",
        { class: style },
        svg("path", { class: "area", d: `M0 100L${points}L100 100z` }),
        svg("path", { class: "line", d: `M${points}` }),
      );
    });
  const grid = svg("path", { class: "grid", d: "M0 0H100M0 50H100M0 100H100" });
  return h(
    "div",
    {
      class: "chart muted small",
      role: "img",
      "aria-label": `Requests per second over two minutes, on a scale up to ${top}`,
    },
    h("div", "y-axis", ...[top, top / 2, 0].map((value) => h("span", "", count(value)))),
    h("div", "plot", svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" }, grid, lines)),
    h("div", "x-axis", ...["2 min ago", "1 min ago", "now"].map((text) => h("span", "", text))),
  );
}

/**
 * The top of an axis that reaches this positive value.
 * @param {number} peak
 */
export function roundUp(peak) {
  const magnitude = 10 ** Math.floor(Math.log10(peak));
  return magnitude * ([2, 4, 6, 8].find((step) => step * magnitude >= peak) ?? 10);
}

/** @param {number[]} values */
export const mean = (values) => values.reduce((sum, value) => sum + value, 0) / (values.length || 1);

/**
 * Two bars on one scale: a value above its reference. The table beside them has the figures.
 * @param {number | undefined} value
 * @param {number | undefined} reference
 * @param {number} scale
 * @param {string} style The class that colours the value.
 */
export function bars(value, reference, scale, style = "value") {
  const bar = (/** @type {number | undefined} */ length, /** @type {object} */ attributes) =>
    length != null &&
    svg("rect", { width: `${Math.max(0.5, (100 * length) / (scale || 1)).toFixed(1)}%`, rx: 2, ...attributes });
  return svg(
    "svg",
    { class: "bars", "aria-hidden": "true" },
    bar(value, { height: 8, class: style }),
    bar(reference, { y: 11, height: 5, class: "reference" }),
  );
}

/** @param {[style: string, text: Child][]} entries */
export const legend = (entries) =>
  h("div", "legend muted small", ...entries.map(([style, text]) => h("span", style, text)));
