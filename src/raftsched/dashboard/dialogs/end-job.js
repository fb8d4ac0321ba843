// The dialog that cancels or deletes a job. The cluster rejects both while an execution of the job is running, so the
// dialog offers to cancel that execution first. Only a parent can be cancelled while it runs. For a step of a
// workflow, the dialog names the steps that depend on it.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { listedFew } from "../lib/format.js";
import { unfinishedExecutions } from "../panels/retries.js";
import { action } from "../ui/action.js";
import { closeDialog, openDialog } from "../ui/dialog.js";
import { notice } from "../ui/layout.js";
import { jobName } from "../ui/names.js";
import { showToast } from "../ui/toast.js";
import { confirmationDialog } from "./final.js";

export const WITHOUT_A_STEP =
  "A workflow continues without a step that is cancelled or deleted. Its later steps run without that step's work, " +
  "or never run, as their dependency rules say.";
const NAMED_STEPS = 5;

/** @param {"Cancel" | "Delete"} verb @param {Api.Job} job @param {string} effect @param {() => Promise<unknown>} submit */
export function endJob(verb, job, effect, submit) {
  function unfinished() {
    const { data, problem } = unfinishedExecutions(job);
    return data?.items ?? (problem && []);
  }
  const confirmation = confirmationDialog(verb, jobName(job), effect, submit, unfinished);
  const running = () =>
    unfinished()?.find(({ status, children }) => status === "RUNNING" && !(children && verb === "Cancel"));
  const body = () => {
    const run = running();
    return [confirmation.body(), job.step && stepWarning(job), run && offer(run, job, verb)];
  };
  return action(
    verb,
    `${verb}Job`,
    () => openDialog({ ...confirmation, body, ready: () => !running() && confirmation.ready() }),
    {
      variant: "bad",
      about: jobName(job),
    },
  );
}

/** @param {Api.Job} job */
function stepWarning({ workflow_id, workflow_name, step }) {
  const { data } = read("GET /api/workflows/{workflow_id}/run", { workflow_id, by: "id" }, { all: true, once: true });
  const later = data?.nodes.filter(({ depends_on }) => depends_on.includes(step)).map(({ name }) => name) ?? [];
  return notice("warn", `This job is a step of the workflow ${workflow_name || workflow_id}.`, [
    later.length > 0 && `It is an upstream of ${listedFew(later, NAMED_STEPS)}. `,
    WITHOUT_A_STEP,
  ]);
}

/**
 * Returns the notice that offers to cancel the running execution.
 * @param {Api.Execution} run @param {Api.Job} job @param {string} verb
 */
function offer({ execution_id, cancel_requested }, job, verb) {
  const jobContinues = job.status !== "ACTIVE";
  async function cancel() {
    await change("POST /api/executions/{execution_id}:cancel", { execution_id });
    // Cancelling the execution of a one-off (ACTIVE) job also cancels the job, so the dialog has nothing left to do.
    if (jobContinues || verb !== "Cancel") return;
    closeDialog();
    showToast(`Asked execution ${execution_id} to stop.`);
  }
  const advice = job.status === "SCHEDULED" ? " Pause the job first if its next run would begin at once." : "";
  return h(
    "div",
    { role: "status" },
    notice(
      "warn",
      `Execution ${execution_id} ${cancel_requested ? "was asked to stop" : "is running"}.`,
      `You can ${verb.toLowerCase()} the job once the execution has ended.${advice}`,
      !cancel_requested && action(`Cancel execution ${execution_id}`, "CancelExecution", cancel, { variant: "bad" }),
    ),
  );
}
