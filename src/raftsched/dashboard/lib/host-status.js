// Decides how the latest tick of each job went, from its runs and the node's judgement of its host.
// The node also decides whether an earlier run still counts against a job, in its `unsuccessful_run`.
// cli/hosts/statuses.py has the same rules, and tests/dashboard/test_hosts.py compares the two.

export const SHELL_HANDLER = "shell.run";
export const HOST_LABEL = "host";
export const DECLARED_AS_LABEL = "declared-as";
// The number of recent runs to request with each job. The newest may be replays, or skips that its schedule asked for.
export const RECENT_RUNS = 4;

// The statuses in the order of the list. Those before WAITING are problems.
const STATUSES = [
  "FAILED",
  "RETRYING",
  "ABSENT",
  "NO_WORKER",
  "SKIPPED",
  "CANCELLED",
  "PAUSED",
  "WAITING",
  "RUNNING",
  "NO_RUN",
  "SUCCEEDED",
];
const INTENDED_SKIPS = ["calendar", "updated", "not_needed"];
/** @type {Record<string, string>} */
const SKIP_WORDS = {
  overlap: "the previous run had not finished",
  start_deadline: "no worker took it before its start deadline",
  catch_up: "its time was missed",
  paused: "the job was paused",
  upstream: "its upstreams did not meet the dependency rule",
};

/** @typedef {[status: string, words: string]} Finding */
/**
 * One job's line. `status` is the most serious finding, and `detail` has all findings in words. `judged` is the node's
 * judgement of the host, if the job has a run ahead. `run` is the unsuccessful run, or else the latest.
 * @typedef {{host: string, job: Api.Job, run?: Api.Run, tick?: string | null, status: string, isProblem: boolean,
 *   detail: string, judged?: Api.Host}} HostStatus
 */

/** @param {string} status */
const rank = (status) => STATUSES.indexOf(status);

/** @param {Api.Run} run */
const tickMs = ({ scheduled_for }) => Date.parse(scheduled_for ?? "");

/**
 * Returns the status of each job that is not cancelled, problems first.
 * @param {Api.Job[]} jobs oldest first
 * @param {(job: Api.Job) => Api.Host | undefined} hostOf returns undefined if the host is unknown
 */
export function hostStatuses(jobs, hostOf) {
  // A finished job keeps its name when a successor takes it, so only the newest job of each name counts.
  const newest = new Map(jobs.map((job) => [job.name ? `${job.namespace}/${job.name}` : job.job_id, job]));
  return [...newest.values()]
    .filter((job) => !job.cancel_time)
    .map((job) => hostStatus(job, hostOf(job)))
    .sort(
      (one, other) =>
        rank(one.status) - rank(other.status) || Number(one.host > other.host) - Number(one.host < other.host),
    );
}

/** @param {Api.Job} job @param {Api.Host | undefined} host @returns {HostStatus} */
function hostStatus(job, host) {
  // Replays and backfills of earlier ticks are the newest executions, but must not hide the latest tick.
  const recent = job.recent_runs.slice(0, RECENT_RUNS);
  const executions = recent.filter(({ skip_reason }) => !skip_reason);
  if (job.unsuccessful_run) executions.push(job.unsuccessful_run);
  let run = executions.sort((one, other) => tickMs(other) - tickMs(one)).at(0) ?? job.last_run ?? undefined;
  const skip = latestSkip(recent, run);
  /** @type {Finding[]} */
  const findings = [];
  if (run?.has_recovered) {
    // The success is not listed, usually because retention has removed it.
    findings.push(["SUCCEEDED", "the last run succeeded"]);
    run = undefined;
  }
  // An execution that misses its start deadline is cancelled, and the skip gives the reason.
  if (run && !(skip && run.outcome === "CANCELLED" && !run.attempt)) findings.push(runFinding(run));
  if (skip) {
    findings.push(["SKIPPED", `the latest tick was skipped: ${SKIP_WORDS[skip.skip_reason] ?? skip.skip_reason}`]);
  }
  if (!findings.length)
    findings.push(["NO_RUN", job.last_execution_id ? "its runs are no longer kept" : "not due yet"]);
  const [[latest]] = findings;
  if (job.unsuccessful_run) findings.push(...unsuccessfulFindings(job.unsuccessful_run, run));
  if (job.status === "PAUSED") findings.push(["PAUSED", `the job is paused${job.pause_note && `: ${job.pause_note}`}`]);
  const needsHost = job.next_run_at || ["WAITING", "RETRYING", "RUNNING"].includes(latest);
  if (host && needsHost) findings.push(...hostFindings(job, host, latest === "RUNNING"));
  const [[status]] = findings.sort(([one], [other]) => rank(one) - rank(other));
  return {
    host: job.labels[HOST_LABEL] || job.queue,
    job,
    run: job.unsuccessful_run ?? run,
    tick: (skip ?? run)?.scheduled_for,
    status,
    isProblem: rank(status) < rank("WAITING"),
    detail: ["RUNNING", "SUCCEEDED"].includes(status) ? "" : findings.map(([, words]) => words).join("; "),
    judged: needsHost ? host : undefined,
  };
}

/**
 * Returns the newest unintended skip, unless `run` is of a later tick.
 * @param {Api.Run[]} recent @param {Api.Run | undefined} run
 */
function latestSkip(recent, run) {
  const skip = recent.find(({ skip_reason }) => skip_reason && !INTENDED_SKIPS.includes(skip_reason));
  if (!skip || !run || tickMs(skip) > tickMs(run)) return skip;
  return tickMs(skip) === tickMs(run) && run.outcome === "CANCELLED" ? skip : undefined;
}

/**
 * Yields the finding about a job's unsuccessful run, unless that of its `latest` run already says the same.
 * @param {Api.Run} run @param {Api.Run | undefined} latest @returns {Generator<Finding>}
 */
function* unsuccessfulFindings(run, latest) {
  if (!["DEAD_LETTER", "FAILED", "CANCELLED"].includes(run.outcome ?? ""))
    yield ["RETRYING", run.error || "an attempt has failed"];
  else if (run.execution_id !== latest?.execution_id) yield runFinding(run);
}

/** @param {Api.Run} run @returns {Finding} */
function runFinding({ outcome, error }) {
  if (outcome === "DEAD_LETTER") return ["FAILED", error || "the last run failed"];
  if (outcome === "FAILED") return ["RETRYING", error || "the last run failed"];
  if (outcome === "CANCELLED") return ["CANCELLED", "the last run was cancelled"];
  if (outcome === "SUCCEEDED") return ["SUCCEEDED", "the last run succeeded"];
  if (outcome === "LEASED" || outcome === "RUNNING") return ["RUNNING", "a run is in progress"];
  return ["WAITING", "a run is waiting"];
}

/** @param {Api.Job} job @param {Api.Host} host @param {boolean} isRunning @returns {Generator<Finding>} */
function* hostFindings({ handler, queue }, { paused, absent, has_worker }, isRunning) {
  if (paused) yield ["PAUSED", "its queue is paused"];
  if (isRunning && absent) yield ["ABSENT", "a worker of its queue has lost contact during a run"];
  else if (!has_worker) yield ["NO_WORKER", `no worker takes ${handler} from the queue ${queue}`];
}
