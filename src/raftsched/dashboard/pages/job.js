// The page of one job: why it is or is not running, its history, its next ticks, and its settings.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { mayUseQueue } from "../api/rights.js";
import { latestJob, openEditDialog } from "../dialogs/edit-job.js";
import { endJob } from "../dialogs/end-job.js";
import { openPauseDialog } from "../dialogs/pause.js";
import { isDeadFlow, isReplayable, replayAction } from "../dialogs/replay.js";
import { signalAction } from "../dialogs/signal.js";
import { openTriggerDialog } from "../dialogs/trigger.js";
import { navigate, route } from "../lib/route.js";
import { auditList } from "../panels/audit.js";
import { backfills, hasRunningBackfill } from "../panels/backfills.js";
import { childrenCard, parentLink, withDescendants } from "../panels/children.js";
import { comingTicks } from "../panels/coming-ticks.js";
import { commandOf, payloadCard, standardErrorNotice } from "../panels/command.js";
import { explainJob } from "../panels/explanation.js";
import { hasQueuedRun, occurrenceHistory, occurrenceRibbon } from "../panels/occurrences.js";
import { isWaiting, retryJob, unfinishedExecutions } from "../panels/retries.js";
import { runTimes } from "../panels/run-times.js";
import { settings } from "../panels/settings.js";
import { action } from "../ui/action.js";
import { card, columns, empty, heading, link } from "../ui/layout.js";
import { loaded, loadedPage } from "../ui/loaded.js";
import { graphLink, hostsLink, jobName, scheduleName } from "../ui/names.js";
import { badge, hasEnded } from "../ui/status.js";
import { showToast } from "../ui/toast.js";

const STILL_TO_RUN = ["SCHEDULED", "BLOCKED", "UPSTREAM_FAILED", "PAUSED"];

/** @param {string} id */
export function jobPage(id) {
  const { namespace } = route().query;
  return loadedPage(`Job ${id}`, read("GET /api/jobs/{job_id}", { job_id: id, namespace }), (job) => {
    const { job_id } = job;
    const recurs = job.type === "recurring";
    const audit = read("GET /api/audit", { job_id, limit: 5 }, { everyMs: 9000, pages: 5 });
    const changes = card(
      "Audit",
      link("All records", "changes", { job: job_id ?? "" }),
      loaded(audit, ({ items }) => (items.length ? auditList(items) : empty("No recent changes"))),
    );
    return [
      heading(jobName(job), {
        parent: link("Jobs", "jobs"),
        badge: badge(job.status),
        detail: [
          scheduleName(job),
          job.cron && ` · ${job.cron.time_zone}`,
          job.step && [" · ", graphLink(job)],
          hostsLink(job) && [" · ", hostsLink(job)],
          job.parent && [" · ", parentLink(job)],
        ],
        actions: actions(job),
      }),
      standardErrorNotice("job_id", job_id),
      explainJob(job_id),
      occurrenceRibbon(job),
      columns(
        [
          childrenCard(job, job.last_execution_id),
          runTimes(job),
          occurrenceHistory(job),
          recurs && STILL_TO_RUN.includes(job.status ?? "") && comingTicks(job),
          recurs && backfills(job),
          !recurs && changes,
        ],
        [commandOf(job) ? [payloadCard(job), settings(job)] : [settings(job), payloadCard(job)], recurs && changes],
      ),
    ];
  });
}

/** @param {Api.Job} job */
function actions(job) {
  const { job_id, status } = job;
  const name = jobName(job);
  const isOpen = STILL_TO_RUN.includes(status ?? "");
  const pause = () =>
    openPauseDialog(
      name,
      "Until it is resumed, the job starts no run, not even a queued one or that of a backfill. Executions in progress continue.",
      (note) => change("POST /api/jobs/{job_id}:pause", { job_id, note }),
      async () => (await latestJob(job)).pause_note,
    );
  const unfinished = unfinishedExecutions(job).data?.items ?? [];
  const retries = unfinished.some(isWaiting);
  // A COMPLETED job can still be paused, which stops its queued runs and its backfill. Its status stays COMPLETED, so
  // only `pause_time` shows the pause.
  const isCompleted = status === "COMPLETED";
  const isPaused = isCompleted && !!job.pause_time;
  const hasPendingRuns = isCompleted && (isPaused || hasQueuedRun(job) || hasRunningBackfill(job));
  // "Run now" would start a dead one-off, or one with an unfinished flow, from the beginning, and repeat its finished
  // steps. The button waits for the newest execution, so that it cannot be pressed before that is known.
  const recurs = job.type === "recurring";
  const execution_id = job.last_execution_id;
  const last = execution_id ? read("GET /api/executions/{execution_id}", { execution_id }) : undefined;
  const dead = last?.data && (recurs ? isDeadFlow : isReplayable)(last.data) ? last.data : undefined;
  const isInFlow = !!last && [last.data, ...unfinished].some((run) => run?.journal?.entries && !hasEnded(run));
  const mayRepeatSteps = !recurs && (!!dead || isInFlow || (!!last && !last.data && !last.problem));
  const mayStart = mayUseQueue(job.queue);
  return [
    dead && mayUseQueue(dead.queue) && status !== "CANCELLED" && replayAction(dead),
    mayStart && retries && action("Retry now", "RetryJob", () => retryJob(job), { variant: "primary" }),
    unfinished.length === 1 && mayUseQueue(unfinished[0].queue) && signalAction(unfinished[0]),
    mayStart &&
      status !== "CANCELLED" &&
      !mayRepeatSteps &&
      !job.parent &&
      !job.key &&
      action("Run now", "TriggerJob", () => openTriggerDialog(job), {
        variant: dead || retries || unfinished.some(({ waiting }) => waiting) ? undefined : "primary",
      }),
    status === "PAUSED" || isPaused
      ? mayStart && action("Resume", "ResumeJob", () => change("POST /api/jobs/{job_id}:resume", { job_id }))
      : (isOpen || hasPendingRuns) && action("Pause", "PauseJob", pause),
    mayStart && isOpen && action("Edit", "UpdateJob", () => openEditDialog(job)),
    (isOpen || status === "ACTIVE" || hasPendingRuns || (isCompleted && unfinished.length > 0)) &&
      endJob(
        "Cancel",
        job,
        withDescendants(
          job,
          "The job never runs again, and its unfinished executions are cancelled. Its history stays.",
        ),
        () => change("DELETE /api/jobs/{job_id}", { job_id }),
      ),
    endJob(
      "Delete",
      job,
      "The job, its unfinished executions, its history and its children are removed. The cleanups of unfinished flows among them start.",
      async () => {
        await change("POST /api/jobs/{job_id}:delete", { job_id });
        showToast(`Deleted ${name}.`);
        navigate("jobs");
      },
    ),
  ];
}
