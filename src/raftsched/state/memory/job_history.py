"""Reads a job's executions, newest first, for the code that judges jobs and evaluates alert rules."""

from collections.abc import Iterator

from raftsched.model.transitions import ExecutionState
from raftsched.state.memory.catalog import Catalog
from raftsched.store import keys, rows
from raftsched.store.environment import Reads
from raftsched.store.executions.table import ExecutionReader, beyond_gap
from raftsched.v1 import execution_pb2

# How many of a job's executions the time-based alert rules read. Eviction spares the latest success among these.
MAX_EXAMINED = 500


def newest_first(reads: Reads, packed_job: bytes, newest: int, limit: int) -> Iterator[tuple[int, rows.ExecutionRow]]:
    """Like `runs`, with decoded rows."""
    return ((number, rows.ExecutionRow.unpack(row)) for number, row in runs(reads, packed_job, newest, limit))


def runs(reads: Reads, packed_job: bytes, newest: int, limit: int) -> Iterator[tuple[int, bytes]]:
    """Yields the ids and rows of up to `limit` executions from `newest` back, skipping those that retention removed."""
    executions = ExecutionReader(reads)
    number = newest
    for _ in range(limit):
        if not number:
            return
        execution_key = keys.pack_id(number)
        if execution_row := executions.get(execution_key):
            yield number, execution_row
            number = rows.number_at(execution_row, rows.EXECUTION_PREVIOUS)
        else:
            number = keys.unpack_id(beyond_gap(reads, packed_job, execution_key))


def is_fresh_success(execution: rows.ExecutionRow) -> bool:
    """Whether the execution succeeded and is not the replay of a dead letter.

    Only such a success resolves a job's alert about dead letters: a replay repeats an old run, and does not show that
    new runs work.
    """
    return execution.status == ExecutionState.SUCCEEDED and execution.cause != execution_pb2.EXECUTION_CAUSE_REPLAY


def due_ms(catalog: Catalog, execution: rows.ExecutionRow) -> int:
    """Returns the time from which an execution could have run.

    That is the due time for a scheduled execution, and the time of firing for any other, such as a backfill or a
    replay.
    """
    if execution.cause > execution_pb2.EXECUTION_CAUSE_SCHEDULE:
        return execution.fired_ms
    return catalog.profile(keys.pack_small_id(execution.profile)).due_ms(execution.job, execution.scheduled_for_ms)
