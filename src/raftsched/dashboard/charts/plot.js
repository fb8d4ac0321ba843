// The axes around a chart. Marks are drawn on a square of 100 by 100, which stretches to the room there is.

import { h } from "../lib/dom.js";
import { roughly } from "../lib/format.js";

/**
 * Returns a round number at or above a value, whose half is whole too.
 * @param {number} value
 */
export function ceiling(value) {
  const magnitude = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  const rounds = [1, 1.2, 1.6, 2, 3, 4, 6, 8, 10].map((step) => step * magnitude);
  return rounds.find((round) => round >= value && round % 2 === 0) ?? value;
}

/**
 * @param {string} summary the chart in words @param {number} top the value at the upper edge
 * @param {string[]} labels spread evenly along the bottom @param {import("../lib/dom.js").Child} marks
 * @param {{tone?: import("../ui/layout.js").Tone, format?: (value: number) => string}} [look]
 */
export function plot(summary, top, labels, marks, { tone = "busy", format = roughly } = {}) {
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
      marks,
    ),
    h(
      "div.labels",
      {},
      labels.map((label) => h("span", {}, label)),
    ),
  );
}
