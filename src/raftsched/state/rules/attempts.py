"""The attempts of an execution that did not simply succeed: who ran each, when, and how it ended.

A success is not written here: the execution's own row tells of its newest attempt.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.rules import tallies
from raftsched.store import attempt_rows, keys, rows

# Kept for each execution, the newest ones.
MAX_ATTEMPTS = 10
# Of each error; the execution's row has more of the newest.
ERROR_MAX_BYTES = 1_024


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
) -> None:
    """Keeps how the attempt of a leased or running execution ended, `execution_row` being its row until then.

    `outcome` is a value of raftsched.v1.AttemptOutcome. What was recorded for the same lease before is replaced.
    """
    tallies.attempt_ended(context, execution_row, outcome, started_ms, ended_ms)
    session, token = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
    attempt = attempt_rows.AttemptRow(
        number=rows.number_at(execution_row, rows.EXECUTION_ATTEMPT),
        outcome=outcome,
        leased_ms=keys.unpack_id(execution_row[rows.EXECUTION_LEASED_MS]),
        started_ms=started_ms,
        ended_ms=ended_ms,
        worker=_worker(context, session),
        error_class=error_class,
        error=error.encode()[:ERROR_MAX_BYTES].decode(errors="ignore"),
    )
    context.writer.put(context.tables.attempts, keys.attempt(execution_key, token), attempt.pack())
    for key in _kept(context, execution_key)[:-MAX_ATTEMPTS]:
        context.writer.delete(context.tables.attempts, key)


def _kept(context: ApplyContext, execution_key: bytes) -> list[bytes]:
    """Keys of the execution's attempts, oldest first."""
    found = []
    cursor = context.writer.cursor(context.tables.attempts)
    if cursor.set_range(execution_key):
        for key in cursor.iternext(values=False):
            if not key.startswith(execution_key):
                break
            found.append(key)
    return found


def _worker(context: ApplyContext, session: int) -> str:
    """The worker's name, kept with the attempt since sessions are forgotten earlier."""
    row = context.sessions.get(session)
    if row is None:
        value = context.writer.get(context.tables.sessions, keys.pack_id(session))
        row = rows.SessionRow.unpack(value) if value is not None else None
    return row.worker if row is not None else ""
