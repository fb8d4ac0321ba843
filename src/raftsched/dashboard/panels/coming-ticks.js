// Lists a job's next ticks in the job's time zone and in the user's, with notes on clock changes and calendars.

import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { capitalized, plural, sentence } from "../lib/format.js";
import { DAY_MS, knowsZone, MINUTE_MS, ms, userZone } from "../lib/time.js";
import { card } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { table } from "../ui/table.js";
import { ago, at } from "../ui/times.js";

const SHOWN_TICKS = 5;
const SHOWN_MARKS = 5;
// A request for the notes on a year.
const YEAR = { count: 1, mark_days: 366 };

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
  // Exceptions may cover thousands of a frequent schedule's ticks, so its notes are refreshed less often.
  const next = preview.data?.ticks ?? [];
  const isFrequent = ms(next.at(-1) ?? 0) - ms(next[0] ?? 0) < DAY_MS;
  const year =
    job.cron &&
    read("POST /api/schedules:preview", { job: scheduleOf(job), ...YEAR }, { everyMs: isFrequent ? 9000 : 0 }).data;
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
 * Lists the notes of a schedule that the user is editing.
 * @param {Schedule} job
 */
export function scheduleMarks(job) {
  const { data } = read("POST /api/schedules:preview", { job, ...YEAR }, { typed: true, everyMs: MINUTE_MS });
  return data && markList(data);
}

/**
 * Lists the coming ticks that a clock change or an exception (such as a calendar) shifts or excludes.
 * @param {Api.Calls["POST /api/schedules:preview"]["response"]} preview
 */
function markList({ marks, marks_incomplete }) {
  // Exceptions and clock changes have separate limits, so that many holidays cannot push the clock changes off the list.
  const kinds = Map.groupBy(marks, ({ cause }) => (cause ? "exception" : "clock change"));
  const lines = [...kinds].map(([noun, same]) => {
    const items = same.map(({ kind, cause, note }) =>
      h(
        "li.detail.mark",
        {},
        h("span.badge", { class: cause || kind === "CLOCK_CHANGE" ? "plain" : "warn" }, capitalized(noun)),
        " ",
        note,
      ),
    );
    const rest = items.splice(SHOWN_MARKS);
    const more = h("summary", {}, `And ${plural(rest.length, `more ${noun}`)}`);
    return [items, rest.length > 0 && h("li.detail", {}, h("details", {}, more, h("ul.lines", {}, rest)))];
  });
  const stopped =
    marks_incomplete && h("li.detail", {}, "The search has stopped early, so later exceptions are missing.");
  return (marks.length > 0 || stopped) && h("ul.lines", {}, lines, stopped);
}
