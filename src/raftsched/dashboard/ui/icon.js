// Line icons on a 16 by 16 grid. Each status has an icon, so that it can be recognized without its colour.

import { h } from "../lib/dom.js";

const RING = "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2";

export const ICONS = {
  check: "M3.5 8.5l3 3 6-7",
  cross: "M4.5 4.5l7 7m0-7l-7 7",
  retry: "M12.6 10A5 5 0 1 1 12 5l1 1.2m.3-3.2v3.5H9.8",
  skip: "M4 4.5L7.5 8 4 11.5m5-7L12.5 8 9 11.5",
  chevron: "M6 4l4 4-4 4",
  dash: "M4.5 8h7",
  play: "M5.5 3.5l7 4.5-7 4.5z",
  pause: "M5.5 4v8m5-8v8",
  clock: `${RING}m0 3v3l2 1.5`,
  info: `${RING}m0 5.5V11m0-6v.1`,
  warning: "M8 2.5l6 11H2zm0 4.5v2.2m0 2.2v.1",
  menu: "M2.5 4h11m-11 4h11m-11 4h11",
  pulse: "M1.5 8h3l2-5 3 10 2-5h3",
  graph: "M1.5 6h4v4h-4zm9-4h4v4h-4zm0 8h4v4h-4zM5.5 8H8m2.5-4H8v8h2.5",
  stack: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  chip: "M4 4h8v8H4zm2.5-2v2m3-2v2m-3 8v2m3-2v2M2 6.5h2m-2 3h2m8-3h2m-2 3h2",
  gauge: "M3.3 13a6 6 0 1 1 9.4 0M8 9.5L10.5 7",
  calendar: "M2.5 3.5h11v10h-11zm0 3.5h11M5.5 2v2.5m5-2.5v2.5",
  bell: "M2.5 11.5L4 9V6a4 4 0 0 1 8 0v3l1.5 2.5zM7 14h2",
  server: "M2 2.5h12V7H2zM2 9h12v4.5H2zm2.5-4.2h.1m-.1 6.5h.1",
  grid: "M2.5 2.5h4v4h-4zm7 0h4v4h-4zm-7 7h4v4h-4zm7 0h4v4h-4z",
  bars: "M3.5 13.5v-4m4.5 4v-7m4.5 7v-11",
  pen: "M2.5 13.5l1-3.5L11 2.5 13.5 5 6 12.5z",
};

/** @typedef {keyof typeof ICONS} IconName */

/** @param {IconName} name */
export const icon = (name) =>
  h("svg.icon", { viewBox: "0 0 16 16", "aria-hidden": true }, h("path", { d: ICONS[name] }));
