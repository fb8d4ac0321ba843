// Finds the executions that are waiting for their next attempt, and retries them immediately.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { navigate } from "../lib/route.js";
import { isPause } from "../ui/status.js";
import { showToast } from "../ui/toast.js";

// The search is repeated at most this often, because scanning a long history takes a node about 30 ms.
const SEARCH_EVERY_MS = 3000;

/**
 * Whether the execution waits only for a retry, its own or a step's. A SNOOZED execution without an attempt is deferred
 * by its job key.
 * @param {Api.Execution} run
 */
export const isWaiting = ({ status, waiting, attempt }) =>
  status === "FAILED" || (status === "SNOOZED" && (!waiting || isPause(waiting.signal)) && attempt > 0);

/**
 * The retries need a search of their own, because the status FAILED also matches dead letters.
 * @param {Api.Job} job
 */
export function unfinishedExecutions({ job_id }) {
  const endpoint = "GET /api/jobs/{job_id}/executions";
  const options = { everyMs: SEARCH_EVERY_MS };
  const retrying = read(endpoint, { job_id, retrying: true }, options);
  const others = read(endpoint, { job_id, statuses: ["PENDING", "RUNNING", "SNOOZED"] }, options);
  return {
    data: retrying.data && others.data && { items: [...others.data.items, ...retrying.data.items] },
    problem: retrying.problem ?? others.problem,
  };
}

/** @param {Api.Execution} run */
export async function retryExecution({ execution_id }) {
  await change("POST /api/executions/{execution_id}:retry", { execution_id });
  showToast(`Retrying execution ${execution_id}.`);
}

/** @param {Api.Job} job */
export async function retryJob({ job_id }) {
  const { execution_ids: runs } = await change("POST /api/jobs/{job_id}:retry", { job_id });
  showToast(runs.length > 1 ? `Retrying ${runs.length} executions.` : `Retrying execution ${runs[0]}.`);
  if (runs.length === 1) navigate(`runs/${runs[0]}`);
}
