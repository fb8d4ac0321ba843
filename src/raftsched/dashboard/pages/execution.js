// The page of one execution: its status with an explanation, its journal, output, attempts, payload and result.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { mayUseQueue } from "../api/rights.js";
import { irreversibleAction } from "../dialogs/final.js";
import { discard, isReplayable, replay, replayAction } from "../dialogs/replay.js";
import { signalAction } from "../dialogs/signal.js";
import { openTriggerDialog, WITH_PAYLOAD } from "../dialogs/trigger.js";
import { words } from "../lib/format.js";
import { SHELL_HANDLER } from "../lib/host-status.js";
import { HOUR_MS, MINUTE_MS } from "../lib/time.js";
import { attempts } from "../panels/attempts.js";
import { childrenCard, parentLink, withDescendants } from "../panels/children.js";
import { payloadCard, standardErrorNotice } from "../panels/command.js";
import { explainExecution } from "../panels/explanation.js";
import { journalCard } from "../panels/journal.js";
import { outputCard } from "../panels/output.js";
import { progress } from "../panels/progress.js";
import { isWaiting, retryExecution } from "../panels/retries.js";
import { action } from "../ui/action.js";
import { dataCard, dataOf } from "../ui/data.js";
import { card, columns, facts, heading, link } from "../ui/layout.js";
import { loaded, loadedPage } from "../ui/loaded.js";
import { executionLink, graphLink, jobLink, queueLink } from "../ui/names.js";
import { badge, executionStatus, hasEnded, isPause, isSleep } from "../ui/status.js";
import { at } from "../ui/times.js";

/** @param {string} execution_id */
export function executionPage(execution_id) {
  const title = `Execution ${execution_id}`;
  return loadedPage(title, read("GET /api/executions/{execution_id}", { execution_id }), (run) => {
    const job = read("GET /api/jobs/{job_id}", { job_id: run.job_id }, { everyMs: MINUTE_MS });
    return [
      heading(title, {
        parent: [link("Jobs", "jobs"), "/", jobLink(run)],
        badge: badge(executionStatus(run)),
        detail: graphLink(run, "Show this tick in the graph") || parentLink(run),
        actions: actions(run, job.data),
      }),
      standardErrorNotice("execution_id", execution_id) ?? explainExecution(execution_id),
      journalCard(run),
      outputCard(run),
      columns(
        [progress(run), !run.journal?.entries && childrenCard(run, execution_id), attempts(run)],
        [
          run.status === "SUCCEEDED" && resultCard(run, execution_id),
          details(run, job.data),
          dataOf(run, "payload")
            ? payloadCard(run, "Given to this execution only.")
            : loaded(job, (owner) => payloadCard(owner, "The job's current payload.")),
        ],
      ),
    ];
  });
}

/**
 * A command's result repeats its output, so it is shown only if no log was kept.
 * @param {Api.Execution} run @param {string} execution_id
 */
function resultCard({ handler, attempts: all }, execution_id) {
  const isCommand = handler === SHELL_HANDLER;
  if (isCommand && all.at(-1)?.output) return undefined;
  const reading = read("GET /api/executions/{execution_id}/result", { execution_id }, { everyMs: HOUR_MS });
  return loaded(reading, (response) => {
    const result = dataOf(response, "result");
    return (!isCommand || !!result?.text) && dataCard("Result", result);
  });
}

/**
 * Says what has started an execution. The API's cause is SCHEDULE also for the first execution of a one-off job.
 * @param {Api.Execution} run @param {Api.Job | undefined} job
 */
function startedBy({ cause, parent, step }, job) {
  if (cause !== "SCHEDULE") return words(cause ?? "");
  if (parent) return executionLink(parent.execution_id);
  if (job?.type === "recurring") return "Schedule";
  return job && (job.dependencies ? "Dependency" : step ? "Workflow" : "Its sender");
}

/** @param {Api.Execution} run @param {Api.Job | undefined} job */
function details(run, job) {
  return card(
    "Details",
    undefined,
    facts({
      "Scheduled for": at(run.scheduled_for),
      Fired: at(run.fire_time),
      [endLabel(run)]: hasEnded(run) && run.end_time && at(run.end_time),
      [nextLabel(run)]: run.retry_time && at(run.retry_time),
      "Started by": startedBy(run, job),
      "Earlier rounds": !!Number(run.journal?.round) && String(run.journal?.round),
      Handler: link(run.handler, "runs", { handler: run.handler }),
      Queue: queueLink(run.queue),
      "Replayed as": run.replayed_as && executionLink(run.replayed_as),
      "Dead letter": run.discarded && "Discarded",
      Cancellation: run.cancel_requested && "Requested",
      "Same cause": run.failure_group && link("Similar failures", "failures", { cause: run.failure_group }),
    }),
  );
}

/** @param {Api.Execution} run @param {Api.Job | undefined} job */
function actions(run, job) {
  const { execution_id } = run;
  const name = `execution ${execution_id}`;
  const mayStart = mayUseQueue(run.queue);
  if (!hasEnded(run)) {
    const later =
      run.step && " The workflow's later steps run without it, or not at all, as their dependency rules say.";
    return [
      mayStart && signalAction(run),
      mayStart &&
        isWaiting(run) &&
        action("Retry now", "RetryExecution", () => retryExecution(run), { variant: "primary" }),
      irreversibleAction(
        "Cancel",
        "CancelExecution",
        name,
        withDescendants(run, `The execution gets no further attempt, and a running handler is asked to stop.${later}`),
        () => change("POST /api/executions/{execution_id}:cancel", { execution_id }),
        () => [read("GET /api/executions/{execution_id}", { execution_id }).data ?? run],
      ),
    ];
  }
  const isUnresolved = isReplayable(run);
  const hasOwnPayload = job && dataOf(run, "payload")?.text !== dataOf(job, "payload")?.text;
  return [
    mayStart && isUnresolved && replayAction(run),
    mayStart &&
      isUnresolved &&
      run.progress &&
      action("Continue from its progress", "ReplayDeadLetters", () => replay(run, { keep_progress: true })),
    job &&
      mayUseQueue(job.queue) &&
      job.status !== "CANCELLED" &&
      !job.parent &&
      !job.key &&
      action(
        isUnresolved ? "Run with another payload" : "Run again",
        hasOwnPayload || isUnresolved ? WITH_PAYLOAD : "TriggerJob",
        () => openTriggerDialog(job, dataOf(run, "payload"), run),
      ),
    isUnresolved &&
      irreversibleAction(
        "Discard",
        "DiscardDeadLetters",
        name,
        withDescendants(run, "The dead letter can no longer be replayed."),
        () => discard(run),
      ),
  ];
}

/**
 * A cancel may have come long after the last attempt, while the execution waited for its retry.
 * @param {Api.Execution} run
 */
const endLabel = ({ status, cancel_requested }) =>
  status === "CANCELLED" && !cancel_requested ? "Last attempt ended" : "Ended";

/**
 * Returns the label of the time at which the execution runs again.
 * @param {Api.Execution} run
 */
function nextLabel({ waiting }) {
  if (!waiting) return "Next attempt";
  if (isPause(waiting.signal)) return "Next try";
  return isSleep(waiting.signal) ? "Sleeps until" : "Wait times out";
}
