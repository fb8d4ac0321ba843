// The Calendars page: the calendars of days that schedules avoid, and the coming daylight saving changes.

import { read } from "../api/readings.js";
import { may, ownNamespace } from "../api/rights.js";
import { deleteCalendar, openCalendarDialog, windowText } from "../dialogs/calendar.js";
import { irreversibleAction } from "../dialogs/final.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { route } from "../lib/route.js";
import { day, ms, now, wallTime } from "../lib/time.js";
import { clockChanges } from "../panels/clock-changes.js";
import { action } from "../ui/action.js";
import { exactFilter } from "../ui/filters.js";
import { card, empty, heading } from "../ui/layout.js";
import { PAGE_SIZE, paged } from "../ui/loaded.js";
import { table, twoLines } from "../ui/table.js";

const SHOWN_DAYS = 4;

export function calendarsPage() {
  const { cursor } = route().query;
  const namespace = route().query.namespace || ownNamespace() || "default";
  const reading = read("GET /api/calendars", { namespace, limit: PAGE_SIZE, cursor }, { everyMs: 9000, typed: true });
  return [
    heading("Calendars", {
      detail: "Holidays, freezes and clock changes",
      actions: action("Add a calendar", "PutCalendar", () => openCalendarDialog(namespace), { variant: "primary" }),
    }),
    card(
      `Calendars in ${namespace}`,
      exactFilter("namespace", "Another namespace"),
      paged(reading, empty("No calendars", "A calendar names the days that schedules exclude."), (calendars) =>
        table(calendars, ({ name }) => name, [
          [
            "Calendar",
            ({ name, dates, windows }) =>
              twoLines(name, [
                plural(dates.length, "day"),
                windows.length > 0 && `, ${plural(windows.length, "window")}`,
              ]),
            "wide",
          ],
          ["Coming", coming],
          may("PutCalendar") && ["Actions", actions, "actions"],
        ]),
      ),
    ),
    clockChanges(),
  ];
}

/**
 * Lists the calendar's time windows and days that are not over yet.
 * @param {Api.Calendar} calendar
 */
function coming({ dates, windows }) {
  const today = wallTime(now()).slice(0, 10);
  const all = [
    ...windows.filter(({ end }) => ms(end ?? 0) > now()).map(windowText),
    ...dates.filter((date) => date >= today).map((date) => day(date, "UTC")),
  ];
  const rest = all.slice(SHOWN_DAYS);
  return [
    all.slice(0, SHOWN_DAYS).join(" · ") || "Nothing ahead",
    rest.length > 0 && h("details", {}, h("summary", {}, `${count(rest.length)} more`), rest.join(" · ")),
  ];
}

/** @param {Api.Calendar} calendar */
function actions(calendar) {
  const { namespace, name } = calendar;
  return [
    action("Edit", "PutCalendar", () => openCalendarDialog(namespace, name), { about: name }),
    irreversibleAction("Delete", "DeleteCalendar", name, "The calendar is removed, unless a schedule uses it.", () =>
      deleteCalendar(calendar),
    ),
  ];
}
