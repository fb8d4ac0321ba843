"""Decides which unsuccessful run counts against a job. The health report and job lists share this.

A run counts once it has failed an attempt or was cancelled, and until a success *makes up* for it. A replay or a
backfill *repeats* an earlier tick, so its success makes up only for runs up to that tick. Its cancel does not count,
and neither does its failure if a later tick has succeeded. Any other success makes up for all that came before it.

A recurring job's standing is stored as its runs end (state/rules/executions/standings.py), so retention cannot change
it. The failed attempts of its latest run are not stored, because they are common, and a retry makes up for most.
Readers find such a run in the history, and it counts until it or a newer run ends. A one-off stays only as long as its
latest run, so its whole standing is derived from its history.
"""

from collections.abc import Iterable, Sequence
from itertools import pairwise

from raftsched.model import levels
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.memory import job_history
from raftsched.state.memory.profiles import read_profile
from raftsched.store import rows
from raftsched.store.arrays import Mask
from raftsched.store.environment import Reads, level_of
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.index import change_ms
from raftsched.store.jobs import standing_rows
from raftsched.store.jobs.dependency_rows import is_recurring
from raftsched.store.jobs.standing_rows import Standing
from raftsched.store.meta import meta_keys
from raftsched.v1.execution_pb2 import EXECUTION_CAUSE_BACKFILL, EXECUTION_CAUSE_REPLAY
from raftsched.v1.job_pb2 import OVERLAP_POLICY_REPLACE

# The most executions of one job that are read from its history.
MAX_LINKS = 1_000

# An execution's id and row.
Run = tuple[int, bytes]


def standing_of(reads: Reads, packed_job: bytes, job_row: bytes, known: Sequence[Run] = ()) -> Standing | None:
    """Returns None if no run counts against the job. See `derive` for `known`."""
    is_stored = level_of(reads) >= levels.STORED_STANDINGS and is_recurring(reads, packed_job, job_row)
    standing = standing_rows.get(reads, packed_job) if is_stored else None
    if not (standing or (is_stored and reads.get(reads.tables.meta, meta_keys.META_UNJUDGED) is None)):
        return derive(reads, latest_runs(reads, packed_job, job_row), known)
    for run in job_history.runs(reads, packed_job, rows.number_at(job_row, rows.JOB_LAST_EXECUTION), MAX_LINKS):
        if is_repeat(execution_row := run[1]):
            continue
        if execution_row[rows.EXECUTION_STATUS] in TERMINAL:
            break
        # A flow's progress resets its failures, but leaves the error.
        if has_failed(execution_row) or execution_row[rows.EXECUTION_ERROR]:
            standing = after(standing, *run)
    return standing


def after(standing: Standing | None, execution: int, execution_row: bytes) -> Standing | None:
    """Returns the standing after this execution has ended, or has failed an attempt."""
    status, tick_ms = execution_row[rows.EXECUTION_STATUS], tick_ms_of(execution_row)
    if status == ExecutionState.SUCCEEDED:
        return standing if standing and is_repeat(execution_row) and tick_ms < standing.tick_ms else None
    if status == ExecutionState.CANCELLED and is_repeat(execution_row):
        return standing._replace(status=status) if standing and standing.execution == execution else standing
    if standing is None:
        return Standing(execution, tick_ms, status, change_ms(execution_row))
    if tick_ms >= standing.tick_ms:
        standing = standing._replace(execution=execution, tick_ms=tick_ms, status=status)
    if is_dead(execution_row) and not is_repeat(execution_row):
        standing = standing._replace(replaced=0, has_replaced_started=False)
    return standing._replace(since_ms=min(standing.since_ms, change_ms(execution_row)))


def after_replacement(standing: Standing, execution_row: bytes) -> Standing:
    """Counts a cancelled execution as one that the overlap policy has replaced."""
    has_started = standing.has_replaced_started or any(execution_row[rows.EXECUTION_ATTEMPT])
    return standing._replace(replaced=standing.replaced + 1, has_replaced_started=has_started)


def latest_runs(reads: Reads, packed_job: bytes, job_row: bytes) -> list[Run]:
    """Returns the job's executions, newest first, down to a success that is no repeat."""
    found: list[Run] = []
    for run in job_history.runs(reads, packed_job, rows.number_at(job_row, rows.JOB_LAST_EXECUTION), MAX_LINKS):
        found.append(run)
        if has_succeeded(run[1]) and not is_repeat(run[1]):
            break
    return found


def derive(reads: Reads, latest: Sequence[Run], known: Iterable[Run]) -> Standing | None:
    """Derives a standing from `latest_runs`, and from further unsuccessful runs that are `known`.

    A removed execution makes up for nothing.
    """
    ended = {run for run in (*latest, *known) if has_succeeded(run[1]) or is_unsuccessful(run[1])}
    replaced = {run for following, run in pairwise(latest) if _was_replaced(reads, run[1], following[1])}
    standing, succeeded_tick_ms = None, -1
    for run in sorted(ended, key=lambda run: (change_ms(run[1]), run[0])):
        if has_succeeded(execution_row := run[1]):
            succeeded_tick_ms = max(succeeded_tick_ms, tick_ms_of(execution_row))
        if standing or not is_repeat(execution_row) or tick_ms_of(execution_row) >= succeeded_tick_ms:
            standing = after(standing, *run)
        if standing and run in replaced:
            standing = after_replacement(standing, execution_row)
    return standing


def _was_replaced(reads: Reads, execution_row: bytes, following_row: bytes) -> bool:
    """A row does not say why it was cancelled. But a running execution is replaced just as the following one fires."""
    if not is_cancelled(execution_row):
        return False
    if execution_row[rows.EXECUTION_CAUSE] & (rows.CANCEL_REQUESTED | rows.HANDED_OVER):
        return False
    ended = execution_row[rows.EXECUTION_ENDED_MS]
    # A run that waited for a retry or in a sleep has the end of its last attempt, and a tail.
    has_waited = not any(ended) or len(execution_row) > rows.EXECUTION_BYTES
    overlap = read_profile(reads, execution_row[rows.EXECUTION_PROFILE]).message.overlap
    return (has_waited or ended == following_row[rows.EXECUTION_FIRED_MS]) and overlap == OVERLAP_POLICY_REPLACE


def is_unsuccessful(execution_row: bytes) -> bool:
    return is_cancelled(execution_row) or (has_failed(execution_row) and not has_succeeded(execution_row))


def has_failed(execution_row: bytes) -> bool:
    has_failing_step = bool(execution_row[rows.EXECUTION_CAUSE] & rows.FAILING_STEP)
    return is_dead(execution_row) or any(execution_row[rows.EXECUTION_FAILURES]) or has_failing_step


def has_succeeded(execution_row: bytes) -> bool:
    return execution_row[rows.EXECUTION_STATUS] == ExecutionState.SUCCEEDED


def is_dead(execution_row: bytes) -> bool:
    return execution_row[rows.EXECUTION_STATUS] == ExecutionState.DEAD_LETTER


def is_cancelled(execution_row: bytes) -> bool:
    return execution_row[rows.EXECUTION_STATUS] == ExecutionState.CANCELLED


def is_repeat(execution_row: bytes) -> bool:
    return rows.cause_of(execution_row) in (EXECUTION_CAUSE_REPLAY, EXECUTION_CAUSE_BACKFILL)


def are_repeats(batch: ExecutionBatch) -> Mask:
    causes = batch.causes & rows.CAUSE_BITS
    found: Mask = (causes == EXECUTION_CAUSE_REPLAY) | (causes == EXECUTION_CAUSE_BACKFILL)
    return found


def tick_ms_of(execution_row: bytes) -> int:
    return rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR)
