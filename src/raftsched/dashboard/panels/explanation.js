// Explains why a job, execution or queue is or is not running, like `raftsched why`. It shows the suggested next step,
// and links to the blocking jobs and executions.

import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { route } from "../lib/route.js";
import { userZone } from "../lib/time.js";
import { visible } from "../ui/data.js";
import { searchedText } from "../ui/job-search.js";
import { notice, prose } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { executionLink, jobLink } from "../ui/names.js";

const FURTHER_FACTS = 2;
const BAD = ["NO_QUORUM", "DISKS_FULL", "NO_WORKER", "NO_HANDLER", "FAILED", "UPSTREAM_FAILED"];
const NORMAL = [
  "NOT_DUE",
  "IDLE",
  "RUNNING",
  "JITTER",
  "COMPLETED",
  "CANCELLED",
  "NOT_SCHEDULED",
  "NOT_CREATED_YET",
  "UPSTREAM_UNFINISHED",
  "NOT_NEEDED",
  "WAITS_FOR_CHILDREN",
  "WAITS_FOR_SIGNAL",
  "WAITS_FOR_KEY",
  "MERGED",
];
const TASK_STATES = ["SUCCEEDED", "FAILED", "BACKOFF", "CANCELLED", "RUNNING", "NO_RECORD"];

/** @param {string | null} job_id @param {{day?: string, time?: string}} [when] */
export const explainJob = (job_id, when) =>
  explanation(read("GET /api/jobs/{job_id}/explanation", { job_id, ...when, time_zone: userZone() }));

/** @param {string} execution_id */
export const explainExecution = (execution_id) =>
  explanation(read("GET /api/executions/{execution_id}/explanation", { execution_id, time_zone: userZone() }));

/** @param {string} name */
export const explainQueue = (name) =>
  explanation(read("GET /api/queues/{name}/explanation", { name, time_zone: userZone() }));

/**
 * Explains the Celery task whose id is the searched text, if there is one. Without a job of the task in the list, it
 * shows only the stored state.
 * @param {{job_id: string | null, namespace: string, labels?: Record<string, string>}[]} [items] what the search found
 */
export function explainSearchedTask(items = []) {
  const text = searchedText();
  if (!text) return undefined;
  const jobs = items.filter(({ labels }) => labels?.["celery.id"] === text).map(({ job_id }) => Number(job_id));
  if (jobs.length) return explainJob(String(Math.max(...jobs)));
  const namespace = route().query.namespace ?? items[0]?.namespace;
  // Most texts are no task's id, so an error of this request is not shown.
  const { data } = read("GET /api/jobs/{job_id}/explanation", { job_id: text, by: "name", namespace }, { typed: true });
  const state = data?.explanation && [data.explanation, ...data.also].find(isTaskState);
  return state ? notices([state]) : undefined;
}

/** @param {Api.Explanation} fact */
const isTaskState = ({ job_id, reason }) => !job_id && TASK_STATES.includes(reason ?? "");

/** @param {import("../api/readings.js").Reading<Api.ExplainResponse>} reading */
function explanation(reading) {
  return loaded(reading, ({ explanation: main, also }) => {
    // Of the secondary explanations, only problems are shown here. The ribbon of occurrences already shows what went
    // well.
    const problems = also.filter((fact) => !isTaskState(fact) && ["bad", "warn"].includes(toneOf(fact)));
    return main && notices([main, ...also.filter(isTaskState), ...problems.slice(0, FURTHER_FACTS)]);
  });
}

/** @param {Api.Explanation[]} facts */
const notices = (facts) =>
  h(
    "div.stack.tight.explanation",
    {},
    facts.map((fact) => notice(toneOf(fact), prose(visible(fact.summary)), advice(fact))),
  );

/** @param {Api.Explanation} fact */
function toneOf({ reason }) {
  if (reason === "SUCCEEDED") return "good";
  if (NORMAL.includes(reason ?? "")) return "busy";
  return BAD.includes(reason ?? "") ? "bad" : "warn";
}

/** @param {Api.Explanation} fact */
function advice({ reason, remedy, execution_id, blocking_job_ids, blocking_execution_ids }) {
  const runs = [...new Set([execution_id, ...blocking_execution_ids])].filter(
    (id) => id && route().path !== `runs/${id}`,
  );
  const links = [...runs.map(executionLink), ...blocking_job_ids.map((job_id) => jobLink({ job_id }))];
  return [reason !== "NOT_DUE" && prose(visible(remedy)), links.map((one, at) => [at ? ", " : " ", one])];
}
