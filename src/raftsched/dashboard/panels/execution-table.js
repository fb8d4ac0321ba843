// The table of executions of many jobs.

import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { isPhone } from "../lib/screen.js";
import { duration, moment, ms, now } from "../lib/time.js";
import { argumentsLine } from "../ui/job-search.js";
import { link } from "../ui/layout.js";
import { errorLine, executionName, graphLink, inNamespace } from "../ui/names.js";
import { badge, executionStatus, hasEnded, isPause, isSleep } from "../ui/status.js";
import { briefTable, table, twoLines } from "../ui/table.js";
import { ago, at } from "../ui/times.js";

/**
 * Returns the duration of the running or final attempt, or "" while the execution waits for a retry, children or a signal.
 * @param {Api.Execution} run
 */
export function executionDuration({ status, lease_time, start_time, end_time }) {
  const start = start_time ?? lease_time;
  const end = status === "RUNNING" || status === "LEASED" ? now() : hasEnded({ status }) && end_time;
  return start && end ? duration(ms(end) - ms(start)) : "";
}

/** @param {Api.Execution} run */
export function executionNote(run) {
  if (run.replayed_as) return `Replayed as execution ${run.replayed_as}`;
  if (run.discarded) return "Discarded";
  if (run.retry_time && isSleep(run.waiting?.signal)) {
    const until = moment(run.retry_time);
    return isPause(run.waiting?.signal)
      ? `${sentence(run.wait_reason)} Next try: ${until}.`.trim()
      : `Wakes on ${until}.`;
  }
  return run.wait_reason ? sentence(run.wait_reason) : errorLine(run);
}

/** @param {Api.Execution[]} runs */
export function executionTable(runs) {
  if (isPhone())
    return briefTable(
      runs,
      (run) => run.execution_id,
      (run) => ({
        name: link(executionName(run), `runs/${run.execution_id}`),
        status: badge(executionStatus(run)),
        detail: inNamespace(run.namespace, executionNote(run) || `Execution ${run.execution_id}`),
        time: ago(run.scheduled_for),
        more: argumentsLine(run),
      }),
    );
  return table(runs, (run) => run.execution_id, [
    [
      "Execution",
      (run) => [
        twoLines(link(executionName(run), `runs/${run.execution_id}`), [
          inNamespace(run.namespace, `Execution ${run.execution_id}`),
          run.step && [" · ", graphLink(run)],
        ]),
        argumentsLine(run),
      ],
      "widest",
    ],
    ["Status", (run) => twoLines(badge(executionStatus(run)), h("span.clamped", {}, executionNote(run))), "wide"],
    ["Scheduled for", (run) => at(run.scheduled_for)],
    ["Worker", (run) => run.worker && h("div.worker", {}, run.worker)],
    ["Duration", executionDuration, "number"],
  ]);
}
