// Charts how long a recurring job's latest runs took.

import { barChart } from "../charts/bars.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { clock, DAY_MS, day, duration, moment, ms } from "../lib/time.js";
import { card } from "../ui/layout.js";
import { occurrences } from "./occurrences.js";

/** @param {Api.Job} job */
export function runTimes(job) {
  const runs = (occurrences(job).data?.items ?? []).toReversed().flatMap(({ execution }) => {
    const start = execution?.start_time ?? execution?.lease_time;
    const failed = execution?.status === "DEAD_LETTER";
    return start && execution?.end_time && (failed || execution.status === "SUCCEEDED")
      ? [{ startMs: ms(start), tookMs: ms(execution.end_time) - ms(start), failed }]
      : [];
  });
  if (runs.length < 2) return undefined;
  // The occurrences are in the order of their ticks, which a backfill or a replay runs later.
  runs.sort((one, other) => one.startMs - other.startMs);
  const latest = runs[runs.length - 1];
  const earlier = runs.slice(0, -1).toSorted((one, other) => one.tookMs - other.tookMs);
  const usual = duration(earlier[(earlier.length - 1) >> 1].tookMs);
  const summary = `The latest run took ${duration(latest.tookMs)}. The median of the ${plural(earlier.length, "run")} before it is ${usual}.`;
  const label = latest.startMs - runs[0].startMs > DAY_MS ? day : clock;
  const bars = runs.map(({ startMs, tookMs, failed }) => ({
    label: label(startMs),
    text: `${moment(startMs)}: ${failed ? "failed after " : ""}${duration(tookMs)}`,
    value: tookMs,
    tone: failed ? /** @type {const} */ ("bad") : undefined,
  }));
  return card(
    "Run times",
    runs.some(({ failed }) => failed) && "failed runs are red",
    h("p", {}, summary),
    barChart(summary, bars, { areDurations: true }),
  );
}
