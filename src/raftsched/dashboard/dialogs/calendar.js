// Adds a calendar, edits its days, or deletes it. The dialog shows the calendar's time windows, and keeps them.

import { change } from "../api/change.js";
import { asProblem, call, latestItems, MAX_PAGE_SIZE, Problem } from "../api/client.js";
import { daysOf, rangeProblem } from "../lib/days.js";
import { count, listed } from "../lib/format.js";
import { moment } from "../lib/time.js";
import { field } from "../ui/fields.js";
import { facts } from "../ui/layout.js";
import { jobName } from "../ui/names.js";
import { openEditor } from "./editor.js";

const LABELS = { dates: "Days", windows: "Time windows" };
const NAMED_JOBS = 5;
const SEARCHED_PAGES = 100;

/** @param {Api.CalendarWindow} window */
export const windowText = ({ start, end }) => `${moment(start ?? 0)} to ${moment(end ?? 0)}`;

/** @param {Api.Calendar | undefined} calendar */
const formOf = (calendar) => ({
  dates: calendar?.dates.join("\n") ?? "",
  windows: calendar?.windows.map(windowText).join(" · ") ?? "",
  // It has no input. The form keeps the windows, also if the calendar is deleted meanwhile.
  exactWindows: JSON.stringify(calendar?.windows ?? []),
});

/** @param {string} namespace @param {string} [name] */
export function openCalendarDialog(namespace, name) {
  const target = { name: name ?? "" };
  return openEditor({
    title: `${name ? `Edit ${name}` : "Add a calendar"}${namespace === "default" ? "" : ` in ${namespace}`}`,
    noun: "calendar",
    load: () => latestItems("GET /api/calendars", { namespace }),
    find: (calendars) => calendars.find((one) => one.name === target.name),
    formOf,
    labels: LABELS,
    sets: ["dates"],
    body: (form) => [
      !name && field("Name", target, "name", { required: true }),
      field(LABELS.dates, form, "dates", { rows: 10, hint: "One day or range a line, such as 2027-12-24/2027-12-26." }),
      !!form.windows && facts({ [LABELS.windows]: form.windows }),
    ],
    async save(form, stored) {
      if (rangeProblem(form.dates)) throw new Problem(400, `${LABELS.dates}: ${rangeProblem(form.dates)}`);
      await change("PUT /api/calendars/{name}", {
        namespace,
        ...target,
        dates: daysOf(form.dates),
        windows: JSON.parse(form.exactWindows),
        expected_etag: stored?.etag ?? "",
      });
    },
  });
}

/**
 * Deletes a calendar. If it is in use, the Problem names jobs that use it.
 * @param {Api.Calendar} calendar
 */
export async function deleteCalendar({ namespace, name }) {
  try {
    await change("DELETE /api/calendars/{name}", { namespace, name });
  } catch (error) {
    const problem = asProblem(error);
    if (problem.reason !== "CALENDAR_IN_USE") throw problem;
    const { users, isComplete } = await firstUsers(namespace, name);
    if (!users.length) throw problem;
    const names = users.slice(0, NAMED_JOBS).map(jobName);
    if (users.length > NAMED_JOBS) names.push(`${count(users.length - NAMED_JOBS)} more`);
    const jobs = `${isComplete ? "" : "at least "}the job${users.length > 1 ? "s" : ""} ${listed(names)}`;
    throw new Problem(
      problem.status,
      `The calendar is used by ${jobs}. Cancel or update ${users.length > 1 ? "them" : "it"} first.`,
    );
  }
}

/**
 * Searches the recurring jobs up to the first page that has users of the calendar.
 * @param {string} namespace @param {string} name
 */
async function firstUsers(namespace, name) {
  /** @type {Api.Job[]} */
  let users = [];
  /** @type {string | null} */
  let cursor = "";
  for (let pages = 0; cursor !== null && !users.length && pages < SEARCHED_PAGES; pages++) {
    /** @type {Api.ListJobsResponse} */
    const page = await call("GET /api/jobs", { namespace, recurring: true, limit: MAX_PAGE_SIZE, cursor });
    users = page.items.filter(
      ({ status, cron }) =>
        status !== "CANCELLED" && status !== "COMPLETED" && cron?.calendars.some(({ calendar }) => calendar === name),
    );
    cursor = page.next_cursor;
  }
  return { users, isComplete: !cursor };
}
