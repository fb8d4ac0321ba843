// A bar chart without axes that fits into a table's cell.

import { h } from "../lib/dom.js";

const LEAST_SLOTS = 24;
const LEAST_HEIGHT = 6;

/**
 * Draws the values from 0 to the largest, with the last at the right edge. An undefined value leaves a gap.
 * @param {string} label @param {(number | undefined)[]} values @param {import("../ui/layout.js").Tone} tone
 */
export function sparkline(label, values, tone) {
  const top = Math.max(...values.map((value) => value ?? 0)) || 1;
  const slots = Math.max(values.length, LEAST_SLOTS);
  const bars = values.map((value, at) =>
    value === undefined
      ? ""
      : `M${slots - values.length + at} 100v${-Math.max(LEAST_HEIGHT, (value / top) * 100)}h.9V100z`,
  );
  return h(
    "svg.sparkline",
    { class: tone, role: "img", "aria-label": label, viewBox: `0 0 ${slots} 100`, preserveAspectRatio: "none" },
    h("path", { d: bars.join("") }),
  );
}
