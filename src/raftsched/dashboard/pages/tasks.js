// The Tasks page, which compares each handler's figures with those of the day before, and the page of one handler.

import { barChart } from "../charts/bars.js";
import { sparkline } from "../charts/sparkline.js";
import { h } from "../lib/dom.js";
import { count, plural, roughly } from "../lib/format.js";
import { SHELL_HANDLER } from "../lib/host-status.js";
import { route } from "../lib/route.js";
import { isPhone } from "../lib/screen.js";
import { clock, DAY_MS, day, duration, durationMs, moment, ms } from "../lib/time.js";
import { readStats, slowdownBadge, slowdownText, taskKey, taskLink, timesSlower } from "../panels/slowdowns.js";
import { chosen, exactFilter, filter, filters, search } from "../ui/filters.js";
import { card, empty, heading, link, notice, sheet } from "../ui/layout.js";
import { loaded, PAGE_SIZE, paged } from "../ui/loaded.js";
import { briefTable, table, twoLines } from "../ui/table.js";

const ORDERS = {
  "": "Slower first",
  SLOT_TIME: "Most slot time",
  RATE: "Highest rate",
  FAILURES: "Most failures",
  WAIT: "Longest wait",
  MEDIAN: "Longest median",
  P95: "Longest p95",
  NAME: "By name",
};
const PERIODS = { "": "Auto period", "600s": "Last 10 minutes", "3600s": "Last hour", "86400s": "Last 24 hours" };
const REFRESH = { everyMs: 4000 };

/** @type {[string, (figures: Api.HandlerFigures) => string][]} */
const FIGURES = [
  ["Rate", ({ attempts_per_s }) => frequency(attempts_per_s)],
  ["Failed", ({ attempts, failed }) => (attempts ? percent(failed / attempts) : "–")],
  ["Mean wait", ({ mean_wait }) => measured(mean_wait)],
  ["Median", ({ median }) => measured(median)],
  ["p95", ({ p95 }) => measured(p95)],
  ["Slot time", ({ slot_share }) => percent(slot_share)],
];

export function tasksPage() {
  const { q, namespace, cursor } = route().query;
  const request = { text: q, namespace, order: chosen("order", ORDERS), period: chosen("period", PERIODS) };
  const reading = readStats({ ...request, limit: PAGE_SIZE, cursor }, { ...REFRESH, typed: true });
  const none =
    q || namespace
      ? empty("No tasks found")
      : empty("No task has run yet", "A task appears some seconds after its first run.");
  return [
    heading("Tasks", { detail: reading.data?.periods && compared(reading.data.periods) }),
    filters(
      search("Search by name"),
      filter("Order", "order", { choices: ORDERS }),
      filter("Period", "period", { choices: PERIODS }),
      exactFilter("namespace"),
    ),
    sheet(paged(reading, none, taskTable)),
  ];
}

/** @param {string} handler */
export function taskPage(handler) {
  const { namespace = "default" } = route().query;
  const reading = readStats({ handler, namespace, period: chosen("period", PERIODS) }, REFRESH);
  const where = { handler, namespace };
  return [
    heading(handler, {
      parent: link("Tasks", "tasks"),
      detail: namespace !== "default" && `In the namespace ${namespace}`,
      actions: filter("Period", "period", { choices: PERIODS }),
    }),
    h(
      "div.row.links",
      {},
      commandsLink(where),
      link("Executions of this task", "runs", where),
      link("Failed executions", "runs", { ...where, status: "unresolved" }),
    ),
    loaded(reading, ({ items: [task], periods }) =>
      task && periods
        ? [
            task.slowdown && notice("warn", timesSlower(task.slowdown), slowdownText(task.slowdown)),
            h("div.pairs", {}, charts(task, periods), comparison(task, periods)),
          ]
        : sheet(empty("This task has not run recently")),
    ),
  ];
}

/**
 * All commands share one handler, so their figures are told apart on the Hosts page.
 * @param {{handler: string, namespace: string}} task
 */
const commandsLink = ({ handler, namespace }) =>
  handler === SHELL_HANDLER && link("Each command's runs", "hosts", { handler, namespace });

/** @param {Api.HandlerPeriods} periods */
function periodNames({ before_time, start_time, end_time }) {
  const startMs = ms(start_time ?? 0);
  return [
    `last ${duration(ms(end_time ?? 0) - startMs)}`,
    before_time ? `${duration(startMs - ms(before_time))} before` : "",
  ];
}

/** @param {Api.HandlerPeriods} periods */
function compared(periods) {
  const [current, before] = periodNames(periods);
  const baseline = before ? `"Was" means the ${before}.` : "There is no earlier history yet.";
  return `The ${current}. ${baseline} Median and p95 run times are accurate to 10%.`;
}

/** @param {Api.HandlerStats[]} tasks */
function taskTable(tasks) {
  const { period } = route().query;
  /** @param {Api.HandlerStats} task @param {(figures: Api.HandlerFigures) => string} show */
  const both = ({ current, before }, show) => [current && show(current), before && `was ${show(before)}`];
  if (isPhone())
    return briefTable(tasks, taskKey, (task) => {
      const [rate, failed, , median, , share] = FIGURES.map(([, show]) => both(task, show));
      return {
        name: taskLink(task, period),
        status: slowdownBadge(task),
        detail: task.slowdown
          ? `Median ${measured(task.slowdown.median)}, was ${measured(task.slowdown.earlier_median)}`
          : `Median ${median.filter(Boolean).join(", ")}`,
        time: runTimeLine(task),
        more: h("span.detail", {}, `${rate[0]} · ${failed[0]} failed · ${share[0]} of slot time`),
      };
    });
  /** @type {import("../ui/table.js").Column<Api.HandlerStats>[]} */
  const figures = FIGURES.map(([name, show]) => [
    name,
    (task) => twoLines(both(task, show)[0], both(task, show)[1]),
    "number",
  ]);
  return table(tasks, taskKey, [
    [
      "Task",
      (task) =>
        twoLines(
          h("div.caption", {}, taskLink(task, period), slowdownBadge(task)),
          (task.slowdown || task.handler === SHELL_HANDLER) && [
            task.slowdown && `${slowdownText(task.slowdown)} `,
            commandsLink(task),
          ],
        ),
      "wide",
    ],
    ...figures,
    ["Run time", runTimeLine],
    [
      "Failures",
      ({ steps }) =>
        steps?.failed.some(Boolean) &&
        sparkline(
          "Share of failed attempts over time",
          steps.failed
            .map((failed, at) => failed / steps.attempts[at] || undefined)
            .filter((_, at) => steps.attempts[at]),
          "bad",
        ),
    ],
  ]);
}

/** @param {Api.HandlerStats} task */
function runTimeLine({ steps, slowdown }) {
  const medians = steps?.median_ms.filter((_, at) => steps.attempts[at]) ?? [];
  return sparkline("Median run time over time", medians, slowdown ? "warn" : "busy");
}

/** @param {Api.HandlerStats} task @param {Api.HandlerPeriods} periods */
function comparison({ current, before }, periods) {
  const [currentName, beforeName] = periodNames(periods);
  return card(
    "Figures",
    undefined,
    table(FIGURES, ([name]) => name, [
      ["Figure", ([name]) => (name === "Slot time" ? "Share of the namespace's slot time" : name)],
      [`The ${currentName}`, ([, show]) => current && show(current), "number"],
      !!before && [`The ${beforeName}`, ([, show]) => show(before), "number"],
    ]),
  );
}

/** @param {Api.HandlerStats} task @param {Api.HandlerPeriods} periods */
function charts({ steps }, { step_times, end_time }) {
  if (!steps) return undefined;
  const times = [...step_times, end_time ?? 0].map(ms);
  const endMs = times[step_times.length];
  /** @param {(at: number, minutes: number) => {value?: number, peak?: number, tone?: "bad", text: string}} figure */
  const bars = (figure) =>
    step_times.map((start, at) => {
      const bar = figure(at, (times[at + 1] - times[at]) / 60_000);
      const label = endMs - times[at] > DAY_MS / 2 ? `${day(start).slice(0, 3)} ${clock(start)}` : clock(start);
      return { ...bar, label, text: `${duration(times[at + 1] - times[at])} from ${moment(start)}: ${bar.text}` };
    });
  const { attempts, failed, wait_ms, median_ms, p95_ms } = steps;
  const runs = bars((at) =>
    attempts[at]
      ? {
          value: median_ms[at],
          peak: p95_ms[at],
          text: `median ${duration(median_ms[at])}, p95 ${duration(p95_ms[at])}`,
        }
      : { text: "no attempts" },
  );
  const outcomes = bars((at, minutes) => ({
    value: failed[at] / minutes || undefined,
    peak: attempts[at] / minutes || undefined,
    tone: "bad",
    text: `${plural(attempts[at], "attempt")}, ${count(failed[at])} failed`,
  }));
  const waits = bars((at) => ({
    value: wait_ms[at] || undefined,
    text: wait_ms[at] ? duration(wait_ms[at]) : "no wait",
  }));
  const scale = endMs - times[0] > 6 * 60_000 && h("p.detail", {}, "The bars further right cover shorter times.");
  return [
    card("Run time", "median, and p95 (pale)", barChart("Run time over time", runs, { areDurations: true }), scale),
    card("Attempts", "per minute; failures are red", barChart("Attempts over time", outcomes, {}), scale),
    card("Waiting time", "mean", barChart("Waiting time over time", waits, { areDurations: true }), scale),
  ];
}

/** @param {string | null} length */
function measured(length) {
  return length ? duration(durationMs(length)) : "–";
}

/** @param {number} share */
function percent(share) {
  return share > 0 && share < 0.001
    ? "<0.1%"
    : `${share < 0.1 ? Number((100 * share).toPrecision(2)) : Math.round(100 * share)}%`;
}

/** @param {number} perSecond */
function frequency(perSecond) {
  const units = { s: 1, min: 60, h: 3600, day: 86_400 };
  const [unit, seconds] = Object.entries(units).find(([, length]) => perSecond * length >= 1) ?? ["day", units.day];
  return perSecond ? `${roughly(Number((perSecond * seconds).toPrecision(2)))}/${unit}` : "0";
}
