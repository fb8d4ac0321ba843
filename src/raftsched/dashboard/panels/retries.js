// Finds the runs that wait for their next attempt, and brings that attempt forward.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { go } from "../lib/route.js";
import { tell } from "../ui/toast.js";

// The node searches a long history for some 30 ms.
const SEARCH_EVERY_MS = 3000;

/** @param {Api.Execution} run */
export const isWaiting = ({ status }) => status === "FAILED" || status === "SNOOZED";

/** @param {Api.Job} job */
export const unfinishedRuns = ({ job_id }) =>
  read(
    "GET /api/jobs/{job_id}/executions",
    { job_id, statuses: ["PENDING", "LEASED", "RUNNING", "FAILED", "SNOOZED"] },
    { everyMs: SEARCH_EVERY_MS },
  );

/** @param {Api.Execution} run */
export async function retryRun({ execution_id }) {
  await change("POST /api/executions/{execution_id}:retry", { execution_id });
  tell(`Retrying run ${execution_id}.`);
}

/** @param {Api.Job} job */
export async function retryJob({ job_id }) {
  const { execution_ids: runs } = await change("POST /api/jobs/{job_id}:retry", { job_id });
  tell(runs.length > 1 ? `Retrying ${runs.length} runs.` : `Retrying run ${runs[0]}.`);
  if (runs.length === 1) go(`runs/${runs[0]}`);
}
