// The page of one workflow: its dependency graph with each step's status, for the newest run or a selected tick.

import { change } from "../api/change.js";
import { call } from "../api/client.js";
import { read } from "../api/readings.js";
import { mayUseQueue } from "../api/rights.js";
import { graph } from "../charts/graph.js";
import { ribbon } from "../charts/ribbon.js";
import { irreversibleAction } from "../dialogs/final.js";
import { openPauseDialog } from "../dialogs/pause.js";
import { repeatWarning } from "../dialogs/repeats.js";
import { isDeadFlow, isReplayable, replayAction } from "../dialogs/replay.js";
import { h } from "../lib/dom.js";
import { count, plural, words } from "../lib/format.js";
import { hrefWith, route, updateQuery } from "../lib/route.js";
import { isPhone } from "../lib/screen.js";
import { moment } from "../lib/time.js";
import { executionDuration } from "../panels/execution-table.js";
import { stepFinder } from "../panels/step-finder.js";
import { action } from "../ui/action.js";
import { openDialog } from "../ui/dialog.js";
import { card, code, facts, heading, link } from "../ui/layout.js";
import { loaded, loadedPage } from "../ui/loaded.js";
import { errorLine, executionLink, jobLink, scheduleName, workflowName } from "../ui/names.js";
import { appearance, badge, skipReason, workflowStatus } from "../ui/status.js";
import { ago, at } from "../ui/times.js";

const FEW_STEPS = 12;

/** @param {Api.WorkflowRun} run */
export const stepCounts = ({ counts }) =>
  counts.map((one) => `${count(one.count)} ${appearance(one.status).label.toLowerCase()}`).join(", ");

/** @param {string} workflow_id */
export function workflowPage(workflow_id) {
  const { tick, node, view, namespace } = route().query;
  const reading = read(
    "GET /api/workflows/{workflow_id}/run",
    { workflow_id, namespace, scheduled_for: tick },
    { all: true, typed: true },
  );
  const runs = read("GET /api/workflows/{workflow_id}/runs", { workflow_id, namespace, limit: 40 }, { pages: 2 });
  return loadedPage(`Workflow ${workflow_id}`, reading, ({ workflow, run, nodes }) => {
    if (!workflow) return undefined;
    const selected = nodes.find(({ name }) => name === node) ?? nodes.find(({ status }) => status === "FAILED");
    const whole = view ? view === "whole" : isPhone();
    const zoom = h(
      "button",
      { onclick: () => updateQuery({ view: whole ? "actual" : "whole" }) },
      whole ? "Actual size" : "Fit to screen",
    );
    return [
      heading(workflowName(workflow), {
        parent: link("Workflows", "workflows"),
        badge: badge(workflowStatus(workflow)),
        detail: [
          scheduleName(workflow),
          workflow.cron && ` · ${workflow.cron.time_zone}`,
          workflow.next_run_at && [" · next ", ago(workflow.next_run_at)],
          workflow.pause_note && ` · ${workflow.pause_note}`,
        ],
        actions: actions(workflow, nodes),
      }),
      card(
        "Runs",
        tick && h("a", { href: hrefWith({ tick: undefined }) }, "Follow the newest"),
        loaded(runs, ({ items }) =>
          items.length ? ribbon(items.map((one) => cell(one, run))) : h("p.muted", {}, "No runs yet."),
        ),
      ),
      card(
        "Graph",
        [run && at(run.scheduled_for), nodes.length > FEW_STEPS && stepFinder(nodes.map(({ name }) => name)), zoom],
        graph(nodes, { selected: selected?.name, select, whole }),
      ),
      selected && stepCard(selected, workflow),
    ];
  });
}

/** @param {string} node */
const select = (node) => updateQuery({ node });

/** @param {Api.WorkflowRun} run @param {Api.WorkflowRun | null} shown */
function cell(run, shown) {
  const tick = run.scheduled_for ?? "";
  return {
    key: tick,
    status: run.status,
    when: moment(tick),
    note: stepCounts(run),
    href: hrefWith({ tick }),
    current: tick === shown?.scheduled_for,
  };
}

/** @param {Api.NodeRun} node @param {Api.Workflow} workflow */
function stepCard({ name, job_id, handler, depends_on, rule, status, execution, skip_reason }, workflow) {
  return card(
    `Step ${name}`,
    [
      badge(status),
      execution && isReplayable(execution) && mayUseQueue(execution.queue) && replayAction(execution, `step ${name}`),
    ],
    facts({
      Error: execution?.error && code(errorLine(execution)),
      Job: jobLink({ job_id, workflow_id: workflow.id, workflow_name: workflow.name, step: name }),
      Handler: handler,
      Execution: execution && executionLink(execution.execution_id),
      Worker: execution?.worker,
      Duration: execution && executionDuration(execution),
      Skipped: skip_reason && skipReason(skip_reason),
      Upstreams:
        depends_on.length > 0 &&
        h(
          "div.row.links",
          {},
          depends_on.map((node) => h("a", { href: hrefWith({ node }) }, node)),
        ),
      Rule: rule && words(rule),
    }),
  );
}

/**
 * Whether a root step is paused. A paused root whose schedule has ended keeps the status COMPLETED, so this reads the
 * `pause_time` of each root's job.
 * @param {Api.NodeRun[]} nodes
 */
const hasPausedRoot = (nodes) =>
  nodes
    .filter(({ handler, depends_on }) => handler && !depends_on.length)
    .slice(0, FEW_STEPS)
    .some(({ job_id }) => read("GET /api/jobs/{job_id}", { job_id }).data?.pause_time);

/** @param {Api.Workflow} workflow @param {Api.NodeRun[]} nodes */
function actions(workflow, nodes) {
  const { id: workflow_id, status } = workflow;
  const name = workflowName(workflow);
  const recurs = !!(workflow.cron || workflow.interval);
  // Replaying a failed step can still start its UPSTREAM_FAILED downstreams, even if another step is cancelled.
  const mayContinue = !recurs && nodes.some((one) => one.status === "UPSTREAM_FAILED");
  // A workflow whose schedule has ended may still have backfills, queued runs and earlier runs in progress.
  const hasEnded = status === "COMPLETED" && recurs;
  const isOpen = mayContinue || hasEnded || (status !== "COMPLETED" && status !== "CANCELLED");
  const replaced = workflow.name
    ? " If this workflow has replaced another, the runs of that predecessor continue."
    : "";
  const effect = `Every step and its unfinished executions are cancelled, with their children. Flows among them start their cleanups.${replaced}`;
  const pause = () =>
    openPauseDialog(
      name,
      "No further step fires. Executions in progress continue.",
      (note) => change("POST /api/workflows/{workflow_id}:pause", { workflow_id, note }),
      async () => {
        const latest = await call("GET /api/workflows/{workflow_id}/run", {
          workflow_id,
          limit: 1,
          linearizable: true,
        });
        return latest.workflow?.pause_note ?? "";
      },
    );
  const runs = nodes.flatMap(({ execution }) => execution ?? []);
  const repeats = () =>
    runs
      .filter((run) => isDeadFlow(run) || (run.journal && run.cause === "REPLAY"))
      .slice(0, FEW_STEPS)
      .map(({ execution_id }) => repeatWarning(execution_id, false));
  const trigger = () =>
    openDialog({
      title: `Run ${name} now`,
      verb: "Run now",
      body: () => [
        repeats().map(({ notice }) => notice),
        h("p", {}, `This starts a run of ${plural(workflow.node_count, "step")} for the present time.`),
      ],
      ready: () => !repeats().some(({ pending }) => pending),
      submit: async () => {
        await change("POST /api/workflows/{workflow_id}:trigger", { workflow_id });
        updateQuery({ tick: undefined });
      },
    });
  return [
    status === "SCHEDULED" &&
      action("Run now", "TriggerWorkflow", trigger, { variant: runs.some(isDeadFlow) ? undefined : "primary" }),
    status === "PAUSED" || (hasEnded && hasPausedRoot(nodes))
      ? action("Resume", "ResumeWorkflow", () => change("POST /api/workflows/{workflow_id}:resume", { workflow_id }))
      : isOpen && action("Pause", "PauseWorkflow", pause),
    isOpen &&
      irreversibleAction(
        "Cancel",
        "CancelWorkflow",
        name,
        effect,
        () => change("DELETE /api/workflows/{workflow_id}", { workflow_id }),
        () => runs,
      ),
  ];
}
