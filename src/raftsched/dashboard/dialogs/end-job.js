// Cancels or deletes a job. The cluster refuses both while a run is under way, so the dialog offers to cancel that run.

import { change } from "../api/change.js";
import { h } from "../lib/dom.js";
import { unfinishedRuns } from "../panels/retries.js";
import { action } from "../ui/action.js";
import { ask, closeDialog } from "../ui/dialog.js";
import { notice } from "../ui/layout.js";
import { jobName } from "../ui/names.js";
import { tell } from "../ui/toast.js";
import { finalQuestion } from "./final.js";

/** @param {"Cancel" | "Delete"} verb @param {Api.Job} job @param {string} effect @param {() => Promise<unknown>} submit */
export function endJob(verb, job, effect, submit) {
  const question = finalQuestion(verb, jobName(job), effect, submit);
  const running = () => unfinishedRuns(job).data?.items.find(({ status }) => status === "RUNNING");
  const body = () => {
    const run = running();
    return [question.body(), run && offer(run, job, verb)];
  };
  return action(verb, `${verb}Job`, () => ask({ ...question, body, ready: () => !running() }), {
    look: "bad",
    about: jobName(job),
  });
}

/** @param {Api.Execution} run @param {Api.Job} job @param {string} verb */
function offer({ execution_id, cancel_requested }, job, verb) {
  const goesOn = job.status !== "ACTIVE";
  async function cancel() {
    await change("POST /api/executions/{execution_id}:cancel", { execution_id });
    // A one-off ends with its run.
    if (goesOn || verb !== "Cancel") return;
    closeDialog();
    tell(`Asked run ${execution_id} to stop.`);
  }
  const advice = job.status === "SCHEDULED" ? " Pause the job first if its next run would begin at once." : "";
  return h(
    "div",
    { role: "status" },
    notice(
      "warn",
      `Run ${execution_id} ${cancel_requested ? "was asked to stop" : "is under way"}.`,
      `You can ${verb.toLowerCase()} the job once the run has ended.${advice}`,
      !cancel_requested && action(`Cancel run ${execution_id}`, "CancelExecution", cancel, { look: "bad" }),
    ),
  );
}
