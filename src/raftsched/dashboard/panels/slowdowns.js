// Reads the statistics of handlers, and describes those that have become slower.

import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { duration, durationMs, moment } from "../lib/time.js";
import { card, link } from "../ui/layout.js";
import { inNamespace } from "../ui/names.js";
import { table, twoLines } from "../ui/table.js";

const ROWS = 3;

/** @param {Api.Calls["GET /api/handler-stats"]["request"]} request @param {import("../api/readings.js").Options} options */
export function readStats(request, options) {
  return read("GET /api/handler-stats", request, { pages: 1, ...options });
}

/** @param {Api.HandlerStats} task */
export const taskKey = ({ namespace, handler }) => inNamespace(namespace, handler);

/** @param {Api.HandlerStats} task @param {string} [period] */
export const taskLink = (task, period) =>
  link(taskKey(task), `tasks/${encodeURIComponent(task.handler)}`, { namespace: task.namespace, period });

/** @param {Api.Slowdown} slowdown */
export const timesSlower = ({ factor }) => `${count(factor < 10 ? factor : Math.round(factor))}× slower`;

/** @param {Api.HandlerStats} task */
export const slowdownBadge = ({ slowdown }) => slowdown && h("span.badge.warn", {}, timesSlower(slowdown));

/** @param {Api.Slowdown} slowdown */
export const slowdownText = ({ start_time, median, runs, earlier_median, earlier_runs }) =>
  `Since ${moment(start_time ?? 0)}, the median of ${plural(runs, "run")} is ${duration(durationMs(median))}.` +
  ` In the ${plural(earlier_runs, "run")} before, it was ${duration(durationMs(earlier_median))}.`;

/** Returns the Overview's card of the tasks that have slowed down most, or nothing if none has. */
export function slowerTasks() {
  const { data } = readStats({ limit: ROWS }, { everyMs: 9000 });
  return (
    !!data?.slower &&
    card(
      "Slower tasks",
      link(data.slower > ROWS ? `All ${count(data.slower)} slower tasks` : "All tasks", "tasks"),
      table(data.items.slice(0, data.slower), taskKey, [
        ["Task", (task) => twoLines(taskLink(task), task.slowdown && slowdownText(task.slowdown))],
        ["Change", slowdownBadge, "number"],
      ]),
    )
  );
}
