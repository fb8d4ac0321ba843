"""Applies KeepNotes, which stores notes: the log output and the progress that workers report for their attempts."""

import math

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.results import Acknowledged
from raftsched.state.rules.alerts import standard_error
from raftsched.state.rules.executions import notes, outputs
from raftsched.store import keys
from raftsched.v1 import worker_pb2

# More would make a log entry of several MiB.
MAX_NOTES = 200


def apply_keep_notes(context: ApplyContext, command: command_pb2.KeepNotes) -> Acknowledged:
    """Stores the notes. Raises InvalidField.

    Silently drops progress from an attempt that has ended, and output from an attempt that is no longer on record.
    """
    if len(command.notes) > MAX_NOTES:
        raise InvalidField(f"holds {len(command.notes)} notes; at most {MAX_NOTES} fit in a command", field="notes")
    for position, note in enumerate(command.notes):
        check_note(note, f"notes[{position}]")
    asked = [keys.pack_id(note.execution_id) for note in command.notes]
    found = dict(context.executions.get_many(asked))
    for execution_key, note in zip(asked, command.notes, strict=True):
        if (execution_row := found.get(execution_key)) is None or not note.token:
            continue
        outputs.keep(context, execution_key, execution_row, note)
        if note.warning:
            standard_error.note_warning(context, execution_row, note)
        if note.HasField("progress"):
            notes.keep_progress(context, execution_key, execution_row, note.token, note.progress)
    return Acknowledged(())


def check_note(note: worker_pb2.Note, field: str) -> None:
    """Raises InvalidField if the note's output or progress is too large, or `progress.total` is negative or
    not finite.
    """
    is_final = note.output_kind == worker_pb2.OUTPUT_KIND_FINAL
    most_output = limits.LONG_OUTPUT_MAX_BYTES if is_final else limits.OUTPUT_MAX_BYTES
    for name, size, most in (
        ("omitted_bytes", note.omitted_bytes, limits.OUTPUT_OFFSET_LIMIT),
        ("output", len(note.output_head.encode()) + len(note.output.encode()), most_output),
        ("progress.value", len(note.progress.value), limits.PROGRESS_MAX_BYTES),
        ("progress.message", len(note.progress.message), limits.PROGRESS_MESSAGE_MAX_LENGTH),
    ):
        if size > most:
            raise InvalidField(f"has a length of {size:,}; the limit is {most:,}", field=f"{field}.{name}")
    if not 0 <= note.progress.total < math.inf:
        raise InvalidField("must be a finite number that is not negative", field=f"{field}.progress.total")
