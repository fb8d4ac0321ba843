// The dialog that edits a job. It compares the next ticks before and after the edit, and sends only the changed fields.

import { change } from "../api/change.js";
import { call } from "../api/client.js";
import { h } from "../lib/dom.js";
import { fromWallTime, userZone, wallTime } from "../lib/time.js";
import { scheduleOf } from "../panels/coming-ticks.js";
import { comparison } from "../panels/comparison.js";
import { dataOf, payloadFields } from "../ui/data.js";
import { field, fields } from "../ui/fields.js";
import { jobName } from "../ui/names.js";
import { showToast } from "../ui/toast.js";
import { openEditor } from "./editor.js";

/** @typedef {ReturnType<typeof formOf>} Form */

const OVERLAPS = {
  SKIP: "Skip the new run",
  ALLOW: "Run both",
  QUEUE: "Queue the new run",
  REPLACE: "Replace the old run",
};

const LABELS = {
  expression: "Cron expression",
  zone: "Time zone",
  every: "Interval in seconds",
  runAt: "Runs at",
  queue: "Queue",
  priority: "Priority",
  attempts: "Attempts",
  timeout: "Run timeout in seconds",
  overlap: "If runs overlap",
  payload: "Payload",
};

/** @param {Api.Job} shown */
export function openEditDialog(shown) {
  const { job_id } = shown;
  const recurs = shown.type === "recurring";
  return openEditor({
    title: `Edit ${jobName(shown)}`,
    noun: "job",
    broad: recurs,
    load: async () => [await latestJob(shown)],
    find: ([job]) => job,
    formOf: (job = shown) => formOf(job),
    labels: LABELS,
    body: (form, job = shown) =>
      h("div.editor", {}, h("div.stack", {}, inputs(job, form)), recurs && h("div.stack", {}, preview(job, form))),
    ready: (form, job = shown) => JSON.stringify(form) !== JSON.stringify(formOf(job)),
    async save(form, job = shown) {
      const changed = changes(job, form);
      if (Object.keys(changed).length) await change("PATCH /api/jobs/{job_id}", { job_id, etag: job.etag, ...changed });
      showToast("Saved.");
    },
  });
}

/** @param {Api.Job} job @returns {Promise<Api.Job>} */
export const latestJob = ({ job_id }) => call("GET /api/jobs/{job_id}", { job_id, by: "id", linearizable: true });

/**
 * Compares the ticks in the edited time zone, in which the user reads the expression.
 * @param {Api.Job} job @param {Form} form
 */
function preview(job, form) {
  const edited = editedSchedule(job, form);
  return comparison({ ...job, cron: edited.cron }, edited);
}

/** @param {Api.Job} job */
function formOf(job) {
  return {
    // It has no input. With it, a change of a setting that the form lacks is a conflict too.
    etag: job.etag,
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
      job.cron && field(LABELS.expression, form, "expression", { required: true }),
      job.cron && field(LABELS.zone, form, "zone", { list: "zones" }),
      job.interval && field(LABELS.every, form, "every", { ...number, min: 1, step: "any" }),
      job.run_at &&
        field(`${LABELS.runAt} (${userZone()})`, form, "runAt", {
          type: "datetime-local",
          step: 1,
          max: "9999-01-01T00:00",
          required: true,
        }),
      field(LABELS.queue, form, "queue", { required: true }),
      field(LABELS.priority, form, "priority", { ...number, min: 0, max: 9 }),
      field(LABELS.attempts, form, "attempts", { ...number, min: 1 }),
      field(LABELS.timeout, form, "timeout", { type: "number", min: 0, step: "any", placeholder: "None" }),
      job.overlap &&
        field(LABELS.overlap, form, "overlap", {
          choices: OVERLAPS,
          hint: job.overlap_limit ? `Another policy resets the overlap limit of ${job.overlap_limit}.` : undefined,
        }),
    ),
    field(LABELS.payload, form, "payload", { rows: 8, hint: dataOf(job, "payload")?.form }),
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
    cron: job.cron && { ...job.cron, expression: form.expression, time_zone: form.zone || "UTC" },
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
