// Lists a job's settings in readable form, and omits those that are not set.

import { h } from "../lib/dom.js";
import { count, plural, words } from "../lib/format.js";
import { duration, durationMs } from "../lib/time.js";
import { visible } from "../ui/data.js";
import { card, code, facts, link } from "../ui/layout.js";
import { jobLink, queueLink } from "../ui/names.js";
import { at } from "../ui/times.js";

// These settings have hand-written rows, so `genericSettings` skips them.
const HAND_WRITTEN =
  /^(queue|at_most_once(_grace)?|max_runs|pause_after_failures|jitter(_mode)?|overlap(_limit)?|catch_up(_limit|_window|_interval)?|concurrency_(key|limit|rate_per_s))$/;

const DEFAULT_GRACE = "1h";

/** @param {string | null | undefined} length */
const span = (length) => (durationMs(length) ? duration(durationMs(length), 4) : "");

/** @param {...(string | number | false | null | undefined)} parts */
const joined = (...parts) => parts.filter(Boolean).join(", ");

/** @param {import("../lib/dom.js").Child[] | undefined} items */
const each = (items) => !!items?.length && items.map((item) => h("div", {}, item));

/** @param {Api.Job} job */
export function settings(job) {
  const { retry, retention } = job;
  return card(
    "Settings",
    `Job ${job.job_id}`,
    facts({
      Handler: link(job.handler, "jobs", { handler: job.handler }),
      Queue: queueLink(job.queue),
      Namespace: job.namespace,
      "Job key": visible(job.key),
      "Stands for": job.key && plural(Number(job.sends), "send"),
      ...timing(job),
      ...genericSettings(job),
      "At most once":
        job.at_most_once &&
        `No attempt starts twice. A run outlasts an outage of ${span(job.at_most_once_grace) || DEFAULT_GRACE}.`,
      Attempts:
        retry && joined(`Up to ${retry.max_attempts}`, retry.max_elapsed && `within ${span(retry.max_elapsed)}`),
      Backoff:
        retry &&
        retry.max_attempts > 1 &&
        joined(
          words(retry.backoff ?? "EXPONENTIAL"),
          `${span(retry.initial_backoff) || "0s"} to ${span(retry.max_backoff)}`,
        ),
      "Never retried": retry?.non_retryable_errors.join(", "),
      "Concurrency key": job.concurrency_key && `${job.concurrency_key}, ${job.concurrency_limit} at once`,
      "Concurrency rate": job.concurrency_rate_per_s > 0 && `${job.concurrency_rate_per_s}/s`,
      "Pauses after": job.pause_after_failures && `${plural(job.pause_after_failures, "dead letter")} in a row`,
      Keeps: joined(
        span(retention?.max_age),
        retention?.max_executions && plural(retention.max_executions, "execution"),
      ),
      Labels: each(Object.entries(job.labels).map((pair) => link(pair.join("="), "jobs", { label: pair.join("=") }))),
      Created: at(job.create_time),
    }),
  );
}

/**
 * Returns a row for each setting without a hand-written one. The node lists the settings' names in index.html, and
 * appends ":ms" to the names of durations.
 * @param {Record<string, any>} job
 */
function genericSettings(job) {
  const names = document.querySelector("meta[name=job-settings]")?.getAttribute("content")?.split(" ") ?? [];
  const shown = names.filter((name) => !HAND_WRITTEN.test(name)).map((name) => name.split(":"));
  return Object.fromEntries(
    shown.map(([name = "", unit]) => [words(name), unit ? span(job[name]) : job[name] && String(job[name])]),
  );
}

/** @param {Api.Job} job */
function timing(job) {
  const { cron, dependencies, namespace } = job;
  const { start, end } = cron ?? job.interval ?? {};
  return {
    Workflow: job.workflow_id && link(`Workflow ${job.workflow_id}`, `workflows/${job.workflow_id}`),
    Upstreams:
      dependencies &&
      h(
        "div.row",
        {},
        dependencies.job_ids.map((job_id) => jobLink({ job_id })),
      ),
    Rule: dependencies?.rule && words(dependencies.rule),
    "Runs at": job.run_at && at(job.run_at),
    Cron: cron && each([cron.expression, ...cron.more_expressions].map(code)),
    Except: each(cron?.exclude.map(code)),
    Calendars: each(cron?.calendars.map(({ calendar }) => link(calendar, "calendars", { namespace }))),
    Starts: start && at(start),
    Ends: end && at(end),
    "Maximum runs": job.max_runs,
    Jitter: joined(span(job.jitter), job.jitter_mode === "AROUND" && "either way"),
    Overlap: job.overlap && joined(words(job.overlap), job.overlap_limit && `up to ${job.overlap_limit}`),
    "Catch-up":
      job.catch_up &&
      joined(
        words(job.catch_up),
        job.catch_up_limit && `up to ${count(job.catch_up_limit)}`,
        job.catch_up_window && `within ${span(job.catch_up_window)}`,
        job.catch_up_interval && `${span(job.catch_up_interval)} apart`,
      ),
  };
}
