"""Reads a job's executions from the newest back, for the conditions of alert rules."""

from collections.abc import Iterator

from raftsched.model.transitions import ExecutionState
from raftsched.state.memory.catalog import Catalog
from raftsched.store import keys, rows
from raftsched.store.executions.table import ExecutionReader, Reads, beyond_gap
from raftsched.v1 import execution_pb2


def newest_first(reads: Reads, job_key: bytes, newest: int, limit: int) -> Iterator[tuple[int, rows.ExecutionRow]]:
    """The ids and rows of up to `limit` executions, from `newest` back."""
    executions = ExecutionReader(reads)
    number = newest
    for _ in range(limit):
        if not number:
            return
        execution_key = keys.pack_id(number)
        if execution_row := executions.get(execution_key):
            execution = rows.ExecutionRow.unpack(execution_row)
            yield number, execution
            number = execution.previous
        else:
            number = keys.unpack_id(beyond_gap(reads, job_key, execution_key))


def is_fresh_success(execution: rows.ExecutionRow) -> bool:
    """Whether the job has got over its earlier dead letters. The success of a replay says nothing about the others."""
    return execution.status == ExecutionState.SUCCEEDED and execution.cause != execution_pb2.EXECUTION_CAUSE_REPLAY


def due_ms(catalog: Catalog, execution: rows.ExecutionRow) -> int:
    """The time from which an execution could have run. Backfills, replays and dependents count from their creation."""
    if execution.cause > execution_pb2.EXECUTION_CAUSE_SCHEDULE:
        return execution.fired_ms
    return catalog.profile(keys.pack_small_id(execution.profile)).due_ms(execution.job, execution.scheduled_for_ms)
