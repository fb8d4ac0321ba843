// Charts the backlog since the page was opened. While the backlog drains, it also shows the rate and the estimated end.

import { ceiling, plot } from "../charts/plot.js";
import { h } from "../lib/dom.js";
import { drain } from "../lib/drain.js";
import { count, plural, rate } from "../lib/format.js";
import { clock, duration, MINUTE_MS } from "../lib/time.js";
import { card } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";

const KEPT_MS = 10 * MINUTE_MS;
const MIN_SPAN_MS = 20_000;
// Smaller backlogs get no estimate, because they appear and disappear between two refreshes.
const MIN_BACKLOG_TO_ESTIMATE = 50;

/** @type {import("../lib/drain.js").Sample[]} */
let samples = [];

/** @param {import("../api/readings.js").Reading<Api.GetLoadResponse>} load */
export function backlog(load) {
  return card(
    "Backlog",
    "due, not yet started",
    loaded(load, ({ overdue, ready }) => {
      const size = overdue + ready;
      recordSample(load.readMs, size);
      const estimate = size >= MIN_BACKLOG_TO_ESTIMATE ? drain(samples) : undefined;
      return [h("p", {}, summary(size, estimate)), chart(estimate?.leftMs)];
    }),
  );
}

/**
 * Records a sample of the backlog's size.
 * @param {number} ms @param {number} size
 */
function recordSample(ms, size) {
  const lastMs = samples.at(-1)?.ms ?? 0;
  // After a long gap without samples the chart starts over, because a line across the gap would be invented.
  if (ms - lastMs > MINUTE_MS) samples = [];
  if (ms !== lastMs) samples = [...samples.filter((sample) => sample.ms > ms - KEPT_MS), { ms, size }];
}

/** @param {number} size @param {ReturnType<typeof drain>} estimate */
function summary(size, estimate) {
  if (!size) return "Nothing is waiting.";
  if (!estimate)
    return `${plural(size, "execution")} waiting${size >= MIN_BACKLOG_TO_ESTIMATE && samples.length > 2 ? ", and not draining" : ""}.`;
  const left = duration(Math.ceil(estimate.leftMs / 1000) * 1000);
  return ["Draining at ", h("strong", {}, rate(estimate.perSecond)), ", empty in about ", h("strong", {}, left), "."];
}

/** @param {number} leftMs */
function chart(leftMs = 0) {
  const [first, last] = [samples[0], samples[samples.length - 1]];
  const pastMs = last.ms - first.ms;
  const aheadMs = Math.min(leftMs, Math.max(pastMs, MIN_SPAN_MS) * 2);
  const spanMs = Math.max(pastMs + aheadMs, MIN_SPAN_MS);
  const top = ceiling(Math.max(10, ...samples.map(({ size }) => size)));
  /** @param {import("../lib/drain.js").Sample} sample */
  const point = ({ ms, size }) => `${((ms - first.ms) / spanMs) * 100} ${100 - (size / top) * 100}`;
  const line = `M${samples.map(point).join("L")}`;
  return plot(
    `The backlog went from ${count(first.size)} to ${count(last.size)}.`,
    top,
    [0, 0.5, 1].map((fraction) => clock(first.ms + fraction * spanMs)),
    [
      h("path.area", { d: `${line}V100H0z` }),
      h("path.line", { d: line }),
      leftMs > 0 &&
        h("path.line.ahead", {
          d: `M${point(last)}L${point({ ms: last.ms + aheadMs, size: last.size * (1 - aheadMs / leftMs) })}`,
        }),
      h("path.line.latest", { d: `M${point(last)}h0.01` }),
    ],
  );
}
