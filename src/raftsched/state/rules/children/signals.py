"""Stores signals: named values that an execution can wait for.

A signal is sent to one run, whose replays see it too. The signals of a one-off's scheduled run belong to its job, so
they can arrive before it fires. Each execution of a recurring job has its own, in its family. So does
each triggered run of a one-off. store/executions/signal_rows.py has the rows.

A name holds one value in each round. A `distinct` signal whose name is taken joins the name's *queue*, from which each
round that has consumed the name takes the next value (rounds.py). So a name with a queue is always taken.

A handler that is not strict may rely on one signal for all runs of a one-off. So the job keeps a copy of a triggered
run's signal, if it has none of that name. Such a handler sees the job's signals that were sent for an equal payload.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import ExecutionNotFound, InvalidField, JobNotFound, JobStateForbids, SignalConflict
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import Signalled
from raftsched.state.rules.children import parents
from raftsched.state.rules.children.journal import Run, warn
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.row_budget import Budget
from raftsched.store import keys, rows
from raftsched.store.executions import families, journals, signal_rows, trees
from raftsched.store.executions.families import Family, Wait
from raftsched.store.executions.replays import keeps_payload, latest_replay
from raftsched.store.executions.signal_rows import Queue, Receiver, Seen
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import is_recurring
from raftsched.store.jobs.retired_replays import keeps_dead_letters
from raftsched.store.records import tombstones

_ENCODING_MAX = 0xFF
_SET_ONCE = "A signal is set once, so give each round its own name, such as 'review-2'."


def check_name(name: str) -> None:
    if not 1 <= len(name) <= limits.SIGNAL_NAME_MAX_LENGTH:
        raise InvalidField(f"must be 1–{limits.SIGNAL_NAME_MAX_LENGTH} characters", field="signal")


def apply_signal_job(context: ApplyContext, command: command_pb2.SignalJob) -> Signalled:
    """Stores a signal. Raises InvalidField, JobNotFound, ExecutionNotFound, SignalConflict or JobStateForbids."""
    writer = context.writer
    value = _stored_value(command)
    execution, execution_row = latest_replay(context.executions, command.execution) if command.execution else (0, None)
    if execution and execution_row is None:
        _refuse_if_removed(context, tombstones.EXECUTION, execution)
        raise ExecutionNotFound(field="execution_id", execution_id=str(execution))
    job = keys.unpack_id(execution_row[rows.EXECUTION_JOB]) if execution_row else command.job
    if (job_row := job_table.get(writer, keys.pack_id(job))) is None:
        _refuse_if_removed(context, tombstones.JOB, job)
        raise JobNotFound(job=str(job))
    recurs = is_recurring(writer, keys.pack_id(job), job_row)
    if recurs and execution_row is None:
        raise InvalidField("is required for a recurring job: signal one of its executions", field="execution_id")
    if execution_row is None:
        execution, execution_row = _current_run(context, job, job_row)
    is_triggered = signal_rows.is_triggered(writer, execution)
    family = (
        parents.family_for(context, execution, execution_row) if execution_row and (recurs or is_triggered) else None
    )
    seen = signal_rows.find(writer, job, family, command.signal)
    if seen and not (seen.is_shared and _can_run(context, job, job_row, execution)):
        may_queue = (
            context.level >= levels.ROUNDS
            and (execution_row is not None or not execution)
            and _can_run(context, job, job_row, execution)
            and signal_rows.receiver_at(writer, seen.key) == _receiver(context, job, execution, execution_row)
        )
        if command.distinct and may_queue:
            _enqueue(context, seen, value)
            return Signalled(job, existed=False)
        if signal_rows.value_at(writer, seen.key) != value:
            run = {"execution_id": str(execution)} if is_triggered else {}
            raise SignalConflict(field="signal", signal=command.signal, **run)
        if may_queue:
            _keep_for_next_round(context, execution, seen, value)
        return Signalled(job, existed=True)
    if not _can_run(context, job, job_row, execution):
        subject = "execution" if command.execution else "job"
        raise JobStateForbids(f"The {subject} has ended, so it takes no more signals.")
    if signal_rows.is_full(writer, key := signal_rows.signal_key(job, family.id if family else 0, command.signal)):
        limit = limits.SIGNALS_MAX
        raise InvalidField(f"a job takes at most {limit} signals", field="signal", limit=str(limit))

    if family:
        parents.keep(context, family)
    receiver = _receiver(context, job, execution, execution_row)
    signal_rows.put(writer, key, value, context.token, receiver)
    of_job = signal_rows.signal_key(job, 0, command.signal)
    if is_triggered and not (signal_rows.exists(writer, of_job) or signal_rows.is_full(writer, of_job)):
        signal_rows.put(writer, of_job, value, context.token, receiver)
    waits = families.wait_key(family) if family and recurs else families.key_of(families.WAIT, job)
    for key in list(families.scan_keys(writer, waits)):
        families.recheck_later(writer, keys.unpack_id(key[-keys.ID_BYTES :]))
    return Signalled(job, existed=False)


def _enqueue(context: ApplyContext, seen: Seen, value: bytes) -> None:
    queue = signal_rows.queue_at(context.writer, seen.key) or Queue(context.token, seen.name)
    most, most_bytes = limits.QUEUED_SIGNALS_MAX, limits.QUEUED_SIGNALS_MAX_BYTES
    if queue.length >= most or queue.size_bytes + len(value) > most_bytes:
        problem = f"at most {most:,} values or {most_bytes:,} bytes can wait for one name"
        raise InvalidField(f"{problem}; send it again when the flow has caught up", field="signal", limit=str(most))
    signal_rows.enqueue(context.writer, seen.key, queue, value, context.token)


def _keep_for_next_round(context: ApplyContext, execution: int, seen: Seen, value: bytes) -> None:
    """A signal that is sent again after a wait has returned it is a new event for a flow that continues as new.

    Repeats in a row count as one.
    """
    writer, family = context.writer, families.of_execution(context.writer, execution)
    if not (family and signal_rows.exists(writer, key := signal_rows.received_key(family, seen.name))):
        return
    if queue := signal_rows.queue_at(writer, seen.key):
        if queue.last_digest != keys.digest_key((value,)):
            _enqueue(context, seen, value)
    elif not writer.get(context.tables.families, key):
        writer.put(context.tables.families, key, keys.pack_id(context.token))


def _receiver(context: ApplyContext, job: int, execution: int, execution_row: bytes | None) -> Receiver:
    """A signal to a dead letter is meant for the payload that its replay gets."""
    writer, is_triggered = context.writer, signal_rows.is_triggered(context.writer, execution)
    if execution_row is None or (
        context.level >= levels.CHOSEN_REPLAYS
        and execution_row[rows.EXECUTION_STATUS] == ExecutionState.DEAD_LETTER
        and not keeps_payload(writer, execution, execution_row)
    ):
        return Receiver(is_triggered, signal_rows.job_digest(writer, job))
    return Receiver(is_triggered, journals.payload_digest(writer, execution, execution_row))


def _refuse_if_removed(context: ApplyContext, kind: bytes, number: int) -> None:
    """The signals of a removed success are gone, so a repeat cannot be told from a signal that comes too late."""
    if tombstones.find(context.writer, kind, number):
        raise JobStateForbids("The job has succeeded, so it takes no more signals.")


def _current_run(context: ApplyContext, job: int, job_row: bytes) -> tuple[int, bytes | None]:
    """Returns the execution that gets a signal to a one-off; 0 for one that has yet to fire. Raises InvalidField."""
    writer = context.writer
    runs = [(keys.unpack_id(key), row) for key, row in unfinished.in_flight(context, keys.pack_id(job), job_row)[0]]
    if not runs:
        last = rows.number_at(job_row, rows.JOB_LAST_EXECUTION) if job_row[rows.JOB_STATE] == rows.JOB_FIRED else 0
        return last, context.executions.get(keys.pack_id(last)) if last else None
    if scheduled := next((run for run in runs if not signal_rows.is_triggered(writer, run[0])), None):
        return scheduled
    budget, digest = Budget(writer), journals.payload_digest(writer, *runs[0])
    if any(budget.is_spent or journals.payload_digest(writer, *run) != digest for run in runs[1:]):
        problem = "is required while several triggered runs are unfinished: signal one of these executions"
        raise InvalidField(problem, field="execution_id")
    return runs[0]


def refuse_repeat(run: Run, wait: Wait) -> None:
    """Raises InvalidField if the same wait has returned a signal before, so that a loop would never suspend.

    A wait with a timeout of zero only asks whether a signal has come, and may be repeated.
    """
    if not wait.repeat or wait.deadline_ms == wait.began_ms:
        return
    if (before := run.find(wait._replace(repeat=wait.repeat - 1).identity)) and (name := before.entry.signal):
        raise InvalidField(f'this wait has already returned the signal "{name}". {_SET_ONCE}', field="signal")


def on_received(context: ApplyContext, run: Run, family: Family, wait: Wait, name: str) -> None:
    """Notes that a wait returns this signal, and warns if its sender may not have meant it for that wait."""
    writer = context.writer
    if (seen := signal_rows.find(writer, family.job, family, name)) is None:
        return
    received, receiver = signal_rows.received_key(family, name), signal_rows.receiver_at(writer, seen.key)
    got = f'A wait has returned the signal "{name}"'
    if seen.is_shared:
        warn(context, run.journal, f"{got}, which was sent to another run. A strict handler waits for its own.")
    elif receiver and receiver.payload_digest != run.journal.payload_digest:
        warn(context, run.journal, f"{got}, which was sent for another payload. A new job waits for its own.")
    # After a wait for several signals, a handler may well wait once for one of them.
    elif (wait.repeat or wait.other_signals) and signal_rows.exists(writer, received):
        warn(context, run.journal, f"{got} a second time. {_SET_ONCE}")
    writer.put(context.tables.families, received, b"")


def _stored_value(command: command_pb2.SignalJob) -> bytes:
    check_name(command.signal)
    if len(command.value) > (limit := limits.SIGNAL_MAX_BYTES):
        raise InvalidField(f"is larger than {limit:,} bytes", field="value", limit=str(limit))
    if command.encoding > _ENCODING_MAX:
        raise InvalidField("is not a valid encoding", field="encoding")
    return bytes((command.encoding,)) + command.value


def _can_run(context: ApplyContext, job: int, job_row: bytes, execution: int) -> bool:
    """Whether the execution, or else the one-off job, is unfinished or can be replayed."""
    if job_row[rows.JOB_STATE] == rows.JOB_CANCELLED and not (
        execution and keeps_dead_letters(context.writer, context.level, keys.pack_id(job))
    ):
        return False
    if not execution and job_row[rows.JOB_STATE] != rows.JOB_FIRED:
        return True
    execution = execution or rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
    row = rows.ExecutionRow.unpack(context.executions.get_all([keys.pack_id(execution)])[0])
    if row.status == ExecutionState.DEAD_LETTER:
        return not row.replayed_as and not trees.refuses_replay(context.writer, context.executions, row.job, execution)
    return row.status not in TERMINAL
