// A line chart over a period. The pointer and the arrow keys choose the point whose figures the legend shows.

import { legend, roundUp } from "./charts.js";
import { fill, h, svg } from "./dom.js";
import { date, minute } from "./format.js";

/** @typedef {{ label: string, style: string, values: import("./timeline.js").Values }} Series */

/**
 * @param {string} title
 * @param {import("./timeline.js").Period} period
 * @param {Series[]} series
 * @param {(value: number) => string} format
 * @param {number} base The ratio between the units of `format`.
 */
export function timeChart(title, { startMs, stepMs, points }, series, format, base = 1000) {
  const peak = Math.max(...series.flatMap(({ values }) => values.map((value) => value ?? 0)));
  const unit = base ** Math.floor(Math.log(Math.max(1, peak)) / Math.log(base));
  const top = unit * roundUp(peak / unit || 1);
  const xOf = (/** @type {number} */ point) => ((100 * (point + 0.5)) / points).toFixed(2);
  const line = (/** @type {Series} */ { style, values }) => {
    // The segment of no length makes a point between two gaps visible.
    const steps = values.map((value, point) =>
      value === null
        ? ""
        : `${values[point - 1] == null ? "M" : "L"}${xOf(point)} ${(100 - (100 * value) / top).toFixed(2)}h0`,
    );
    return svg("path", { class: `line ${style}`, d: steps.join("") });
  };
  const [cursor, readout] = [svg("path", { class: "cursor" }), h("div", "readout")];
  const newest = Math.max(...series.map(({ values }) => values.findLastIndex((value) => value !== null)));
  let chosen = 0;
  const choose = (/** @type {number} */ point) => {
    chosen = Math.max(0, Math.min(points - 1, point));
    const when = date(startMs + (chosen + 1) * stepMs);
    const figures = series.map(({ label, style, values }) => {
      const value = values[chosen];
      return { label, style, text: value == null ? "–" : format(value) };
    });
    fill(
      readout,
      legend(figures.map(({ label, style, text }) => [style, [h("strong", "", text), ` ${label}`]])),
      h("span", "muted small", when),
    );
    cursor.setAttribute("d", `M${xOf(chosen)} 0V100`);
    plot.ariaValueNow = String(chosen);
    plot.ariaValueText = `${when}: ${figures.map(({ label, text }) => `${text} ${label}`).join(", ")}`;
  };
  const reset = () => choose(newest < 0 ? points : newest);
  const plot = h(
    "div",
    { class: "plot", role: "slider", tabindex: 0, "aria-label": title, "aria-valuemax": points - 1 },
    svg(
      "svg",
      { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
      svg("path", { class: "grid", d: "M0 0H100M0 50H100M0 100H100" }),
      series.map(line),
      cursor,
    ),
  );
  plot.addEventListener("pointermove", ({ clientX }) => {
    const { left, width } = plot.getBoundingClientRect();
    choose(Math.floor((points * (clientX - left)) / width));
  });
  plot.addEventListener("mouseleave", reset);
  plot.addEventListener("keydown", (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1, PageDown: -12, PageUp: 12, Home: -points, End: points }[event.key];
    if (!step || event.altKey) return;
    event.preventDefault();
    choose(chosen + step);
  });
  reset();
  return [
    readout,
    h(
      "div",
      "chart timed muted small",
      h("div", "y-axis", ...[top, top / 2, 0].map((value) => h("span", "", format(value)))),
      plot,
      h(
        "div",
        "x-axis",
        ...[0, 1, 2, 3].map((third) => h("span", "", minute(startMs + (third * points * stepMs) / 3))),
      ),
    ),
  ];
}
