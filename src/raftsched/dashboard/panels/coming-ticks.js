// Lists a job's next ticks in the job's time zone and in the user's, with notes on clock changes and calendars.

import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { capitalized, plural, sentence } from "../lib/format.js";
import { HOUR_MS, knowsZone, ms, userZone } from "../lib/time.js";
import { card } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { table } from "../ui/table.js";
import { ago, at } from "../ui/times.js";

const SHOWN_TICKS = 5;
const SHOWN_MARKS = 5;
// With this many ticks, the search covers both daylight saving changes of a year for a daily schedule.
const SEARCHED_TICKS = 370;
const YEAR_MS = 366 * 24 * HOUR_MS;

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
  const count = job.cron && preview.data && ticksOfYear(preview.data.ticks);
  const year = count ? read("POST /api/schedules:preview", { job: scheduleOf(job), count }).data : undefined;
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
    year && markList(year),
  );
}

/**
 * Estimates from the next ticks how many cover a year. Searching centuries of a rare schedule at each refresh would be
 * costly. The result is rounded up, so that the request stays the same as time passes.
 * @param {(string | null)[]} ticks
 */
function ticksOfYear(ticks) {
  if (ticks.length < SHOWN_TICKS) return SHOWN_TICKS;
  const gapMs = (ms(ticks.at(-1) ?? 0) - ms(ticks[0] ?? 0)) / (ticks.length - 1);
  return Math.min(Math.max(2 ** Math.ceil(Math.log2(YEAR_MS / gapMs)), SHOWN_TICKS), SEARCHED_TICKS);
}

/**
 * Lists the notes of a schedule that the user is editing.
 * @param {Schedule} job
 */
export function scheduleMarks(job) {
  const { data } = read("POST /api/schedules:preview", { job, count: SEARCHED_TICKS }, { typed: true });
  return data && markList(data);
}

/**
 * Lists the coming ticks that a clock change or an exception (such as a calendar) shifts or excludes.
 * @param {Api.Calls["POST /api/schedules:preview"]["response"]} preview
 */
function markList({ marks, marks_incomplete }) {
  // Exceptions and clock changes have separate limits, so that many holidays cannot push the clock changes off the list.
  const kinds = Map.groupBy(marks, ({ cause }) => (cause ? "exception" : "clock change"));
  const lines = [...kinds].map(([noun, same]) => [
    same
      .slice(0, SHOWN_MARKS)
      .map(({ kind, cause, note }) =>
        h(
          "li.detail.mark",
          {},
          h("span.badge", { class: cause || kind === "CLOCK_CHANGE" ? "plain" : "warn" }, capitalized(noun)),
          " ",
          note,
        ),
      ),
    same.length > SHOWN_MARKS &&
      h(
        "li.detail",
        {},
        `And ${marks_incomplete ? "at least " : ""}${plural(same.length - SHOWN_MARKS, `more ${noun}`)}.`,
      ),
  ]);
  return marks.length > 0 && h("ul.lines", {}, lines);
}
