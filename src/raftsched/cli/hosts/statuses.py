"""Decides how the latest tick of each job went, from the list of jobs and the node's judgement of their hosts.

The node also decides whether an earlier run still counts against a job, in `Job.unsuccessful_run`.
`dashboard/lib/host-status.js` has the same rules, and `tests/dashboard/test_hosts.py` compares the two. The dashboard
adds WROTE_ERRORS in `pages/hosts.js`.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum

from raftsched.cli.hosts.labels import HOST_LABEL
from raftsched.client import Host, Job, JobState, Run, RunOutcome
from raftsched.model.error_patterns import warning_line

# The number of recent runs to request with each job. The newest may be replays, or skips that its schedule asked for.
RECENT_RUNS = 4
_INTENDED_SKIPS = ("calendar", "updated", "not_needed")
_SKIP_REASONS = {
    "overlap": "the previous run had not finished",
    "start_deadline": "no worker took it before its start deadline",
    "catch_up": "its time was missed",
    "paused": "the job was paused",
    "upstream": "its upstreams did not meet the dependency rule",
}


class Status(StrEnum):
    """The statuses in the order of the list. Those before WAITING are problems."""

    FAILED = "FAILED"
    RETRYING = "RETRYING"
    ABSENT = "ABSENT"
    NO_WORKER = "NO_WORKER"
    SKIPPED = "SKIPPED"
    CANCELLED = "CANCELLED"
    PAUSED = "PAUSED"
    WROTE_ERRORS = "WROTE_ERRORS"
    WAITING = "WAITING"
    RUNNING = "RUNNING"
    NO_RUN = "NO_RUN"
    SUCCEEDED = "SUCCEEDED"


_RANKS = {status: rank for rank, status in enumerate(Status)}
_STATUS_OF_OUTCOME = {
    RunOutcome.DEAD_LETTER: Status.FAILED,
    RunOutcome.FAILED: Status.RETRYING,
    RunOutcome.CANCELLED: Status.CANCELLED,
    RunOutcome.LEASED: Status.RUNNING,
    RunOutcome.RUNNING: Status.RUNNING,
    RunOutcome.SUCCEEDED: Status.SUCCEEDED,
}
_Finding = tuple[Status, str]


@dataclass(frozen=True, slots=True)
class HostStatus:
    """One job's line. `status` is the most serious finding, and `detail` has all findings in words.

    `scheduled_for` is the time of the latest tick, whether it ran or not. `execution_id` is the run that has failed or
    was cancelled since the last success, and otherwise the latest run.
    """

    host: str
    job_id: int
    job_name: str
    status: Status
    is_problem: bool
    detail: str
    scheduled_for: datetime | None
    execution_id: int | None
    next_run_time: datetime | None


def host_statuses(
    jobs: Iterable[Job], hosts: Mapping[tuple[str, str], Host], errors: Mapping[int | None, str]
) -> list[HostStatus]:
    """Returns the status of each job that is not cancelled, problems first.

    `hosts` is by queue and handler. `errors` has the text of each open alert about standard error, by job id.
    """
    # A finished job keeps its name when a successor takes it, so only the newest job of each name counts.
    newest = {(job.namespace, job.name or job.id): job for job in sorted(jobs, key=lambda job: job.id)}
    statuses = [
        _status(job, hosts.get((job.queue, job.handler)), errors.get(job.id))
        for job in newest.values()
        if not job.cancel_time
    ]
    return sorted(statuses, key=lambda one: (_RANKS[one.status], one.host, one.job_name))


def _status(job: Job, host: Host | None, error: str | None) -> HostStatus:
    # Replays and backfills of earlier ticks are the newest executions, but must not hide the latest tick.
    runs = [*job.recent_runs, *filter(None, [job.unsuccessful_run])]
    executions = (run for run in runs if not run.skip_reason)
    run = max(executions, key=lambda run: run.scheduled_for, default=job.last_run)
    skip = _latest_skip(job, run)
    findings: list[_Finding] = []
    if run and run.has_recovered:
        # The success is not listed, usually because retention has removed it.
        findings.append((Status.SUCCEEDED, "the last run succeeded"))
        run = None
    # An execution that misses its start deadline is cancelled, and the skip gives the reason.
    if run and not (skip and run.outcome is RunOutcome.CANCELLED and not run.attempt):
        findings.append((_STATUS_OF_OUTCOME.get(run.outcome, Status.WAITING), _describe(run)))
    if skip:
        reason = _SKIP_REASONS.get(skip.skip_reason, skip.skip_reason)
        findings.append((Status.SKIPPED, f"the latest tick was skipped: {reason}"))
    if not findings:
        findings.append((Status.NO_RUN, "its runs are no longer kept" if job.last_execution_id else "not due yet"))
    latest = findings[0][0]
    if (unsuccessful := job.unsuccessful_run) and (finding := _unsuccessful(unsuccessful, run)):
        findings.append(finding)
    shown = unsuccessful or run
    if error is not None:
        findings.append((Status.WROTE_ERRORS, f"it wrote to standard error: {warning_line(error)}"))
    if job.state is JobState.PAUSED:
        findings.append((Status.PAUSED, "the job is paused" + (f": {job.pause_note}" if job.pause_note else "")))
    if host and (job.next_run_time or latest in (Status.WAITING, Status.RETRYING, Status.RUNNING)):
        if host.paused:
            findings.append((Status.PAUSED, "its queue is paused"))
        # A worker that was started after a crash does not bring back the run of its absent predecessor.
        if host.absent and latest is Status.RUNNING:
            findings.append((Status.ABSENT, "a worker of its queue has lost contact during a run"))
        elif not host.has_worker:
            findings.append((Status.NO_WORKER, f"no worker takes {job.handler} from the queue {job.queue}"))
    findings.sort(key=lambda finding: _RANKS[finding[0]])
    status, tick = findings[0][0], skip or run
    return HostStatus(
        host=job.labels.get(HOST_LABEL) or job.queue,
        job_id=job.id,
        job_name=job.name or "",
        status=status,
        is_problem=_RANKS[status] < _RANKS[Status.WAITING],
        detail="" if status in (Status.RUNNING, Status.SUCCEEDED) else "; ".join(words for _, words in findings),
        scheduled_for=tick.scheduled_for if tick else None,
        execution_id=shown.execution_id if shown else None,
        next_run_time=job.next_run_time,
    )


def _unsuccessful(run: Run, latest: Run | None) -> _Finding | None:
    """Returns the finding about a job's unsuccessful run, unless that of its `latest` run already says the same."""
    if run.outcome not in (RunOutcome.DEAD_LETTER, RunOutcome.FAILED, RunOutcome.CANCELLED):
        return Status.RETRYING, run.error or "an attempt has failed"
    is_latest = latest is not None and latest.execution_id == run.execution_id
    return None if is_latest else (_STATUS_OF_OUTCOME[run.outcome], _describe(run))


def _latest_skip(job: Job, run: Run | None) -> Run | None:
    """Returns the newest unintended skip, unless `run` is of a later tick."""
    skip = next((one for one in job.recent_runs if one.skip_reason and one.skip_reason not in _INTENDED_SKIPS), None)
    if skip is None or run is None or skip.scheduled_for > run.scheduled_for:
        return skip
    return skip if skip.scheduled_for == run.scheduled_for and run.outcome is RunOutcome.CANCELLED else None


def _describe(run: Run) -> str:
    match run.outcome:
        case RunOutcome.DEAD_LETTER | RunOutcome.FAILED:
            return run.error or "the last run failed"
        case RunOutcome.CANCELLED:
            return "the last run was cancelled"
        case RunOutcome.SUCCEEDED:
            return "the last run succeeded"
        case RunOutcome.LEASED | RunOutcome.RUNNING:
            return "a run is in progress"
    return "a run is waiting"
