// One execution: its outcome and the reason, its attempts, its payload and its result.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { finalAction } from "../dialogs/final.js";
import { askTrigger, WITH_PAYLOAD } from "../dialogs/trigger.js";
import { words } from "../lib/format.js";
import { go } from "../lib/route.js";
import { HOUR_MS, MINUTE_MS } from "../lib/time.js";
import { attempts } from "../panels/attempts.js";
import { explainRun } from "../panels/explanation.js";
import { progress } from "../panels/progress.js";
import { isWaiting, retryRun } from "../panels/retries.js";
import { action } from "../ui/action.js";
import { dataCard, dataOf } from "../ui/data.js";
import { card, columns, facts, heading, link } from "../ui/layout.js";
import { loaded, loadedPage } from "../ui/loaded.js";
import { graphLink, jobLink, queueLink, runLink } from "../ui/names.js";
import { badge, runStatus } from "../ui/status.js";
import { at } from "../ui/times.js";
import { tell } from "../ui/toast.js";

/** @param {string} execution_id */
export function runPage(execution_id) {
  const title = `Run ${execution_id}`;
  return loadedPage(title, read("GET /api/executions/{execution_id}", { execution_id }), (run) => {
    const job = read("GET /api/jobs/{job_id}", { job_id: run.job_id }, { everyMs: MINUTE_MS });
    const ownPayload = dataOf(run, "payload");
    return [
      heading(title, {
        parent: [link("Jobs", "jobs"), "/", jobLink(run)],
        badge: badge(runStatus(run)),
        detail: graphLink(run, "Show this tick in the graph"),
        actions: actions(run, job.data),
      }),
      explainRun(execution_id),
      columns(
        [progress(run), attempts(run)],
        [
          run.status === "SUCCEEDED" &&
            loaded(
              read("GET /api/executions/{execution_id}/result", { execution_id }, { everyMs: HOUR_MS }),
              (answer) => dataCard("Result", dataOf(answer, "result")),
            ),
          details(run),
          ownPayload
            ? dataCard("Payload", ownPayload, "Given to this run only.")
            : loaded(job, (owner) => dataCard("Payload", dataOf(owner, "payload"), "The job's current payload.")),
        ],
      ),
    ];
  });
}

/** @param {Api.Execution} run */
function details(run) {
  return card(
    "Details",
    undefined,
    facts({
      "Scheduled for": at(run.scheduled_for),
      Fired: at(run.fire_time),
      Ended: run.end_time && at(run.end_time),
      "Next attempt": run.retry_time && at(run.retry_time),
      "Started by": words(run.cause ?? ""),
      Handler: link(run.handler, "runs", { handler: run.handler }),
      Queue: queueLink(run.queue),
      "Replayed as": run.replayed_as && runLink(run.replayed_as),
      "Dead letter": run.discarded && "Discarded",
      Cancellation: run.cancel_requested && "Requested",
      "Same cause": run.failure_group && link("Similar failures", "failures", { cause: run.failure_group }),
    }),
  );
}

/** @param {Api.Execution} run @param {Api.Job | undefined} job */
function actions(run, job) {
  const { execution_id, status } = run;
  const execution_ids = [execution_id ?? ""];
  const name = `run ${execution_id}`;
  if (!["SUCCEEDED", "DEAD_LETTER", "CANCELLED"].includes(status ?? "")) {
    return [
      isWaiting(run) && action("Retry now", "RetryExecution", () => retryRun(run), { look: "primary" }),
      finalAction("Cancel", "CancelExecution", name, "A running handler is asked to stop.", () =>
        change("POST /api/executions/{execution_id}:cancel", { execution_id }),
      ),
    ];
  }
  const isUnresolved = status === "DEAD_LETTER" && !run.replayed_as && !run.discarded;
  const hasOwnPayload = job && dataOf(run, "payload")?.text !== dataOf(job, "payload")?.text;
  async function replay() {
    const { new_execution_ids } = await change("POST /api/dead-letter:replay", { execution_ids });
    tell(`Replayed ${name}.`);
    go(`runs/${new_execution_ids[0]}`);
  }
  return [
    isUnresolved && action("Replay", "ReplayDeadLetters", replay, { look: "primary" }),
    job &&
      job.status !== "CANCELLED" &&
      action(
        isUnresolved ? "Run with another payload" : "Run again",
        hasOwnPayload || isUnresolved ? WITH_PAYLOAD : "TriggerJob",
        () => askTrigger(job, dataOf(run, "payload")),
      ),
    isUnresolved &&
      finalAction("Discard", "DiscardDeadLetters", name, "The dead letter can no longer be replayed.", () =>
        change("POST /api/dead-letter:discard", { execution_ids }),
      ),
  ];
}
