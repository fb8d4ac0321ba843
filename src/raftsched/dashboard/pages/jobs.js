// The Jobs page: a list with search and filters, and bulk actions on all matching jobs.

import { status } from "../api/cluster.js";
import { read } from "../api/readings.js";
import { may, ownNamespace } from "../api/rights.js";
import { SMALL_RIBBON_CELLS, smallRibbon } from "../charts/small-ribbon.js";
import { bulkAction } from "../dialogs/bulk.js";
import { h } from "../lib/dom.js";
import { count, words } from "../lib/format.js";
import { href, route } from "../lib/route.js";
import { isPhone } from "../lib/screen.js";
import { bulkProgress } from "../panels/bulk-actions.js";
import { parentLink } from "../panels/children.js";
import { explainSearchedTask } from "../panels/explanation.js";
import { chip, chosen, exactFilter, filter, filters } from "../ui/filters.js";
import {
  argumentsLine,
  asQuery,
  isSearching,
  jobSearch,
  LOOKUP,
  namedValue,
  searchedId,
  searchFields,
  searchOptions,
} from "../ui/job-search.js";
import { empty, heading, link, NOTHING, prose, sheet } from "../ui/layout.js";
import { PAGE_SIZE, paged } from "../ui/loaded.js";
import { graphLink, hostsLink, inNamespace, jobName, scheduleName } from "../ui/names.js";
import { badge, hasEnded, runStatus } from "../ui/status.js";
import { briefTable, table, twoLines } from "../ui/table.js";
import { ago } from "../ui/times.js";

const STATUSES = {
  "": "Any status",
  SCHEDULED: "Scheduled",
  PAUSED: "Paused",
  ACTIVE: "Active",
  BLOCKED: "Awaits upstreams",
  DEAD_LETTER: "Dead letter",
  UPSTREAM_FAILED: "Upstream failed",
  NOT_NEEDED: "Not needed",
  SUCCEEDED: "Succeeded",
  COMPLETED: "Completed",
  CANCELLED: "Cancelled",
};
const OUTCOMES = {
  "": "Any last run",
  FAILED: "Last run failed",
  RETRYING: "Last run is retrying",
  DEAD_LETTER: "Last run is a dead letter",
  SUCCEEDED: "Last run succeeded",
};
const JOB_KINDS = { "": "Any schedule", recurring: "Recurring only" };
const ORDERS = { "": "Oldest first", NEWEST: "Newest first", NEXT_RUN: "Next run first" };
const SEARCH_ORDERS = { "": "Newest first", OLDEST: "Oldest first", NEXT_RUN: "Next run first" };

export const NO_JOBS = empty(
  "No jobs yet",
  prose("Register one with the SDK, `raftsched job create` or `POST /api/jobs`."),
);

export function jobsPage() {
  const { namespace, handler, queue, label, parent, cursor } = route().query;
  const outcome = chosen("outcome", OUTCOMES);
  const where = {
    ...searchFields(),
    recurring: chosen("kind", JOB_KINDS) && true,
    namespace,
    handler,
    queue,
    labels: namedValue(label),
    parent_job_id: parent,
    status: chosen("status", STATUSES),
    last_outcomes: outcome && outcome !== "RETRYING" ? [outcome] : undefined,
    retrying: outcome === "RETRYING" || undefined,
  };
  const orders = isSearching() ? SEARCH_ORDERS : ORDERS;
  const order = isSearching() ? (chosen("order", SEARCH_ORDERS) ?? "NEWEST") : chosen("order", ORDERS);
  const page = { order, recent_runs: SMALL_RIBBON_CELLS, limit: PAGE_SIZE, cursor, payload_previews: true };
  const options = { typed: true, everyMs: 3000, ...searchOptions() };
  const list = () => read("GET /api/jobs", { ...asQuery(where), ...page }, options);
  const reading = list();
  const selection = { jobs: where, list };
  const isFiltered = Object.values(where).some(Boolean);
  const total = ownNamespace() ? undefined : status().data?.jobs;
  const id = searchedId();
  const found = id && read("GET /api/jobs/{job_id}", { job_id: id, by: "id" }, LOOKUP).data?.job_id === id;
  return [
    heading("Jobs", {
      detail: ownNamespace() ? `In the namespace ${ownNamespace()}` : `${count(total ?? 0)} registered`,
      actions: may("CreateBulkAction") &&
        (!!total || !!ownNamespace()) && [
          h("span.muted.lead", {}, isFiltered ? "All that match:" : "All jobs:"),
          bulkAction("Pause", "PAUSE_JOBS", selection),
          bulkAction("Resume", "RESUME_JOBS", selection),
          // Cancel and Delete require a filter, so that two careless clicks cannot end every job in the cluster.
          isFiltered && [
            bulkAction("Cancel", "CANCEL_JOBS", selection),
            bulkAction("Delete", "DELETE_JOBS", selection),
          ],
        ],
    }),
    filters(
      jobSearch(),
      filter("Schedule", "kind", { choices: JOB_KINDS }),
      filter("Status", "status", { choices: STATUSES }),
      filter("Last run", "outcome", { choices: OUTCOMES }),
      exactFilter("handler"),
      exactFilter("namespace"),
      filter("Order", "order", { choices: orders }),
      chip("queue"),
      chip("label"),
      chip("parent"),
    ),
    bulkProgress(),
    found && link(`Open the job with the id ${id}`, `jobs/${id}`),
    explainSearchedTask(reading.data?.items),
    sheet(paged(reading, total === 0 ? NO_JOBS : empty("No job matches", link("Clear the filters", "jobs")), jobTable)),
  ];
}

/**
 * Whether a job's status is evident from its last and next run, so that the list need not show it.
 * @param {Api.Job} job
 */
const hasPlainStatus = ({ status }) => ["SCHEDULED", "ACTIVE", "SUCCEEDED", "DEAD_LETTER"].includes(status ?? "");

/**
 * Returns the run that stands for a job. A failure stays in view until a run succeeds.
 * @param {Api.Job} job
 */
function shownRun({ unsuccessful_run: run, last_run }) {
  if (!run) return last_run;
  // An unsuccessful run that has not ended is retrying, also while its next attempt is in progress.
  return hasEnded({ status: run.outcome }) ? run : { ...run, outcome: /** @type {const} */ ("FAILED") };
}

/** @param {Api.Job} job */
const hasNewerRun = ({ unsuccessful_run: run, last_run }) => !!run && run.execution_id !== last_run?.execution_id;

/** @param {Api.Job} job */
function briefStatus(job) {
  const run = shownRun(job);
  return badge(run && hasPlainStatus(job) ? runStatus(run) : job.status);
}

/** @param {Api.Job[]} jobs */
function jobTable(jobs) {
  if (isPhone())
    return briefTable(
      jobs,
      ({ job_id }) => job_id,
      (job) => ({
        name: link(jobName(job), `jobs/${job.job_id}`),
        status: briefStatus(job),
        more: argumentsLine(job),
        detail: [
          hostsLink(job) && [hostsLink(job), " · "],
          job.namespace !== "default" && `${job.namespace} · `,
          scheduleName(job),
        ],
        time: job.next_run_at ? ago(job.next_run_at) : runTime(shownRun(job)),
      }),
    );
  return table(jobs, ({ job_id }) => job_id, [
    [
      "Job",
      (job) => [
        twoLines(link(jobName(job), `jobs/${job.job_id}`), [
          inNamespace(job.namespace, job.name || job.step ? job.handler : `in ${job.queue}`),
          job.step && [" · ", graphLink(job)],
          hostsLink(job) && [" · ", hostsLink(job)],
          job.parent && [" · ", parentLink(job)],
        ]),
        argumentsLine(job),
      ],
      "widest",
    ],
    ["Schedule", (job) => twoLines(scheduleName(job), job.cron?.time_zone)],
    ["Recent", ({ recent_runs }) => smallRibbon(recent_runs)],
    [
      "Last run",
      (job) =>
        twoLines(lastRun(shownRun(job)), hasNewerRun(job) && `Newest run: ${words(job.last_run?.outcome ?? "")}`),
    ],
    ["Next run", (job) => (hasPlainStatus(job) ? ago(job.next_run_at) : badge(job.status))],
  ]);
}

/**
 * Shows when a run wakes or has ended, or else when it was due. In a retry or a wait, and after a cancel, `end_time` is
 * only the end of an attempt.
 * @param {Api.Run | null} run
 */
function runTime(run) {
  if (!run) return undefined;
  if (run.waits_for === "sleep" && run.wake_time) return ["wakes ", ago(run.wake_time)];
  if (run.outcome === "CANCELLED") return ["due ", ago(run.scheduled_for)];
  return ago((hasEnded({ status: run.outcome }) && run.end_time) || run.scheduled_for);
}

/** @param {Api.Run | null} run */
function lastRun(run) {
  if (!run) return NOTHING;
  const { execution_id, error } = run;
  return h(
    "a.caption",
    { href: href(`runs/${execution_id}`), title: error || undefined },
    badge(runStatus(run)),
    h("span.detail", {}, runTime(run)),
  );
}
