// The dialog that edits a job. It compares the next ticks before and after the edit, and sends only the changed fields.

import { change } from "../api/change.js";
import { h } from "../lib/dom.js";
import { fromWallTime, userZone, wallTime } from "../lib/time.js";
import { scheduleOf } from "../panels/coming-ticks.js";
import { comparison } from "../panels/comparison.js";
import { dataOf, payloadFields } from "../ui/data.js";
import { openDialog } from "../ui/dialog.js";
import { field, fields } from "../ui/fields.js";
import { jobName } from "../ui/names.js";
import { showToast } from "../ui/toast.js";

/** @typedef {ReturnType<typeof formOf>} Form */

const OVERLAPS = {
  SKIP: "Skip the new run",
  ALLOW: "Run both",
  QUEUE: "Queue the new run",
  REPLACE: "Replace the old run",
};

/** @param {Api.Job} job */
export function openEditDialog(job) {
  const form = formOf(job);
  const recurs = job.type === "recurring";
  const body = () =>
    h(
      "div.editor",
      {},
      h("div.stack", {}, inputs(job, form)),
      recurs && h("div.stack", {}, comparison(job, editedSchedule(job, form))),
    );
  async function submit() {
    await change("PATCH /api/jobs/{job_id}", { job_id: job.job_id, etag: job.etag, ...changes(job, form) });
    showToast("Saved.");
  }
  const ready = () => JSON.stringify(form) !== JSON.stringify(formOf(job));
  openDialog({ title: `Edit ${jobName(job)}`, verb: "Save", broad: recurs, body, submit, ready });
}

/** @param {Api.Job} job */
function formOf(job) {
  return {
    expression: job.cron?.expression ?? "",
    zone: job.cron?.time_zone ?? "",
    every: job.interval?.every?.slice(0, -1) ?? "",
    runAt: job.run_at ? wallTime(job.run_at) : "",
    queue: job.queue,
    priority: String(job.priority),
    attempts: String(job.max_attempts),
    timeout: job.run_timeout?.slice(0, -1) ?? "",
    overlap: job.overlap ?? "",
    payload: dataOf(job, "payload")?.text ?? "",
  };
}

/** @param {Api.Job} job @param {Form} form */
function inputs(job, form) {
  const number = { type: "number", required: true };
  return [
    fields(
      job.cron && field("Cron expression", form, "expression", { required: true }),
      job.cron && field("Time zone", form, "zone", { list: "zones" }),
      job.interval && field("Interval in seconds", form, "every", { ...number, min: 1, step: "any" }),
      job.run_at &&
        field(`Runs at (${userZone()})`, form, "runAt", {
          type: "datetime-local",
          step: 1,
          max: "9999-01-01T00:00",
          required: true,
        }),
      field("Queue", form, "queue", { required: true }),
      field("Priority", form, "priority", { ...number, min: 0, max: 9 }),
      field("Attempts", form, "attempts", { ...number, min: 1 }),
      field("Run timeout in seconds", form, "timeout", { type: "number", min: 0, step: "any", placeholder: "None" }),
      job.overlap && field("If runs overlap", form, "overlap", { choices: OVERLAPS }),
    ),
    field("Payload", form, "payload", { rows: 8, hint: dataOf(job, "payload")?.form }),
    h(
      "datalist",
      { id: "zones" },
      Intl.supportedValuesOf("timeZone").map((zone) => h("option", {}, zone)),
    ),
  ];
}

/** @param {Api.Job} job @param {Form} form */
function editedSchedule(job, form) {
  return {
    ...scheduleOf(job),
    cron: job.cron && { ...job.cron, expression: form.expression, time_zone: form.zone },
    interval: job.interval && { ...job.interval, every: `${form.every || 0}s` },
  };
}

/** @param {Api.Job} job @param {Form} form */
function changes(job, form) {
  const before = formOf(job);
  /** @param {keyof Form} name */
  const edited = (name) => form[name] !== before[name];
  return {
    ...((edited("expression") || edited("zone")) && { cron: { expression: form.expression, time_zone: form.zone } }),
    ...(edited("every") && { interval: { every: `${form.every}s` } }),
    ...(edited("runAt") && { run_at: fromWallTime(form.runAt) }),
    ...(edited("queue") && { queue: form.queue }),
    ...(edited("priority") && { priority: Number(form.priority) }),
    ...(edited("attempts") && { max_attempts: Number(form.attempts) }),
    ...(edited("timeout") && { run_timeout: form.timeout ? `${form.timeout}s` : null }),
    // `overlap_limit` has a different meaning under each overlap policy, so a change of policy resets it.
    ...(edited("overlap") && { overlap: /** @type {keyof typeof OVERLAPS} */ (form.overlap), overlap_limit: 0 }),
    ...(edited("payload") && {
      ...payloadFields(form.payload, dataOf(job, "payload")),
      content_type: job.content_type,
    }),
  };
}
