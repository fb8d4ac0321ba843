// Lists a job's next ticks in the job's time zone and in the user's, with notes on clock changes and calendars.

import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { plural, sentence } from "../lib/format.js";
import { HOUR_MS, knowsZone, userZone } from "../lib/time.js";
import { card } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { table } from "../ui/table.js";
import { ago, at } from "../ui/times.js";

const SHOWN_TICKS = 5;
const SHOWN_MARKS = 4;
// With this many ticks, the search covers both daylight saving changes of a year for a daily schedule.
const SEARCHED_TICKS = 370;

/** @typedef {Api.Calls["POST /api/schedules:preview"]["request"]["job"]} Schedule */

/** @param {Api.Job} job */
export const scheduleOf = ({ namespace, name, handler, cron, interval }) => ({
  namespace,
  name,
  handler,
  cron,
  interval,
});

/** @param {Api.Job} job */
export function comingTicks(job) {
  const zone = job.cron?.time_zone;
  const preview = read("POST /api/schedules:preview", { job: scheduleOf(job), count: SHOWN_TICKS });
  return card(
    "Coming ticks",
    job.status === "PAUSED" && "once resumed",
    loaded(preview, ({ ticks, description, marks }) => [
      h(
        "p.muted",
        {},
        sentence(description),
        job.max_runs > 0 && ` The job ends after ${plural(job.max_runs, "run")} in all.`,
      ),
      table(ticks, String, [
        !!zone && zone !== userZone() && knowsZone(zone) && [zone, (tick) => at(tick, zone)],
        [`Your time (${userZone()})`, (tick) => at(tick)],
        [
          "When",
          (tick) => [marks.some((mark) => mark.tick === tick) && h("span.badge.warn", {}, "See below"), " ", ago(tick)],
          "number",
        ],
      ]),
    ]),
    job.cron && scheduleMarks(scheduleOf(job)),
  );
}

/**
 * Lists the coming ticks that a clock change or an exception (such as a calendar) shifts or excludes. `typed` says that
 * the user is editing the schedule, which debounces the request.
 * @param {Schedule} job
 */
export function scheduleMarks(job, typed = false) {
  const { data } = read("POST /api/schedules:preview", { job, count: SEARCHED_TICKS }, { everyMs: HOUR_MS, typed });
  const kinds = Map.groupBy(data?.marks ?? [], ({ cause }) => !!cause);
  // Exceptions and clock changes get equal space, so that many holidays cannot push the clock changes off the list.
  const marks = [...kinds.values()].flatMap((some) => some.slice(0, SHOWN_MARKS / kinds.size));
  return (
    marks.length > 0 &&
    h(
      "ul.lines",
      {},
      marks.map(({ kind, cause, note }) =>
        h(
          "li.detail.mark",
          {},
          h(
            "span.badge",
            { class: cause || kind === "CLOCK_CHANGE" ? "plain" : "warn" },
            cause ? "Exception" : "Clock change",
          ),
          " ",
          note,
        ),
      ),
    )
  );
}
