// The "Run now" dialog. It triggers a job, optionally with another payload, and navigates to the new execution. It
// warns if the work may be done twice, if the new run cancels another, and if it is not for the tick that the user sees.

import { change } from "../api/change.js";
import { may } from "../api/rights.js";
import { listedFew } from "../lib/format.js";
import { navigate } from "../lib/route.js";
import { moment } from "../lib/time.js";
import { isWaiting, retryJob, unfinishedExecutions } from "../panels/retries.js";
import { action } from "../ui/action.js";
import { dataOf, payloadFields } from "../ui/data.js";
import { closeDialog, openDialog } from "../ui/dialog.js";
import { field } from "../ui/fields.js";
import { notice } from "../ui/layout.js";
import { jobName } from "../ui/names.js";
import { showToast } from "../ui/toast.js";
import { cleanupWarning } from "./cleanups.js";
import { repeatWarning } from "./repeats.js";
import { isReplayable } from "./replay.js";

/**
 * The permission that overriding the payload requires. A payload can be a shell command, so it equals creating a job.
 */
export const WITH_PAYLOAD = "CreateJob";

const OVERLAPS = { "": "Follow the job's overlap policy", ignore: "Run concurrently" };

/**
 * @param {Api.Job} job @param {import("../ui/data.js").Data | undefined} payload the payload to offer
 * @param {Api.Execution} [beside] the execution beside which the new run is offered; by default the newest
 */
export function openTriggerDialog(job, payload = dataOf(job, "payload"), beside = undefined) {
  const execution_id = beside?.execution_id ?? job.last_execution_id;
  const hasTicks = job.type === "recurring" || !!job.dependencies;
  const repeats = () => (execution_id ? repeatWarning(execution_id, !hasTicks) : undefined);
  // The policy waits for a replay, instead of cancelling it.
  const hasReplay = () => unfinishedExecutions(job).data?.items.some(({ cause }) => cause === "REPLAY");
  const replaces = () => job.overlap === "REPLACE" && !form.overlap && !hasReplay();
  const cleanups = () => cleanupWarning((replaces() && unfinishedExecutions(job).data?.items) || []);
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
    showToast(
      execution_id ? `Started execution ${execution_id}.` : "The run is queued until the previous run finishes.",
    );
    if (execution_id) navigate(`runs/${execution_id}`);
  }
  const body = () => [
    repeats()?.notice,
    beside && hasTicks && otherTick(beside),
    stillToRun(job),
    warning(job, replaces()),
    cleanups().notice,
    may(WITH_PAYLOAD) &&
      field("Payload", form, "payload", {
        rows: 8,
        hint: `${payload?.form ?? "Text"}. A change applies to this execution only.`,
      }),
    job.overlap && field("If an execution is unfinished", form, "overlap", { choices: OVERLAPS }),
  ];
  const ready = () =>
    !!(unfinishedExecutions(job).data || unfinishedExecutions(job).problem) &&
    !repeats()?.pending &&
    !cleanups().pending;
  openDialog({ title: `Run ${jobName(job)} now`, verb: "Run now", body, submit, ready });
}

/** @param {Api.Execution} run */
const otherTick = (run) =>
  notice("warn", `The new run is for now, not for ${moment(run.scheduled_for ?? 0)}.`, [
    "A handler that works from its scheduled time gets the present time.",
    isReplayable(run) && " To run the earlier time, replay the dead letter.",
  ]);

/** @param {Api.Job} job */
function stillToRun({ type, status, next_run_at }) {
  if (type === "recurring") return undefined;
  const when = {
    SCHEDULED: `on ${moment(next_run_at ?? 0)}. To run it only once, change its time with Edit instead`,
    PAUSED: "once it is resumed",
    BLOCKED: "once its upstreams allow it",
  }[String(status)];
  return when && notice("warn", "The job will run twice.", `This is an extra run. The job still runs ${when}.`);
}

/** @param {Api.Job} job @param {boolean} replaces whether the new run cancels the unfinished ones */
function warning(job, replaces) {
  const runs = unfinishedExecutions(job).data?.items ?? [];
  if (replaces && runs.length) {
    const ids = listedFew(runs.map(({ execution_id }) => `execution ${execution_id}`));
    return notice("warn", `This cancels ${ids}.`, "The job's overlap policy replaces an unfinished run.");
  }
  const waiting = runs.find(isWaiting);
  const twice = "A second execution has a different idempotency key, so the work may be done twice.";
  if (!waiting) return runs[0] && notice("warn", `Execution ${runs[0].execution_id} has not finished.`, twice);
  const retry = () => retryJob(job).then(closeDialog);
  return notice(
    "warn",
    `Execution ${waiting.execution_id} is waiting for its retry.`,
    twice,
    action("Retry now", "RetryJob", retry),
  );
}
