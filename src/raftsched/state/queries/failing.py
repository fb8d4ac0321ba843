"""Finds the jobs that are currently failing, by searching the newest failures.

A job is failing while an execution that has failed is still being retried. A dead letter that has been neither replayed
nor discarded counts too: until the job succeeds again, or for a day if the job is a one-off. The execution index, which
lists executions by state, lets the search skip any number of successes without reading them.

If a worker has sent the retry as another job, that job is the failing one, until it ends (handovers.py).
A recurring job whose runs keep being replaced is failing too (replaced_runs.py).
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from raftsched.model.failure_groups import SILENT_EXIT
from raftsched.model.limits import DAY_MS
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.failure_groups import failure_group_of
from raftsched.state.queries.handovers import is_handover, waiting_retries
from raftsched.state.queries.replaced_runs import busy_jobs, replaced_runs, replacing_jobs
from raftsched.state.queries.search.executions import chain, newest_first
from raftsched.state.queries.search.progress import Found, take
from raftsched.state.queries.unsuccessful_runs import History, has_failed, is_dead
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.failures import error_of
from raftsched.store.executions.index import change_ms, is_resolved
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import is_recurring
from raftsched.v1.execution_pb2 import ExecutionFilter

# `failing_jobs` runs three searches: for dead letters, for executions that wait for a retry, and for retries that are
# ready or leased. Each stops at this many executions, or this much work in roughly microseconds.
MAX_FOUND = 2_000
MAX_WORK = 30_000
_FOUND_WORK = 20
# A further search finds the handovers whose retries have become due. They are among the cancelled executions, and most
# of their retries have long ended, so only the newest are read.
_MAX_CANCELLED = 500
# How many executions of a job are read to find the start of a streak of failures.
MAX_STREAK_LINKS = 1_000


@dataclass(slots=True)
class FailingJob:
    """A failing job. `latest` is its newest failed execution, and `since_ms` the start of that one's first failed
    attempt.

    `workflow` is 0 unless the job is a workflow's step. If `is_retry`, the job is the retry of another job, to which
    `latest` belongs. If `replaced` is not 0, so many runs in a row were replaced, up to `latest`.
    """

    id: int
    latest: Found
    is_recurring: bool
    workflow: int
    since_ms: int
    has_dead_letter: bool
    is_retry: bool = False
    replaced: int = 0


class Failing(NamedTuple):
    """The result of the search. If `is_partial`, older failures were not read. `work` is in roughly microseconds.

    `is_crowded` says that the search for dead letters has stopped early, and that some of those it found are minor.
    """

    jobs: list[FailingJob]
    is_partial: bool
    work: int
    is_crowded: bool = False


class Streak(NamedTuple):
    """The number of a job's failed executions since its last success, and the time at which the first of them began.

    If `is_partial`, the count stopped at MAX_STREAK_LINKS executions, and the streak may be longer.
    """

    executions: int
    since_ms: int
    is_partial: bool


def failing_jobs(view: View, now_ms: int, dead_letters: Sequence[int] = ()) -> Failing:
    """`dead_letters` has the ids of further dead letters, which the search may not reach."""
    dead, waiting, in_flight = (
        take(newest_first(view, wanted, view.state().executions, only_failed=True), limit=MAX_FOUND, max_cost=MAX_WORK)
        for wanted in (
            ExecutionFilter(states=["EXECUTION_STATE_DEAD_LETTER"], unresolved=True),
            ExecutionFilter(states=["EXECUTION_STATE_FAILED"]),
            ExecutionFilter(states=[f"EXECUTION_STATE_{state}" for state in ("PENDING", "LEASED", "RUNNING")]),
        )
    )
    given = [(keys.unpack_id(key), row) for key, row in ExecutionReader(view).get_many(map(keys.pack_id, dead_letters))]
    unresolved = [one for one in given if not is_resolved(one[1])]
    failed = sorted({*dead.items, *waiting.items, *in_flight.items, *unresolved}, reverse=True)
    found, minor = _split_minor(view, failed)
    jobs: dict[int, FailingJob | None] = {}
    histories: dict[int, History] = {}
    for execution, execution_row in filter(lambda one: has_failed(one[1]) and not is_handover(one[1]), found):
        job = rows.number_at(execution_row, rows.EXECUTION_JOB)
        if (known := jobs.get(job)) is not None:
            known.has_dead_letter |= is_dead(execution_row)
        else:
            jobs[job] = _if_failing(view, job, (execution, execution_row), now_ms, histories)
    ended = ExecutionFilter(states=["EXECUTION_STATE_CANCELLED"])
    scan = newest_first(view, ended, view.state().executions, only_failed=True)
    cancelled = take(scan, limit=_MAX_CANCELLED, max_cost=MAX_WORK)
    retries = waiting_retries(view, [one for one in waiting.items + cancelled.items if is_handover(one[1])])
    for job, handover in retries.waiting.items():
        if jobs.get(job) is None:
            jobs[job] = FailingJob(job, handover, False, 0, _began_ms(handover[1]), False, is_retry=True)
    busy = [*islice(busy_jobs(view), MAX_FOUND + 1)]
    replacing = dict(replacing_jobs(view, busy))
    for job, last_execution in replacing.items():
        if jobs.get(job) is None and (replaced := replaced_runs(view, job, last_execution)):
            since_ms, workflow = rows.number_at(replaced[-1][1], rows.EXECUTION_FIRED_MS), _workflow_of(view, job)
            jobs[job] = FailingJob(job, replaced[0], True, workflow, since_ms, False, replaced=len(replaced))
    # A minor failure stands for its job only if no other failure does.
    for job, newest in minor.items():
        jobs[job] = jobs.get(job) or _if_failing(view, job, newest, now_ms, {})
    # The search among PENDING, LEASED and RUNNING executions must read all ready executions, so a large backlog spends
    # its budget even without failures. That alone does not make the result partial: a retry that it misses is found
    # among the FAILED executions if it fails again.
    is_partial = dead.next is not None or waiting.next is not None or len(in_flight.items) == MAX_FOUND
    # Nor do many busy jobs under other overlap policies.
    is_partial |= len(busy) > MAX_FOUND and bool(replacing)
    work = dead.examined + waiting.examined + in_flight.examined + _FOUND_WORK * len(failed)
    work += cancelled.examined + _FOUND_WORK * len(cancelled.items) + retries.work
    work += _FOUND_WORK * (len(busy) + sum(history.links_read for history in histories.values()))
    is_crowded = bool(minor) and dead.next is not None
    return Failing(
        [job for job in jobs.values() if job is not None], is_partial or retries.is_partial, work, is_crowded
    )


def _split_minor(view: View, found: list[Found]) -> tuple[list[Found], dict[int, Found]]:
    """Returns the executions without a minor failure (model/failure_groups.py), and each job's first with one."""
    others: list[Found] = []
    minor: dict[int, Found] = {}
    # Whether a silent exit is minor depends only on its job.
    ordinary_jobs = set[int]()
    for one in found:
        job = rows.number_at(one[1], rows.EXECUTION_JOB)
        if error_of(one[1]) != SILENT_EXIT or job in ordinary_jobs:
            others.append(one)
        elif job in minor or ((group := failure_group_of(view, *one)) and group.is_minor):
            minor.setdefault(job, one)
        else:
            ordinary_jobs.add(job)
            others.append(one)
    return others, minor


def streak_of(view: View, job: FailingJob) -> Streak:
    """Counts back from the job's latest failure, until a success or an execution that retention has removed."""
    executions, since_ms = 0, job.since_ms
    for links, (_, execution_row, _) in enumerate(chain(view, job.id, job.latest[0])):
        if execution_row is None or execution_row[rows.EXECUTION_STATUS] == ExecutionState.SUCCEEDED:
            break
        if links == MAX_STREAK_LINKS:
            return Streak(executions, since_ms, is_partial=True)
        if has_failed(execution_row):
            executions, since_ms = executions + 1, min(since_ms, _began_ms(execution_row))
    return Streak(executions, since_ms, is_partial=False)


def _if_failing(view: View, job: int, failed: Found, now_ms: int, histories: dict[int, History]) -> FailingJob | None:
    """`histories` keeps what was read of each job, for its next older failure."""
    packed_job, execution_row = keys.pack_id(job), failed[1]
    job_row = job_table.get(view, packed_job)
    if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        return None
    recurs = is_recurring(view, packed_job, job_row)
    if is_dead(execution_row):
        if not recurs and change_ms(execution_row) < now_ms - DAY_MS:
            return None
        if job not in histories:
            histories[job] = History(view, job, rows.number_at(job_row, rows.JOB_LAST_EXECUTION))
        if histories[job].has_recovered_from(failed):
            return None
    return FailingJob(job, failed, recurs, _workflow_of(view, job), _began_ms(execution_row), is_dead(execution_row))


def _workflow_of(view: View, job: int) -> int:
    return int.from_bytes(view.get(view.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_WORKFLOW)) or b"")


def _began_ms(execution_row: bytes) -> int:
    """Returns the start of the execution's first failed attempt."""
    return rows.number_at(execution_row, rows.EXECUTION_FIRST_BEGAN_MS) or change_ms(execution_row)
