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


def _started_with_one_time(started: worker_pb2.Started) -> tuple[Command, int]:
    command, ops = started_command(started)
    command.started.started_ms = started.started_ms
    for block in command.started.blocks:
        block.started_ms = 0
    return command, ops


REPORTS = {
    level: Reports(
        fail_commands if level >= levels.FAILURE_BLOCKS else lambda fail: in_parts(*fail_command(fail)),
        note_commands if level >= levels.NOTES else lambda _notes, _field: [],
        started_command if level >= levels.START_TIME_PER_LEASE else _started_with_one_time,
        level >= levels.LARGE_VALUES,
        level >= levels.SESSION_QUEUE_CHANGES,
    )
    for level in levels.RELEASE_OF_LEVEL
}
