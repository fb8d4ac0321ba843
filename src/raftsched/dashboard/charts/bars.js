// A bar chart of counts or durations, with one bar for each item.

import { h } from "../lib/dom.js";
import { DAY_MS, duration, HOUR_MS, MINUTE_MS } from "../lib/time.js";
import { ceiling, plot } from "./plot.js";

/** @import {Tone} from "../ui/layout.js" */
/**
 * `label` places the bar on the axis, and `text` describes it. `peak` is drawn pale, behind the value.
 * @typedef {{label: string, text: string, value?: number, peak?: number, tone?: Tone}} Bar
 */

const LEAST_HEIGHT = 2;
const WIDEST = 5;

/** @param {string} summary @param {Bar[]} bars @param {{tone?: Tone, areDurations?: boolean}} style */
export function barChart(summary, bars, { tone, areDurations }) {
  const largest = Math.max(...bars.map(({ value, peak }) => peak ?? value ?? 0));
  const unit = (areDurations && [DAY_MS, HOUR_MS, MINUTE_MS, 1000].find((unitMs) => largest > unitMs)) || 1;
  const top = ceiling(largest / unit) * unit;
  const slot = 100 / bars.length;
  const width = Math.min(slot * 0.85, WIDEST);
  const shapes = bars.map((bar, at) => {
    /** @param {number | undefined} amount @param {string | undefined} shade */
    const shape = (amount, shade) => {
      const height = Math.max(LEAST_HEIGHT, ((amount ?? 0) / top) * 100);
      const x = (at + 0.5) * slot - width / 2;
      return amount !== undefined && h("rect.bar", { class: shade, x, y: 100 - height, width, height });
    };
    const hint = h("rect.slot", { x: at * slot, width: slot, height: 100 }, h("title", {}, bar.text));
    return [shape(bar.peak, "pale"), shape(bar.value, bar.tone), hint];
  });
  const labels = [0, 0.5, 1].map((fraction) => bars[Math.round(fraction * (bars.length - 1))].label);
  const format = areDurations ? (/** @type {number} */ value) => (value ? duration(value) : "0") : undefined;
  return plot(summary, top, bars.length > 2 ? labels : [labels[0], labels[2]], shapes, { tone, format });
}
