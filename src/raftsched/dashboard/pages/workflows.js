// The Workflows page: the list of workflows.

import { read } from "../api/readings.js";
import { plural } from "../lib/format.js";
import { route } from "../lib/route.js";
import { isPhone } from "../lib/screen.js";
import { exactFilter, filters, search } from "../ui/filters.js";
import { empty, heading, link, NOTHING, prose, sheet } from "../ui/layout.js";
import { PAGE_SIZE, paged } from "../ui/loaded.js";
import { inNamespace, scheduleName, workflowName } from "../ui/names.js";
import { badge, workflowStatus } from "../ui/status.js";
import { briefTable, table, twoLines } from "../ui/table.js";
import { ago } from "../ui/times.js";
import { stepCounts } from "./workflow.js";

const UNFINISHED = ["WAITING", "PENDING", "RUNNING", "RETRYING"];
const SEARCHED_RUNS = 10;

/**
 * Returns a workflow with the run that stands for it. A failure stays in view while later runs are in progress.
 * @param {Api.Workflow} workflow
 */
function withShownRun(workflow) {
  const { id: workflow_id, cron, interval, last_run } = workflow;
  if (!(cron || interval) || !UNFINISHED.includes(last_run?.status ?? "")) return workflow;
  const options = { pages: 1, everyMs: 15_000 };
  const { data } = read("GET /api/workflows/{workflow_id}/runs", { workflow_id, limit: SEARCHED_RUNS }, options);
  const decided = data?.items.find(({ status }) => status === "SUCCEEDED" || status === "FAILED");
  return decided?.status === "FAILED" ? { ...workflow, last_run: decided } : workflow;
}

export function workflowsPage() {
  const { q, namespace, cursor } = route().query;
  const reading = read(
    "GET /api/workflows",
    { search: q, namespace, limit: PAGE_SIZE, cursor },
    { typed: true, everyMs: 3000 },
  );
  return [
    heading("Workflows", { detail: "Graphs of jobs that depend on each other" }),
    filters(search("Search by name"), exactFilter("namespace")),
    sheet(
      paged(reading, empty("No workflows found", prose("Register one with the SDK or `raftsched apply`.")), (items) =>
        isPhone()
          ? briefTable(
              items.map(withShownRun),
              ({ id }) => id,
              (one) => ({
                name: link(workflowName(one), `workflows/${one.id}`),
                status: badge(
                  one.last_run && one.status !== "PAUSED" && one.status !== "CANCELLED"
                    ? one.last_run.status
                    : one.status,
                ),
                detail: inNamespace(
                  one.namespace,
                  one.last_run ? stepCounts(one.last_run) : plural(one.node_count, "step"),
                ),
                time: one.next_run_at && ago(one.next_run_at),
              }),
            )
          : table(items.map(withShownRun), ({ id }) => id, [
              [
                "Workflow",
                (one) =>
                  twoLines(
                    link(workflowName(one), `workflows/${one.id}`),
                    inNamespace(one.namespace, plural(one.node_count, "step")),
                  ),
              ],
              ["Status", (one) => badge(workflowStatus(one))],
              ["Schedule", (one) => twoLines(scheduleName(one), one.cron?.time_zone)],
              [
                "Last run",
                ({ last_run }) => (last_run ? twoLines(badge(last_run.status), stepCounts(last_run)) : NOTHING),
                "wide",
              ],
              ["Next run", ({ next_run_at }) => ago(next_run_at)],
            ]),
      ),
    ),
  ];
}
