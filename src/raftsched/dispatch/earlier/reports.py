"""Chooses, for each level, the functions that turn a worker's reports into commands."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from raftsched.dispatch.worker_messages import fail_command, fail_commands, in_parts, note_commands, started_command
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model import levels
from raftsched.v1 import worker_pb2


class Reports(NamedTuple):
    fail_commands: Callable[[worker_pb2.Fail], list[tuple[Command, int]]]
    note_commands: Callable[[Sequence[worker_pb2.Note], str], list[tuple[Command, int]]]
    started_command: Callable[[worker_pb2.Started], tuple[Command, int]]
    allows_large_results: bool
    allows_queue_changes: bool
    keeps_long_output: bool
    allows_start_claims: bool
    allows_large_steps: bool


def _started_with_one_time(started: worker_pb2.Started) -> tuple[Command, int]:
    command, ops = started_command(started)
    command.started.started_ms = started.started_ms
    for block in command.started.blocks:
        block.started_ms = 0
    return command, ops


def _plain_note_commands(notes: Sequence[worker_pb2.Note], field: str) -> list[tuple[Command, int]]:
    """A worker may have its lease from a node that has applied the rise to level 6, while this one has not."""
    for note in notes:
        if note.output_kind == worker_pb2.OUTPUT_KIND_CHECKPOINT:
            note.output = ""
        elif note.output_head and not note.omitted_bytes:
            note.output = note.output_head + note.output
        note.ClearField("output_kind")
    return note_commands(notes, field)


def _note_commands_at(level: int) -> Callable[[Sequence[worker_pb2.Note], str], list[tuple[Command, int]]]:
    if level < levels.NOTES:
        return lambda _notes, _field: []
    return note_commands if level >= levels.LIVE_OUTPUT else _plain_note_commands


REPORTS = {
    level: Reports(
        fail_commands if level >= levels.FAILURE_BLOCKS else lambda fail: in_parts(*fail_command(fail)),
        _note_commands_at(level),
        started_command if level >= levels.START_TIME_PER_LEASE else _started_with_one_time,
        level >= levels.LARGE_VALUES,
        level >= levels.SESSION_QUEUE_CHANGES,
        level >= levels.LIVE_OUTPUT,
        level >= levels.START_CLAIMS,
        allows_large_steps=level >= levels.LARGE_STEPS,
    )
    for level in levels.RELEASE_OF_LEVEL
}
