"""Represents exceptions and stack frames as plain, picklable values.

They describe failures for which the worker has no exception object: those in a handler process, and run timeouts.
"""

import asyncio
import traceback
from collections.abc import Iterable, Iterator
from types import FrameType
from typing import NamedTuple

from raftsched.client.messages.failure_reports import (
    FinalFailure,
    Report,
    ReportedFailure,
    causes_of,
    class_names,
    is_own_file,
    truncate,
)

# At most this many innermost frames are kept per exception.
_MAX_FRAMES = 100


class Frame(NamedTuple):
    module: str
    file: str
    line: int
    function: str


class Raised(NamedTuple):
    """One exception. `kind` is its class name with the module, and `frames` starts with the outermost frame."""

    kind: str
    message: str
    frames: tuple[Frame, ...]


class TracedFailure(ReportedFailure):
    """A failure whose original exception is unavailable. `chain` describes the exception, followed by its causes."""

    def __init__(self, report: Report, chain: tuple[Raised, ...]) -> None:
        super().__init__(report)
        self.chain = chain


def chain_of(error: BaseException) -> tuple[Raised, ...]:
    """Describes the exception, followed by its causes."""
    error = error.error if isinstance(error, FinalFailure) else error
    return tuple(
        Raised(class_names(one)[0], _message(one), user_frames(traceback.walk_tb(one.__traceback__)))
        for one in (error, *causes_of(error))
    )


def user_frames(stack_frames: Iterable[tuple[FrameType, int]]) -> tuple[Frame, ...]:
    """Converts (frame, line number) pairs to Frames, omitting the SDK's own frames."""
    return tuple(
        Frame(str(frame.f_globals.get("__name__", "")), frame.f_code.co_filename, line or 0, frame.f_code.co_name)
        for frame, line in stack_frames
        if not is_own_file(frame.f_code.co_filename)
    )[-_MAX_FRAMES:]


def awaiting_frames(task: asyncio.Task[None]) -> Iterator[tuple[FrameType, int]]:
    """Yields (frame, line number) for each coroutine in a task's await chain.

    `Task.get_stack` would return only the frame of the outermost coroutine.
    """
    awaited: object = task.get_coro()
    while (frame := getattr(awaited, "cr_frame", None)) is not None:
        yield frame, frame.f_lineno
        awaited = getattr(awaited, "cr_await", None)


def _message(error: BaseException) -> str:
    try:
        return truncate(str(error))
    except Exception:  # noqa: BLE001 - the error's own __str__ may raise anything
        return "<the error has no readable text>"
