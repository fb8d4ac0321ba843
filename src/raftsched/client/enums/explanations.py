# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class ExplainReason(StrEnum):
    """The stable, machine-readable reason of an explanation. Later releases may add reasons, which the Python SDK reads
    as UNSPECIFIED.

    * NO_QUORUM: The responding node cannot reach a majority.
    * DISKS_FULL: The disks are nearly full, so the cluster refuses new work, and may have suspended the registered
      jobs.
    * CLOCK_AHEAD: The replicated clock is ahead of the real time, and stands still until the real time catches up.
    * NODE_OVERLOADED: Ready or due work waits while a node cannot keep up with its workers, so more workers would not
      help.
    * QUEUE_PAUSED: The queue of the ready execution is paused.
    * NO_WORKER: No worker serves the execution's queue and namespace, or none accepts so large a payload.
    * NO_HANDLER: Workers serve the queue, but none has the handler.
    * WORKERS_DRAINING: All suitable workers are shutting down.
    * LIMIT_FULL: The concurrency limit of a queue, tenant or handler is reached.
    * RATE_LIMITED: A rate limit is reached.
    * HANDLER_PACED: The attempts of the handler keep failing, so only a few start until one succeeds.
    * CIRCUIT_OPEN: The circuit breaker of a queue, tenant or handler is open.
    * CONCURRENCY_KEY_TAKEN: Other executions have used up the limit of the concurrency key.
    * SUSPECTED: Workers crashed while they had leased the execution, so it waits for a worker that runs little else.
    * HIGHER_PRIORITY_FIRST: Executions with a higher priority wait for the same workers.
    * WORKERS_BUSY: The queue's workers are busy with other executions; there is no other obstacle.
    * IDLE: The queue has no ready or running executions.
    * RUNNING: The execution is running.
    * BACKOFF: An attempt failed, and the next is due at `until`.
    * SNOOZED: The handler has postponed the execution, which runs again at `until`.
    * SUCCEEDED: The execution has succeeded.
    * FAILED: The execution became a dead letter.
    * CANCELLED: The job or the execution was cancelled, or a deployment has replaced or pruned the job.
    * WAITS_FOR_CHILDREN: The execution waits for its children; `blocking_job_ids` names some.
    * WAITS_FOR_SIGNAL: The execution waits for a signal, and times out at `until`.
    * WAITS_FOR_KEY: Another job with the same job key must end first, with its descendants and its cancelled handlers.
    * MERGED: Only in `also`: the job stands for several sends with its job key.
    * JOURNAL_WARNING: Only in `also`: a run has made a mistake that would have failed a strict handler.
    * SIGNAL_TOO_LATE: Only in `also`: a signal came after its wait had timed out, and the handler had gone on without
      it.
    * WORKER_EJECTED: A worker gets only probes, because its last attempts of the handler failed.
    * WORKER_ABSENT: A run that starts at most once, or a Celery task, has begun, and its worker is silent. The cluster
      gives it up at `until`.
    * NOT_DUE: The job is not due yet.
    * JITTER: The scheduled time has come, but the job's jitter delays it.
    * FIRE_BACKLOG: The job is due, and the cluster has not fired it yet.
    * CATCHING_UP: Missed occurrences run in turn or one catch_up_interval apart, or a backfill has not reached that
      time yet.
    * AWAITING_TICKS: The leader has not computed the next tick yet.
    * JOB_PAUSED: The job is paused, or was paused at that time.
    * COMPLETED: The schedule has ended, or the job has run max_runs times.
    * UPSTREAM_UNFINISHED: The job's dependency rule is not met yet.
    * UPSTREAM_FAILED: The job's dependency rule cannot be met.
    * NOT_NEEDED: The job has the rule ANY_FAILED, and no upstream failed.
    * OVERLAP: An earlier run was unfinished, so the occurrence waits or was skipped. For a backfill, that may be a run
      of the job that has replaced this one, or that this one has replaced.
    * MISSED: The cluster was down or behind, and the catch-up policy skipped the occurrence.
    * START_DEADLINE: A pause, an earlier run or a lack of workers kept the run from starting before its deadline.
    * SCHEDULE_CHANGED: The occurrence was skipped because the job's schedule was changed.
    * NOT_SCHEDULED: The schedule has no tick at that time.
    * CALENDAR_MOVED: A calendar has moved the tick to another day.
    * CALENDAR_EXCLUDED: A calendar excludes the tick.
    * EXCLUDED: An exclude expression covers the time.
    * CLOCK_CHANGE: The time did not exist, because the clocks went forward.
    * NOT_CREATED_YET: The job did not exist at that time.
    * NO_RECORD: No record of that time is kept, or the search did not reach it.
    """

    __module__ = "raftsched.client.types.explanations"

    UNSPECIFIED = "UNSPECIFIED"
    NO_QUORUM = "NO_QUORUM"
    DISKS_FULL = "DISKS_FULL"
    CLOCK_AHEAD = "CLOCK_AHEAD"
    NODE_OVERLOADED = "NODE_OVERLOADED"
    QUEUE_PAUSED = "QUEUE_PAUSED"
    NO_WORKER = "NO_WORKER"
    NO_HANDLER = "NO_HANDLER"
    WORKERS_DRAINING = "WORKERS_DRAINING"
    LIMIT_FULL = "LIMIT_FULL"
    RATE_LIMITED = "RATE_LIMITED"
    HANDLER_PACED = "HANDLER_PACED"
    CIRCUIT_OPEN = "CIRCUIT_OPEN"
    CONCURRENCY_KEY_TAKEN = "CONCURRENCY_KEY_TAKEN"
    SUSPECTED = "SUSPECTED"
    HIGHER_PRIORITY_FIRST = "HIGHER_PRIORITY_FIRST"
    WORKERS_BUSY = "WORKERS_BUSY"
    IDLE = "IDLE"
    RUNNING = "RUNNING"
    BACKOFF = "BACKOFF"
    SNOOZED = "SNOOZED"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"
    CANCELLED = "CANCELLED"
    WAITS_FOR_CHILDREN = "WAITS_FOR_CHILDREN"
    WAITS_FOR_SIGNAL = "WAITS_FOR_SIGNAL"
    WAITS_FOR_KEY = "WAITS_FOR_KEY"
    MERGED = "MERGED"
    JOURNAL_WARNING = "JOURNAL_WARNING"
    SIGNAL_TOO_LATE = "SIGNAL_TOO_LATE"
    WORKER_EJECTED = "WORKER_EJECTED"
    WORKER_ABSENT = "WORKER_ABSENT"
    NOT_DUE = "NOT_DUE"
    JITTER = "JITTER"
    FIRE_BACKLOG = "FIRE_BACKLOG"
    CATCHING_UP = "CATCHING_UP"
    AWAITING_TICKS = "AWAITING_TICKS"
    JOB_PAUSED = "JOB_PAUSED"
    COMPLETED = "COMPLETED"
    UPSTREAM_UNFINISHED = "UPSTREAM_UNFINISHED"
    UPSTREAM_FAILED = "UPSTREAM_FAILED"
    NOT_NEEDED = "NOT_NEEDED"
    OVERLAP = "OVERLAP"
    MISSED = "MISSED"
    START_DEADLINE = "START_DEADLINE"
    SCHEDULE_CHANGED = "SCHEDULE_CHANGED"
    NOT_SCHEDULED = "NOT_SCHEDULED"
    CALENDAR_MOVED = "CALENDAR_MOVED"
    CALENDAR_EXCLUDED = "CALENDAR_EXCLUDED"
    EXCLUDED = "EXCLUDED"
    CLOCK_CHANGE = "CLOCK_CHANGE"
    NOT_CREATED_YET = "NOT_CREATED_YET"
    NO_RECORD = "NO_RECORD"
