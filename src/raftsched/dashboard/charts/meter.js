// A progress bar for a fraction from 0 to 1.

import { h } from "../lib/dom.js";

/** @param {string} label @param {number} fraction @param {import("../ui/layout.js").Tone} tone */
export function meter(label, fraction, tone = "busy") {
  const percent = Math.floor(Math.min(fraction || 0, 1) * 100);
  return h(
    "svg.meter",
    { class: tone, role: "progressbar", "aria-label": label, "aria-valuenow": percent },
    h("rect", { width: `${percent}%`, height: "100%", rx: 3 }),
  );
}
