// A table of executions across jobs.

import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { isPhone } from "../lib/screen.js";
import { duration, ms, now } from "../lib/time.js";
import { link } from "../ui/layout.js";
import { errorLine, graphLink, inNamespace, runName } from "../ui/names.js";
import { badge, runStatus } from "../ui/status.js";
import { briefTable, table, twoLines } from "../ui/table.js";
import { ago, at } from "../ui/times.js";

/** @param {Api.Execution} run */
export function runLength({ status, lease_time, start_time, end_time }) {
  const start = start_time ?? lease_time;
  const end = status === "RUNNING" || status === "LEASED" ? now() : end_time;
  return start && end ? duration(ms(end) - ms(start)) : "";
}

/** @param {Api.Execution} run */
export function runNote(run) {
  if (run.replayed_as) return `Replayed as run ${run.replayed_as}`;
  if (run.discarded) return "Discarded";
  return run.wait_reason ? sentence(run.wait_reason) : errorLine(run.error);
}

/** @param {Api.Execution[]} runs */
export function runTable(runs) {
  if (isPhone())
    return briefTable(
      runs,
      (run) => run.execution_id,
      (run) => ({
        name: link(runName(run), `runs/${run.execution_id}`),
        status: badge(runStatus(run)),
        detail: inNamespace(run.namespace, runNote(run) || `Run ${run.execution_id}`),
        time: ago(run.scheduled_for),
      }),
    );
  return table(runs, (run) => run.execution_id, [
    [
      "Run",
      (run) =>
        twoLines(link(runName(run), `runs/${run.execution_id}`), [
          inNamespace(run.namespace, `Run ${run.execution_id}`),
          run.step && [" · ", graphLink(run)],
        ]),
    ],
    ["Status", (run) => twoLines(badge(runStatus(run)), h("span.clamped", {}, runNote(run))), "wide"],
    ["Scheduled for", (run) => at(run.scheduled_for)],
    ["Worker", (run) => run.worker],
    ["Duration", runLength, "number"],
  ]);
}
