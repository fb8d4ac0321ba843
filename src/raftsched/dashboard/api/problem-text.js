// Words an error response for the user. The API names a field by its path, such as "new_job.cron.expression", and the
// dashboard by the label of its input.

import { words } from "../lib/format.js";

/** The labels that differ from the name of their field. */
const LABELS = new Map(
  Object.entries({
    arguments: "Exactly",
    concurrency: "Concurrent executions",
    dates: "Days",
    end: "Until",
    every: "Interval",
    expression: "Cron expression",
    failure_group: "Cause",
    ignore_streaks: "Circuit breaker",
    labels: "Label",
    max_attempts: "Attempts",
    name_contains: "Search",
    note: "Reason",
    overlap: "If runs overlap",
    parent_job_id: "Parent",
    payload_base64: "Payload",
    payload_text: "Payload",
    rate_per_s: "Executions per second",
    run_at: "Runs at",
    start: "From",
    text: "Search",
    value_text: "Value",
  }),
);

/** @param {{detail: string, errors?: {pointer?: string, parameter?: string, detail: string}[]}} problem */
export function problemText({ detail, errors }) {
  const [error] = errors ?? [];
  const path = (error?.pointer ?? error?.parameter)?.split(/[/.]/).filter((part) => !/^\d*$/.test(part)) ?? [];
  if (!path.length) return detail;
  // A whole sentence, such as "The job has changed", needs no label.
  if (/^[A-Z].*\.$/s.test(error.detail)) return error.detail;
  const label = path.map((part) => LABELS.get(part)).findLast(Boolean) ?? words(path.at(-1) ?? "");
  return `${label}: ${error.detail}`;
}
