// Lists the coming daylight saving changes in the time zones of all schedules, and the ticks that they shift.

import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { count, plural, sum } from "../lib/format.js";
import { HOUR_MS } from "../lib/time.js";
import { card, code, empty } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { ago } from "../ui/times.js";

const SHOWN_SCHEDULES = 20;

export function clockChanges() {
  // The node reads every stored schedule for this list, which changes rarely.
  const reading = read("GET /api/clock-changes", { limit: 1000 }, { all: true, everyMs: HOUR_MS });
  return card(
    "Coming clock changes",
    "all schedules, one year ahead",
    loaded(reading, ({ items, next_cursor }) => {
      // Each page of the API covers only some of the schedules, so one clock change can appear on several pages.
      const changes = [...Map.groupBy(items, ({ time, time_zone }) => `${time} ${time_zone}`)].sort(([one], [other]) =>
        one.localeCompare(other),
      );
      return [
        h(
          "ul.lines",
          {},
          changes.map(([, parts]) => line(parts)),
        ),
        next_cursor
          ? h("p.muted", {}, "The list does not cover all schedules yet.")
          : !items.length && empty("No schedule is affected by a clock change"),
      ];
    }),
  );
}

/** @param {Api.ClockChange[]} parts */
function line(parts) {
  const [{ time_zone, time, note }] = parts;
  const affected = parts.flatMap((part) => part.affected);
  const moved = sum(affected, ({ jobs }) => jobs);
  return h(
    "li.stack.tight",
    {},
    h(
      "div.row.spread",
      {},
      h("div.row", {}, h("strong", {}, time_zone), h("span.muted", {}, ago(time))),
      h(
        "span.badge",
        { class: moved ? "warn" : "plain" },
        `${count(moved)} of ${plural(
          sum(parts, ({ jobs }) => jobs),
          "job",
        )} affected`,
      ),
    ),
    h("p", {}, note),
    affected
      .slice(0, SHOWN_SCHEDULES)
      .map(({ expression, jobs, mark }) =>
        h("p.detail", {}, code(expression), ` (${plural(jobs, "job")}): `, mark?.note),
      ),
    affected.length > SHOWN_SCHEDULES &&
      h("p.detail", {}, `And ${plural(affected.length - SHOWN_SCHEDULES, "more schedule")}.`),
  );
}
