// Shows a job's occurrences and their outcomes, as a ribbon (a strip of coloured cells) and as a table. The user can
// pick a day, to see that day's occurrences and an explanation.

import { read } from "../api/readings.js";
import { ribbon } from "../charts/ribbon.js";
import { h } from "../lib/dom.js";
import { plural, words } from "../lib/format.js";
import { href, hrefWith, route, updateQuery } from "../lib/route.js";
import { DAY_MS, day, fromWallTime, iso, moment, ms, now, wallTime } from "../lib/time.js";
import { control } from "../ui/fields.js";
import { argumentsLine } from "../ui/job-search.js";
import { card } from "../ui/layout.js";
import { loaded, paged } from "../ui/loaded.js";
import { badge, executionStatus, skipReason } from "../ui/status.js";
import { table, twoLines } from "../ui/table.js";
import { at } from "../ui/times.js";
import { executionDuration, executionNote } from "./execution-table.js";
import { explainJob } from "./explanation.js";

const CELLS = 40;
const ROWS = 6;
// A job with upstreams recurs if one of them does, which the API does not say. Only a one-off can have these statuses.
const ONE_OFF_STATUSES = ["ACTIVE", "SUCCEEDED", "DEAD_LETTER", "UPSTREAM_FAILED", "NOT_NEEDED"];

/** @param {Api.Job} job */
const mayRecur = ({ type, dependencies, status }) =>
  type === "recurring" || (!!dependencies && !ONE_OFF_STATUSES.includes(status ?? ""));

/** @param {Api.Job} job */
export function occurrenceRibbon(job) {
  const { day: asked, time } = route().query;
  const picker = control(asked ?? "", (day) => updateQuery({ day, time: undefined }), { id: "day", type: "date" });
  return card(
    "Occurrences",
    (mayRecur(job) || asked) && [h("label", { for: "day" }, "Explain a day"), lastWeek(asked), picker],
    (time || selectedDay()) && explainJob(job.job_id, time ? { time } : { day: asked }),
    loaded(occurrences(job), ({ items }) =>
      items.length
        ? ribbon(items.map(cell))
        : h("p.muted", {}, `No occurrences ${selectedDay() ? "on this day" : "yet"}.`),
    ),
  );
}

/** @param {Api.Job} job */
export function occurrenceHistory(job) {
  const isLong = !!route().query.history;
  const reading = occurrences(job);
  const items = reading.data?.items ?? [];
  const toggle = h("a", { href: hrefWith({ history: isLong ? "" : "all" }) }, isLong ? "Show less" : "Show all");
  return (
    items.length > 0 &&
    card(
      "History",
      (isLong || items.length > ROWS) && toggle,
      isLong ? paged(reading, undefined, historyTable) : historyTable(items.slice(0, ROWS)),
    )
  );
}

/** @param {Api.Job} job */
export const hasQueuedRun = ({ job_id }) => !!readOccurrences({ job_id }).data?.items.some(({ queued }) => queued);

/**
 * Returns a link for each of the last seven days. The link of the selected day clears the selection.
 * @param {string | undefined} asked
 */
function lastWeek(asked) {
  const todayMs = ms(wallTime(now()).slice(0, 10));
  return h(
    "div.row.days",
    {},
    [6, 5, 4, 3, 2, 1, 0].map((back) => {
      const date = iso(todayMs - back * DAY_MS).slice(0, 10);
      const to = hrefWith({ day: date === asked ? undefined : date, time: undefined });
      return h("a", { href: to, "aria-current": date === asked }, back ? day(date, "UTC").slice(0, 3) : "Today");
    }),
  );
}

/** Returns the selected day, or undefined if there is none or its year is only half typed. */
function selectedDay() {
  const { day = "" } = route().query;
  return /^2\d{3}-\d\d-\d\d$/.test(day) && ms(day) ? day : undefined;
}

/** @param {Api.Job} job */
export function occurrences({ job_id }) {
  const day = selectedDay();
  const range = day ? { start: fromWallTime(`${day}T00:00`), end: fromWallTime(`${day}T24:00`) } : {};
  return readOccurrences({ job_id, cursor: route().query.cursor, ...range });
}

/** @param {Api.Calls["GET /api/jobs/{job_id}/occurrences"]["request"]} request */
function readOccurrences(request) {
  return read("GET /api/jobs/{job_id}/occurrences", { ...request, limit: CELLS, payload_previews: true });
}

/** @param {Api.Occurrence} occurrence @returns {import("../charts/ribbon.js").Cell} */
function cell({ scheduled_for, last_scheduled_for, count: times, execution, skipped }) {
  const time = scheduled_for ?? "";
  const common = { key: `${time} ${execution?.execution_id}`, when: moment(time), times };
  if (execution) {
    const note =
      executionNote(execution) ||
      (execution.worker && `${executionDuration(execution) || "Last"} on ${execution.worker}`);
    return { ...common, status: executionStatus(execution), note, href: href(`runs/${execution.execution_id}`) };
  }
  const range = times > 1 ? ` (${plural(times, "time")}, until ${moment(last_scheduled_for ?? time)})` : "";
  const note = skipped ? skipReason(skipped) + range : "Waits for the previous run to finish";
  return {
    ...common,
    status: skipped ? "SKIPPED" : "QUEUED",
    note,
    href: hrefWith({ time, cursor: route().query.cursor }),
  };
}

/** @param {Api.Occurrence[]} items */
function historyTable(items) {
  return table(
    items.map((item) => ({ ...item, ...cell(item) })),
    ({ key }) => key,
    [
      [
        "Scheduled for",
        ({ execution, scheduled_for, href }) =>
          execution
            ? twoLines(
                h("a", { href }, at(scheduled_for)),
                execution.cause !== "SCHEDULE" && words(execution.cause ?? ""),
              )
            : at(scheduled_for),
      ],
      [
        "Outcome",
        ({ status, note, execution }) => [
          h("div.caption", {}, badge(status), h("span.detail.clamped", {}, note)),
          execution && argumentsLine(execution),
        ],
        "widest",
      ],
    ],
  );
}
