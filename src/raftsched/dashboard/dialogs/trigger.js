// Runs a job now, with its own payload or another, and goes to the new run. It warns of an unfinished run.

import { change } from "../api/change.js";
import { may } from "../api/rights.js";
import { go } from "../lib/route.js";
import { isWaiting, retryJob, unfinishedRuns } from "../panels/retries.js";
import { action } from "../ui/action.js";
import { dataOf, payloadFields } from "../ui/data.js";
import { ask, closeDialog } from "../ui/dialog.js";
import { field } from "../ui/fields.js";
import { notice } from "../ui/layout.js";
import { jobName } from "../ui/names.js";
import { tell } from "../ui/toast.js";

/** A payload can be a command, so choosing it takes the right to create jobs. */
export const WITH_PAYLOAD = "CreateJob";

const OVERLAPS = { "": "Follow the job's overlap policy", ignore: "Run beside it" };

/** @param {Api.Job} job @param {import("../ui/data.js").Data | undefined} payload the payload to offer */
export function askTrigger(job, payload = dataOf(job, "payload")) {
  const form = { payload: payload?.text ?? "", overlap: "" };
  async function submit() {
    const isOwn = form.payload === (dataOf(job, "payload")?.text ?? "");
    const { execution_id } = await change("POST /api/jobs/{job_id}:trigger", {
      job_id: job.job_id,
      ignore_overlap: !!form.overlap,
      refuse_overlap: !form.overlap,
      ...(isOwn ? {} : payloadFields(form.payload, payload)),
      ...(!isOwn && payload?.type && payload.type !== job.content_type && { content_type: payload.type }),
    });
    tell(execution_id ? `Started run ${execution_id}.` : "The run waits for the previous run to finish.");
    if (execution_id) go(`runs/${execution_id}`);
  }
  const body = () => [
    warning(job),
    may(WITH_PAYLOAD) &&
      field("Payload", form, "payload", {
        rows: 8,
        hint: `${payload?.form ?? "Text"}. A change applies to this run only.`,
      }),
    job.overlap && field("If a run is unfinished", form, "overlap", { choices: OVERLAPS }),
  ];
  const ready = () => !!(unfinishedRuns(job).data || unfinishedRuns(job).problem);
  ask({ title: `Run ${jobName(job)} now`, verb: "Run now", body, submit, ready });
}

/** @param {Api.Job} job */
function warning(job) {
  const runs = unfinishedRuns(job).data?.items ?? [];
  const waiting = runs.find(isWaiting);
  const twice = "A second run has another idempotency key, so the work may be done twice.";
  if (!waiting) return runs[0] && notice("warn", `Run ${runs[0].execution_id} has not finished.`, twice);
  const retry = () => retryJob(job).then(closeDialog);
  return notice(
    "warn",
    `Run ${waiting.execution_id} waits for its retry.`,
    twice,
    action("Retry now", "RetryJob", retry),
  );
}
