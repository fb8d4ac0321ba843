// Draws the axes around a chart. Callers draw in a 100 by 100 coordinate system, which stretches to the available
// space.

import { h } from "../lib/dom.js";
import { roughly } from "../lib/format.js";

/**
 * Rounds a value up to an even, round number, for the top of an axis. Half of that number labels the middle.
 * @param {number} value
 */
export function ceiling(value) {
  const magnitude = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  const rounds = [1, 1.2, 1.6, 2, 3, 4, 6, 8, 10].map((step) => step * magnitude);
  return rounds.find((round) => round >= value && round % 2 === 0) ?? value;
}

/**
 * @param {string} summary the chart in words @param {number} top the value at the upper edge
 * @param {string[]} labels spread evenly along the bottom @param {import("../lib/dom.js").Child} shapes
 * @param {{tone?: import("../ui/layout.js").Tone, format?: (value: number) => string}} [style]
 */
export function plot(summary, top, labels, shapes, { tone = "busy", format = roughly } = {}) {
  return h(
    "div.plot",
    { class: tone, role: "img", "aria-label": summary },
    h(
      "div.values",
      {},
      [top, top / 2, 0].map((value) => h("span", {}, format(value))),
    ),
    h(
      "svg",
      { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
      h("path.grid", { d: "M0 0H100M0 50H100M0 100H100" }),
      shapes,
    ),
    h(
      "div.labels",
      {},
      labels.map((label) => h("span", {}, label)),
    ),
  );
}
