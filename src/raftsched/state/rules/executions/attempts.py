"""Records the unsuccessful attempts of an execution: the worker, the times and the outcome of each.

A successful attempt needs no record, because it is always the last attempt and the execution's row describes it.
"""

from collections.abc import Container, Sequence
from itertools import pairwise

import numpy as np

from raftsched.state.context import ApplyContext
from raftsched.state.rules.metrics import event_counters
from raftsched.store import arrays, keys, rows
from raftsched.store.environment import Table
from raftsched.store.executions import attempt_rows, shared_attempts
from raftsched.store.executions.attempt_rows import MAX_ATTEMPTS
from raftsched.store.executions.batch import ExecutionBatch

# The attempts of this many adjacent executions share one row.
_FEWEST_SHARED = 8


def record(
    context: ApplyContext,
    execution_key: bytes,
    execution_row: bytes,
    outcome: int,
    *,
    started_ms: int,
    ended_ms: int,
    error: str = "",
    error_class: str = "",
    counted_as: int = 0,
) -> None:
    """Records the outcome of the current attempt of a leased or running execution.

    `execution_row` is the row from before the outcome is applied. `outcome` is a value of raftsched.v1.AttemptOutcome.
    An earlier record under the same fencing token is overwritten. `counted_as` replaces `outcome` in the metrics.
    """
    event_counters.attempt_ended(context, execution_row, counted_as or outcome, started_ms, ended_ms)
    session, token = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
    attempt = attempt_rows.AttemptRow(
        number=rows.number_at(execution_row, rows.EXECUTION_ATTEMPT),
        outcome=outcome,
        leased_ms=keys.unpack_id(execution_row[rows.EXECUTION_LEASED_MS]),
        started_ms=started_ms,
        ended_ms=ended_ms,
        worker=worker_of(context, session),
        error_class=error_class,
        error=attempt_rows.cut_error(error),
        token=token,
    )
    if attempt.is_interrupted:
        _make_room_among_interrupted(context, execution_key)
    context.writer.put(context.tables.attempts, keys.attempt(execution_key, token), attempt.pack())
    drop_oldest(context, context.tables.attempts, execution_key, keep=MAX_ATTEMPTS)


def _make_room_among_interrupted(context: ApplyContext, execution_key: bytes) -> None:
    """Deletes the execution's oldest interrupted attempt, if it already has MAX_ATTEMPTS records.

    An attempt is *interrupted* if a stopping worker handed it back. Without this deletion, frequent restarts of workers
    would push the real failures out of the records.
    """
    recorded = list(shared_attempts.newest_first(context.writer, keys.unpack_id(execution_key)))
    tokens = [one.token for one in recorded if one.is_interrupted]
    if tokens and len(recorded) == MAX_ATTEMPTS:
        for table in (context.tables.attempts, context.tables.outputs):
            context.writer.delete(table, keys.attempt(execution_key, tokens[-1]))


def record_failed(
    context: ApplyContext, failed: ExecutionBatch, outcome: int, error_class: str, first_tries: Container[int]
) -> None:
    """Records failed attempts. `failed` has the executions in order of id, as they are after the failure.

    Those in `first_tries` have no earlier record.
    """
    event_counters.attempts_ended(context, failed, outcome)
    chunks, tokens, sessions = shared_attempts.chunks_of(failed), failed["token"], failed["session"].tolist()
    commons = {
        session: attempt_rows.AttemptRow(0, outcome, 0, 0, 0, worker_of(context, session), error_class, "")
        for session in set(sessions)
    }
    # By session: the positions of the executions that get a row each.
    singles: dict[int, list[int]] = {}
    # Split the batch into runs that can share a row: executions with the same lease, in the same chunk of adjacent ids.
    starts = sorted({*arrays.run_starts(chunks).tolist(), *arrays.run_starts(tokens).tolist()})
    for start, stop in pairwise([*starts, len(failed)]):
        run = failed.part(start, stop) if stop - start >= _FEWEST_SHARED else None
        # An execution keeps only its newest MAX_ATTEMPTS records, but a shared row is not trimmed for one execution, so
        # only the first MAX_ATTEMPTS failures are stored that way.
        if run and not np.count_nonzero(run["failures"] > MAX_ATTEMPTS):
            shared_attempts.add(context.writer, commons[sessions[start]], run)
        else:
            singles.setdefault(sessions[start], []).extend(range(start, stop))
    items = failed.items() if singles else []
    for session, positions in singles.items():
        record_each(context, [items[at] for at in positions], commons[session], first_tries)


def record_each(
    context: ApplyContext,
    failed: Sequence[tuple[bytes, bytes]],
    common: attempt_rows.AttemptRow,
    first_tries: Container[int] = (),
) -> None:
    """Writes a row for the attempt of each execution, given as its key and its row from after the failure."""
    names = rows.pack_text(common.worker) + rows.pack_text(common.error_class)
    row_keys, values = [], []
    for execution_key, execution_row in failed:
        row_keys.append(execution_key + execution_row[rows.EXECUTION_TOKEN])
        values.append(attempt_rows.pack_failed(execution_row, common.outcome, names))
        if int.from_bytes(execution_key) not in first_tries:
            context.writer.put_each(context.tables.attempts, row_keys, values)
            row_keys, values = [], []
            drop_oldest(context, context.tables.attempts, execution_key, keep=MAX_ATTEMPTS)
    if row_keys:
        context.writer.put_each(context.tables.attempts, row_keys, values)


def drop_oldest(context: ApplyContext, table: Table, execution_key: bytes, *, keep: int) -> None:
    """Deletes all but the newest `keep` rows of the execution, in a table that has one row per attempt."""
    found = []
    cursor = context.writer.cursor(table)
    if cursor.set_range(execution_key):
        for key in cursor.iternext(values=False):
            if not key.startswith(execution_key):
                break
            found.append(key)
    for key in found[:-keep]:
        context.writer.delete(table, key)


def worker_of(context: ApplyContext, session: int) -> str:
    """Returns the name of the session's worker. Attempts store the name because they outlive their sessions."""
    row = context.sessions.get(session)
    if row is None:
        value = context.writer.get(context.tables.sessions, keys.pack_id(session))
        row = rows.SessionRow.unpack(value) if value is not None else None
    return row.worker if row is not None else ""
