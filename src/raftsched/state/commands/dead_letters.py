"""ReplayDeadLetters: a new execution for each dead letter, which keeps its row and names its successor.
DiscardDeadLetters: it stays a dead letter, which nobody waits for any more.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ExecutionNotFound, IllegalTransition, InvalidField, NotDeadLetter
from raftsched.model.limits import REPLAY_MAX_EXECUTIONS
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import Context, check_column
from raftsched.state.results import Done, Replayed
from raftsched.state.rules import overlap
from raftsched.store import keys, rows
from raftsched.v1 import execution_pb2


def apply_replay_dead_letters(context: Context, command: command_pb2.ReplayDeadLetters) -> Replayed:
    """Raises InvalidField, ExecutionNotFound, NotDeadLetter or IllegalTransition, having written nothing."""
    asked = _asked(command.executions)
    found = dict(context.executions.get_many(asked))
    jobs = dict(context.writer.get_many(context.tables.jobs, [row[rows.EXECUTION_JOB] for row in found.values()]))
    for place, number in enumerate(asked):
        _check(place, number, found, jobs)
    successors: dict[bytes, int] = {}
    for number in dict.fromkeys(asked):
        old = rows.ExecutionRow.unpack(found[number])
        if old.replayed_as:
            successors[number] = old.replayed_as
            continue
        successors[number] = _start(context, number, found[number], old, jobs)
    return Replayed([successors[number] for number in asked])


def apply_discard_dead_letters(context: Context, command: command_pb2.DiscardDeadLetters) -> Done:
    """Raises InvalidField, ExecutionNotFound or NotDeadLetter, having written nothing."""
    asked = _asked(command.executions)
    found = dict(context.executions.get_many(asked))
    for place, number in enumerate(asked):
        _check_is_dead(place, number, found)
    for number in dict.fromkeys(asked):
        old = rows.ExecutionRow.unpack(found[number])
        if not old.replayed_as:
            _settle(context, number, found[number], old, rows.DISCARDED)
    return Done()


def _asked(executions: bytes) -> list[bytes]:
    check_column(executions, "execution_ids")
    asked = keys.split_ids(executions)
    if not 1 <= len(asked) <= REPLAY_MAX_EXECUTIONS:
        raise InvalidField(f"holds {len(asked)} executions", field="execution_ids")
    return asked


def _check_is_dead(place: int, number: bytes, found: dict[bytes, bytes]) -> None:
    field, execution = f"execution_ids[{place}]", str(keys.unpack_id(number))
    row = found.get(number)
    if row is None:
        raise ExecutionNotFound(field=field, execution=execution)
    if row[rows.EXECUTION_STATUS] != ExecutionState.DEAD_LETTER:
        raise NotDeadLetter(field=field, execution=execution)


def _check(place: int, number: bytes, found: dict[bytes, bytes], jobs: dict[bytes, bytes]) -> None:
    _check_is_dead(place, number, found)
    field, execution, row = f"execution_ids[{place}]", str(keys.unpack_id(number)), found[number]
    replayed_as = rows.ExecutionRow.unpack(row).replayed_as
    if replayed_as == rows.DISCARDED:
        raise IllegalTransition("this dead letter was discarded", field=field, execution=execution)
    if replayed_as:
        return
    job = jobs.get(row[rows.EXECUTION_JOB])
    # One that is gone is being deleted.
    if job is None or job[rows.JOB_STATE] == rows.JOB_CANCELLED:
        raise IllegalTransition("the job of this execution is cancelled or deleted", field=field, execution=execution)


def _start(context: Context, number: bytes, row: bytes, old: rows.ExecutionRow, jobs: dict[bytes, bytes]) -> int:
    """The new execution, the newest of its job."""
    writer, tables = context.writer, context.tables
    job_key, profile = row[rows.EXECUTION_JOB], row[rows.EXECUTION_PROFILE]
    cause = execution_pb2.EXECUTION_CAUSE_REPLAY
    has_own = row[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD
    started = overlap.start(
        context,
        job_key,
        jobs[job_key],
        old.scheduled_for_ms,
        cause,
        profile=profile,
        payload=writer.get(tables.execution_payloads, number) if has_own else None,
        ignore_overlap=True,
    )
    new_key, jobs[job_key] = started.execution, started.job
    assert new_key is not None, "what ignores the overlap policy starts"
    _settle(context, number, row, old, keys.unpack_id(new_key))
    return keys.unpack_id(new_key)


def _settle(context: Context, number: bytes, row: bytes, old: rows.ExecutionRow, replayed_as: int) -> None:
    """It waits no longer."""
    context.executions.put(number, rows.changed_execution(row, replayed_as=replayed_as))
    namespace = context.catalog.profile(row[rows.EXECUTION_PROFILE]).namespace
    entry = keys.dead_letter(namespace, old.changed_ms, keys.unpack_id(number))
    context.writer.delete(context.tables.dead_letters, entry)
    context.state.dead_letters -= 1
