// Charts a queue's last 24 hours: successes, failures, waiting times and durations.

import { read } from "../api/readings.js";
import { ceiling, plot } from "../charts/plot.js";
import { h } from "../lib/dom.js";
import { plural, sum } from "../lib/format.js";
import { clock, DAY_MS, duration, durationMs, HOUR_MS, MINUTE_MS, moment, ms } from "../lib/time.js";
import { card, empty } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";

/**
 * The time buckets (`steps`) that a chart shows. `period` describes their range, as in "in the last 24 hours".
 * @typedef {{steps: Api.QueueHistoryStep[], stepMs: number, startMs: number, period: string}} Day
 */
/** @typedef {{value: number, peak?: number, text: string}} Bar `peak` is drawn pale, behind the value */

const MIN_HEIGHT = 2;

/** @param {string} name */
export function queueHistory(name) {
  return loaded(read("GET /api/queues/{name}/history", { name }, { everyMs: 4000 }), ({ steps, step_length }) => {
    const stepMs = durationMs(step_length);
    const shown = steps.slice(-DAY_MS / stepMs);
    if (!shown.some((step) => step.succeeded || step.failed || step.mean_wait || step.mean_duration))
      return none("No execution has been recorded");
    const startMs = ms(shown.at(-1)?.start_time ?? 0) + stepMs - DAY_MS;
    const firstMs = ms(shown[0].start_time ?? 0);
    const period = firstMs > startMs ? `since ${moment(firstMs)}` : "in the last 24 hours";
    const day = { steps: shown, stepMs, startMs, period };
    return h(
      "div.pairs",
      {},
      counts(day, "Successes", "succeeded", "execution", "good"),
      counts(day, "Failures", "failed", "attempt", "bad"),
      lengths(day, "Waiting time", "wait"),
      lengths(day, "Duration", "duration"),
    );
  });
}

/** @param {string} reason */
const none = (reason) => card("Last 24 hours", undefined, empty(reason));

/**
 * @param {Day} day @param {string} title @param {"succeeded" | "failed"} outcome @param {string} noun
 * @param {import("../ui/layout.js").Tone} tone
 */
function counts(day, title, outcome, noun, tone) {
  const bars = day.steps.map((step) => ({ value: step[outcome], text: `${plural(step[outcome], noun)} ${outcome}` }));
  const summary = `${plural(
    sum(bars, ({ value }) => value),
    noun,
  )} ${outcome} ${day.period}.`;
  const top = ceiling(Math.max(...bars.map(({ value }) => value)));
  return card(title, `per ${duration(day.stepMs)}`, chart(day, summary, top, bars, { tone }));
}

/**
 * Charts the mean and the longest waiting time or duration.
 * @param {Day} day @param {string} title @param {"wait" | "duration"} kind
 */
function lengths(day, title, kind) {
  const bars = day.steps.map((step) => {
    const [mean, longest] =
      kind === "wait" ? [step.mean_wait, step.longest_wait] : [step.mean_duration, step.longest_duration];
    const [value, peak] = [durationMs(mean), durationMs(longest)];
    // A measured duration of zero still gets a bar, to distinguish it from a bucket without measurements.
    return mean
      ? { value: value || Number.MIN_VALUE, peak, text: `mean ${duration(value)}, longest ${duration(peak)}` }
      : { value: 0, peak: 0, text: "nothing measured" };
  });
  const longestMs = Math.max(...bars.map(({ peak }) => peak));
  const latest = bars.findLast(({ value }) => value);
  const summary = latest
    ? `The latest mean is ${duration(latest.value)}. The longest was ${duration(longestMs)}.`
    : "Nothing has been measured.";
  const unitMs = [DAY_MS, HOUR_MS, MINUTE_MS, 1000].find((unit) => longestMs > unit) ?? 1;
  const format = (/** @type {number} */ value) => (value ? duration(value) : "0");
  const top = ceiling(longestMs / unitMs) * unitMs;
  return card(title, "mean, and longest (pale)", chart(day, summary, top, bars, { format }));
}

/** @param {Day} day @param {string} summary @param {number} top @param {Bar[]} bars @param {Parameters<typeof plot>[4]} style */
function chart({ stepMs, startMs }, summary, top, bars, style) {
  const slots = DAY_MS / stepMs;
  const width = 100 / slots;
  const shapes = bars.map(({ value, peak, text }, at) => {
    const slot = slots - bars.length + at;
    /** @param {number | undefined} amount @param {string} [shade] */
    const bar = (amount, shade) => {
      const height = Math.max(MIN_HEIGHT, ((amount ?? 0) / top) * 100);
      return !!amount && h("rect.bar", { class: shade, x: slot * width, y: 100 - height, width: width * 0.85, height });
    };
    const hint = h("title", {}, `${moment(startMs + slot * stepMs)}: ${text}`);
    return [bar(peak, "pale"), bar(value), h("rect.slot", { x: slot * width, width, height: 100 }, hint)];
  });
  const labels = [0, 0.25, 0.5, 0.75].map((fraction) => clock(startMs + fraction * DAY_MS));
  return [h("p", {}, summary), plot(summary, top, [...labels, "now"], shapes, style)];
}
