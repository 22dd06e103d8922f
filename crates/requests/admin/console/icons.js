// Line icons on a grid of 20 by 20.

import { svg } from "./dom.js";

const CIRCLE = "M10 2.5a7.5 7.5 0 1 0 0 15a7.5 7.5 0 0 0 0-15z";
const PATHS = {
  overview: "M2 10.5h3.5l2.5-6.5 4 12 2.5-5.5H18",
  graph: "M3 3v14h14M6.5 13l3-4.5 3 2.5 4-5.5",
  bucket: "M3.5 5.5c0-3 13-3 13 0s-13 3-13 0l1.6 10c.4 2.4 9.4 2.4 9.8 0l1.6-10",
  proof: "M10 2.5l6.5 2.3v4.7c0 4-2.7 6.6-6.5 8-3.8-1.4-6.5-4-6.5-8V4.8zM7.2 10l2 2 3.6-4",
  autopilot: `${CIRCLE}M13.2 6.8l-1.9 4.5-4.5 1.9 1.9-4.5z`,
  members: "M3 3.5h14v5.5H3zM3 11h14v5.5H3zM6 6.2h.1M6 13.8h.1",
  groups: "M7.5 2.5h5v5h-5zM2.5 12.5h5v5h-5zM12.5 12.5h5v5h-5zM10 7.5V10M5 12.5V10h10v2.5",
  vault: "M6 15.5a3.8 3.8 0 0 1-.6-7.5 4.8 4.8 0 0 1 9.3.6 3.5 3.5 0 0 1-.4 6.9z",
  bell: "M5 8a5 5 0 0 1 10 0v4l1.5 2.5h-13L5 12zM8.3 17.3h3.4",
  key: "M6.5 10a3.5 3.5 0 1 0 0 7 3.5 3.5 0 0 0 0-7zM9 11l7.5-7.5M14 6l2.5 2.5M11.8 8.2l1.7 1.7",
  folder: "M2.5 4.5h5l2 2h8v9.5h-15z",
  file: "M5 2.5h6.5l4 4v11H5zM11.5 2.5v4h4",
  upload: "M10 13V3.5M6 7l4-4 4 4M3.5 13v3.5h13V13",
  download: "M10 3v9.5M6 9l4 4 4-4M3.5 13v3.5h13V13",
  share: "M8.2 11.8l3.6-3.6M9 5.5l1.3-1.3a3.9 3.9 0 0 1 5.5 5.5L14.5 11M11 14.5l-1.3 1.3a3.9 3.9 0 0 1-5.5-5.5L5.5 9",
  trash: "M3.5 5.5h13M8 5.5v-2.5h4v2.5M5 5.5l.8 11.5h8.4l.8-11.5",
  plus: "M10 4v12M4 10h12",
  close: "M5 5l10 10M15 5L5 15",
  copy: "M7 7h10v10H7zM13 7V3H3v10h4",
  refresh: "M16.5 10a6.5 6.5 0 1 1-2.1-4.8M15 2v3.6h-3.6",
  theme: "M16.8 12A7.2 7.2 0 0 1 8 3.2 7.2 7.2 0 1 0 16.8 12z",
  leave: "M8 3.5H3.5v13H8M8 10h9M13.5 6.5L17 10l-3.5 3.5",
  good: `${CIRCLE}M6.8 10.2l2.2 2.2 4.3-4.6`,
  warn: "M10 3l8 13.5H2zM10 8.5v3.3M10 14.2v.1",
  bad: `${CIRCLE}M7.5 7.5l5 5M12.5 7.5l-5 5`,
  info: `${CIRCLE}M10 9.5v4M10 6.6v.1`,
  lock: "M4.5 9h11v8h-11zM7 9V6a3 3 0 0 1 6 0v3",
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export function icon(name) {
  return svg("svg", { class: "icon", viewBox: "0 0 20 20", "aria-hidden": "true" }, svg("path", { d: PATHS[name] }));
}
