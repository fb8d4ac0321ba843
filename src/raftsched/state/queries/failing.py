"""Finds the jobs that are currently failing, by searching the newest failures.

A job is failing while an execution that has failed is still being retried. A dead letter that has been neither replayed
nor discarded counts too: until the job succeeds again, or for a day if the job is a one-off. The execution index, which
lists executions by state, lets the search skip any number of successes without reading them.

If a worker has sent the retry as another job, that job is the failing one, until it ends (handovers.py).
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
from raftsched.state.queries.search.executions import chain, newest_first
from raftsched.state.queries.search.progress import Found, take
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.failures import error_of
from raftsched.store.executions.index import change_ms, is_resolved
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import is_recurring
from raftsched.v1.execution_pb2 import EXECUTION_CAUSE_BACKFILL, EXECUTION_CAUSE_REPLAY, ExecutionFilter

# `failing_jobs` runs three searches: for dead letters, for executions that wait for a retry, and for retries that are
# ready or leased. Each stops at this many executions, or this much work in roughly microseconds.
MAX_FOUND = 2_000
MAX_WORK = 30_000
_FOUND_WORK = 20
# A further search finds the handovers whose retries have become due. They are among the cancelled executions, and most
# of their retries have long ended, so only the newest are read.
_MAX_CANCELLED = 500
# How many executions of a job are read to find a later success, and to find the start of a streak of failures.
_RECOVERY_LINKS = 10
MAX_STREAK_LINKS = 1_000
# How many silent exits are passed in the search for a later success, besides _RECOVERY_LINKS other executions.
_SILENT_LINKS = 200
# How many executions of a job `unsuccessful_run` reads.
_UNDECIDED_LINKS = 200


@dataclass(slots=True)
class FailingJob:
    """A failing job. `latest` is its newest failed execution, and `since_ms` the start of that one's first failed
    attempt.

    `workflow` is 0 unless the job is a workflow's step. If `is_retry`, the job is the retry of another job, to which
    `latest` belongs.
    """

    id: int
    latest: Found
    is_recurring: bool
    workflow: int
    since_ms: int
    has_dead_letter: bool
    is_retry: bool = False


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
    for execution, execution_row in filter(lambda one: _has_failed(one[1]) and not is_handover(one[1]), found):
        job = rows.number_at(execution_row, rows.EXECUTION_JOB)
        if (known := jobs.get(job)) is not None:
            known.has_dead_letter |= _is_dead(execution_row)
        elif job not in jobs or not _is_dead(execution_row):
            jobs[job] = _if_failing(view, job, (execution, execution_row), now_ms)
    ended = ExecutionFilter(states=["EXECUTION_STATE_CANCELLED"])
    scan = newest_first(view, ended, view.state().executions, only_failed=True)
    cancelled = take(scan, limit=_MAX_CANCELLED, max_cost=MAX_WORK)
    retries = waiting_retries(view, [one for one in waiting.items + cancelled.items if is_handover(one[1])])
    for job, handover in retries.waiting.items():
        if jobs.get(job) is None:
            jobs[job] = FailingJob(job, handover, False, 0, _began_ms(handover[1]), False, is_retry=True)
    # A minor failure stands for its job only if no other failure does.
    for job, newest in minor.items():
        jobs[job] = jobs.get(job) or _if_failing(view, job, newest, now_ms)
    # The search among PENDING, LEASED and RUNNING executions must read all ready executions, so a large backlog spends
    # its budget even without failures. That alone does not make the result partial: a retry that it misses is found
    # among the FAILED executions if it fails again.
    is_partial = dead.next is not None or waiting.next is not None or len(in_flight.items) == MAX_FOUND
    work = dead.examined + waiting.examined + in_flight.examined + _FOUND_WORK * len(failed)
    work += cancelled.examined + _FOUND_WORK * len(cancelled.items) + retries.work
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
        if _has_failed(execution_row):
            executions, since_ms = executions + 1, min(since_ms, _began_ms(execution_row))
    return Streak(executions, since_ms, is_partial=False)


def unsuccessful_run(view: View, job: int, newest: int, *, may_overlap: bool) -> Found | None:
    """Returns the job's newest execution that has failed an attempt or was cancelled, unless it has succeeded since.

    `newest` is the job's newest execution. If runs `may_overlap`, a success makes up only for the failures before its
    end. A replay or a backfill is about an earlier tick: its success does not make up for a later tick, its failure
    does not count if a later tick has succeeded, and its cancel never counts.
    """
    # Of the successes so far: the latest tick of all, that of replays and backfills, and the latest end of the others.
    succeeded_tick_ms = made_up_ms = success_end_ms = -1
    found: list[Found] = []
    for execution, execution_row, _ in islice(chain(view, job, newest), _UNDECIDED_LINKS):
        if execution_row is None:
            # A removed execution counts as a success, because retention never removes an unresolved failure.
            if success_end_ms < 0:
                break
            continue
        status, tick_ms = execution_row[rows.EXECUTION_STATUS], _tick_ms(execution_row)
        is_of_earlier_tick = _repeats_tick(execution_row)
        if status == ExecutionState.SUCCEEDED:
            succeeded_tick_ms = max(succeeded_tick_ms, tick_ms)
            if is_of_earlier_tick:
                made_up_ms = max(made_up_ms, tick_ms)
            elif may_overlap:
                success_end_ms = max(success_end_ms, change_ms(execution_row))
            else:
                break
            continue
        if status == ExecutionState.CANCELLED:
            counts = not is_of_earlier_tick and success_end_ms < 0
        else:
            counts = _has_failed(execution_row) and change_ms(execution_row) > success_end_ms
        if counts and tick_ms > made_up_ms:
            if not is_of_earlier_tick:
                later = (one for one in found if _tick_ms(one[1]) >= max(tick_ms, succeeded_tick_ms))
                return next(later, (execution, execution_row))
            found.append((execution, execution_row))
    return next((one for one in found if _tick_ms(one[1]) >= succeeded_tick_ms), None)


def _if_failing(view: View, job: int, failed: Found, now_ms: int) -> FailingJob | None:
    packed_job, execution_row = keys.pack_id(job), failed[1]
    job_row = job_table.get(view, packed_job)
    if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        return None
    recurs, is_dead = is_recurring(view, packed_job, job_row), _is_dead(execution_row)
    if is_dead and not recurs and change_ms(execution_row) < now_ms - DAY_MS:
        return None
    if is_dead and _has_recovered(view, job, job_row, failed):
        return None
    workflow = int.from_bytes(view.get(view.tables.extras, keys.extra(packed_job, keys.EXTRA_WORKFLOW)) or b"")
    return FailingJob(job, failed, recurs, workflow, _began_ms(execution_row), is_dead)


def _has_recovered(view: View, job: int, job_row: bytes, failed: Found) -> bool:
    """Whether a later execution of the job has succeeded since the execution `failed` became a dead letter.

    It is assumed to have succeeded if it has had _RECOVERY_LINKS or more executions since, because no more are read.
    Silent exits do not count, so that the idle runs of `test … && work` do not hide a failure of the work.
    """
    dead_letter, failed_ms = failed[0], change_ms(failed[1])
    if (newest := rows.number_at(job_row, rows.JOB_LAST_EXECUTION)) == dead_letter:
        return False
    others = 0
    for link, execution_row, _ in islice(chain(view, job, newest), _RECOVERY_LINKS + _SILENT_LINKS):
        if link <= dead_letter:
            return False
        # A removed execution counts as a success, because retention never removes an unresolved failure.
        if execution_row is None:
            return True
        if execution_row[rows.EXECUTION_STATUS] == ExecutionState.SUCCEEDED:
            is_of_earlier_tick = _repeats_tick(execution_row) and _tick_ms(execution_row) < _tick_ms(failed[1])
            if change_ms(execution_row) >= failed_ms and not is_of_earlier_tick:
                return True
            continue
        others += error_of(execution_row) != SILENT_EXIT
        if others == _RECOVERY_LINKS:
            return True
    return False


def _repeats_tick(execution_row: bytes) -> bool:
    return rows.cause_of(execution_row) in (EXECUTION_CAUSE_REPLAY, EXECUTION_CAUSE_BACKFILL)


def _tick_ms(execution_row: bytes) -> int:
    return rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR)


def _is_dead(execution_row: bytes) -> bool:
    return execution_row[rows.EXECUTION_STATUS] == ExecutionState.DEAD_LETTER


def _has_failed(execution_row: bytes) -> bool:
    return _is_dead(execution_row) or any(execution_row[rows.EXECUTION_FAILURES])


def _began_ms(execution_row: bytes) -> int:
    """Returns the start of the execution's first failed attempt."""
    return rows.number_at(execution_row, rows.EXECUTION_FIRST_BEGAN_MS) or change_ms(execution_row)
