"""Finds the jobs that are currently failing, by searching the newest failures.

A job is failing while an execution that has failed is still being retried. A dead letter that has been neither replayed
nor discarded counts too: until a success makes up for it (state/memory/standings.py), and for at most a day if the
job is a one-off. The execution index, which lists executions by state, lets the search skip any number of successes
without reading them.

If a worker has sent the retry as another job, that job is the failing one, until it ends (handovers.py).
A recurring job whose runs keep being replaced is failing too (replaced_runs.py).
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from raftsched.model.failure_groups import SILENT_EXIT
from raftsched.model.limits import DAY_MS, MINUTE_MS
from raftsched.model.transitions import ExecutionState
from raftsched.state.memory.standings import has_failed, is_dead, standing_of
from raftsched.state.queries.failure_groups import failure_group_of
from raftsched.state.queries.handovers import created_ms_of_tasks, is_handover, waiting_retries
from raftsched.state.queries.replaced_runs import busy_jobs, keeps_being_replaced, replacing_jobs
from raftsched.state.queries.search.executions import chain, newest_first
from raftsched.state.queries.search.progress import Found, take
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
# of their retries have long ended, so beyond this many it reads only those that may belong to an unfinished run.
_MAX_CANCELLED = 500
_CLOCK_SKEW_MS = MINUTE_MS
_IN_FLIGHT = [f"EXECUTION_STATE_{state}" for state in ("PENDING", "LEASED", "RUNNING")]
# How many executions of a job are read to find the start of a streak of failures.
MAX_STREAK_LINKS = 1_000


@dataclass(slots=True)
class FailingJob:
    """A failing job. `latest` is its newest failed execution, and `since_ms` the start of that one's first failed
    attempt.

    `workflow` is 0 unless the job is a workflow's step. If `is_retry`, the job is the retry of another job, to which
    `latest` belongs. If `replaced` is not 0, so many runs in a row were replaced, and `latest` is the last of them
    or, once that is removed, the run that has replaced it.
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
            ExecutionFilter(states=_IN_FLIGHT),
        )
    )
    given = [(keys.unpack_id(key), row) for key, row in ExecutionReader(view).get_many(map(keys.pack_id, dead_letters))]
    unresolved = [one for one in given if not is_resolved(one[1])]
    failed = sorted({*dead.items, *waiting.items, *in_flight.items, *unresolved}, reverse=True)
    found, minor = _split_minor(view, failed)
    by_job: defaultdict[int, list[Found]] = defaultdict(list)
    for one in filter(lambda one: has_failed(one[1]) and not is_handover(one[1]), found):
        by_job[rows.number_at(one[1], rows.EXECUTION_JOB)].append(one)
    jobs = {job: _if_failing(view, job, failures, now_ms) for job, failures in by_job.items()}
    cancelled, misses_handovers, cancelled_work = _cancelled_failures(view)
    retries = waiting_retries(view, [one for one in waiting.items + cancelled if is_handover(one[1])])
    for job, handover in retries.waiting.items():
        if jobs.get(job) is None:
            jobs[job] = FailingJob(job, handover, False, 0, _began_ms(handover[1]), False, is_retry=True)
    busy = [*islice(busy_jobs(view), MAX_FOUND + 1)]
    replacing = dict(replacing_jobs(view, busy))
    for job, job_row in replacing.items():
        jobs[job] = jobs.get(job) or _if_replaced(view, job, job_row)
    # A minor failure stands for its job only if no other failure does.
    for job, newest in minor.items():
        jobs[job] = jobs.get(job) or _if_failing(view, job, [newest], now_ms)
    # The search among PENDING, LEASED and RUNNING executions must read all ready executions, so a large backlog spends
    # its budget even without failures. That alone does not make the result partial: a retry that it misses is found
    # among the FAILED executions if it fails again.
    is_partial = dead.next is not None or waiting.next is not None or len(in_flight.items) == MAX_FOUND
    # Nor do many busy jobs under other overlap policies.
    is_partial |= len(busy) > MAX_FOUND and bool(replacing)
    is_partial |= misses_handovers or retries.is_partial
    work = dead.examined + waiting.examined + in_flight.examined + _FOUND_WORK * len(failed)
    work += cancelled_work + _FOUND_WORK * len(cancelled) + retries.work
    work += _FOUND_WORK * (len(busy) + len(by_job))
    is_crowded = bool(minor) and dead.next is not None
    return Failing([job for job in jobs.values() if job is not None], is_partial, work, is_crowded)


def _cancelled_failures(view: View) -> tuple[list[Found], bool, int]:
    """Returns executions that were cancelled after a failure, whether a needed handover may be missing, and the work.

    A handover fails after it has created its retry's job. So one that is older than the jobs of all unfinished runs
    has no retry among them.
    """
    newest_id, ended = view.state().executions, ExecutionFilter(states=["EXECUTION_STATE_CANCELLED"])
    newest = take(newest_first(view, ended, newest_id, only_failed=True), limit=_MAX_CANCELLED, max_cost=MAX_WORK)
    if newest.next is None:
        return newest.items, False, newest.examined
    runs = take(newest_first(view, ExecutionFilter(states=_IN_FLIGHT), newest_id), limit=MAX_FOUND, max_cost=MAX_WORK)
    work = newest.examined + runs.examined + _FOUND_WORK * len(runs.items)
    created_ms = created_ms_of_tasks(view, runs.items)
    if not created_ms and (runs.next is None or not any(is_handover(row) for _, row in newest.items)):
        return newest.items, False, work
    if runs.next is None:
        ended.since.FromMilliseconds(min(created_ms) - _CLOCK_SKEW_MS)
    older = take(newest_first(view, ended, newest.next, only_failed=True), limit=MAX_FOUND, max_cost=MAX_WORK)
    return newest.items + older.items, older.next is not None, work + older.examined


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


def _if_failing(view: View, job: int, failures: Sequence[Found], now_ms: int) -> FailingJob | None:
    """`failures` has the job's retries and unresolved dead letters, newest first."""
    job_row = job_table.get(view, packed_job := keys.pack_id(job))
    if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        return None
    recurs, standing = is_recurring(view, packed_job, job_row), standing_of(view, packed_job, job_row, failures)
    since_ms = max(standing.since_ms, 0 if recurs else now_ms - DAY_MS) if standing else keys.MAX_MS
    if not (counted := [one for one in failures if not is_dead(one[1]) or change_ms(one[1]) >= since_ms]):
        return None
    has_dead_letter = any(is_dead(execution_row) for _, execution_row in counted)
    return FailingJob(job, counted[0], recurs, _workflow_of(view, job), _began_ms(counted[0][1]), has_dead_letter)


def _if_replaced(view: View, job: int, job_row: bytes) -> FailingJob | None:
    standing = standing_of(view, keys.pack_id(job), job_row)
    if standing is None or not keeps_being_replaced(standing):
        return None
    # Retention keeps the newest execution of a job that has an unfinished one.
    wanted = [keys.pack_id(standing.execution), job_row[rows.JOB_LAST_EXECUTION]]
    (execution_key, execution_row), *_ = ExecutionReader(view).get_many(wanted)
    latest = keys.unpack_id(execution_key), execution_row
    return FailingJob(job, latest, True, _workflow_of(view, job), standing.since_ms, False, replaced=standing.replaced)


def _workflow_of(view: View, job: int) -> int:
    return int.from_bytes(view.get(view.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_WORKFLOW)) or b"")


def _began_ms(execution_row: bytes) -> int:
    """Returns the start of the execution's first failed attempt."""
    return rows.number_at(execution_row, rows.EXECUTION_FIRST_BEGAN_MS) or change_ms(execution_row)
