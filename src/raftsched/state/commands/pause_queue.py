"""Applies PauseQueue and ResumeQueue. Nothing is leased from a paused queue."""

from dataclasses import replace

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, QueueNotFound
from raftsched.model.limits import PAUSE_NOTE_MAX_LENGTH, PAUSED_QUEUES_MAX
from raftsched.model.phrases import caller_name
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.store.queues.queue_rows import QueuePauseRow


def apply_pause_queue(context: ApplyContext, command: command_pb2.PauseQueue) -> Done:
    """Pauses a queue. Raises InvalidField or QueueNotFound.

    If the queue is already paused, a new note replaces the old note and its author, but the time of the pause stays.
    """
    if len(command.note) > PAUSE_NOTE_MAX_LENGTH:
        raise InvalidField(f"is longer than {PAUSE_NOTE_MAX_LENGTH} characters", field="note")
    _check_exists(context, command.queue)
    row = QueuePauseRow(context.now_ms, caller_name(context.caller)[:PAUSE_NOTE_MAX_LENGTH], command.note)
    before = context.queues.pauses.get(command.queue)
    if before is None:
        if len(context.queues.pauses) >= PAUSED_QUEUES_MAX:
            raise InvalidField(f"{PAUSED_QUEUES_MAX:,} queues are paused already; resume one first", field="name")
        context.queues.pause(command.queue, row)
    elif command.note:
        context.queues.pause(command.queue, replace(row, paused_ms=before.paused_ms))
    return Done()


def apply_resume_queue(context: ApplyContext, command: command_pb2.ResumeQueue) -> Done:
    """Resumes a queue. Raises QueueNotFound."""
    _check_exists(context, command.queue)
    context.queues.resume(command.queue)
    return Done()


def _check_exists(context: ApplyContext, name: str) -> None:
    if not context.queues.exists(context.writer, name):
        raise QueueNotFound(field="name", queue=name)
