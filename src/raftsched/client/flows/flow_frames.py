"""Finds the application's frames that a step's error may pass through, also in the run's other tasks and threads."""

import asyncio
import sys
import traceback
from collections.abc import Iterable, Iterator
from itertools import chain, takewhile
from types import FrameType

from raftsched.client.flows.awaiters import chain_of, coroutines_of
from raftsched.client.flows.branches import CALLERS, LOOPS, current_task


def flow_frames(context: object) -> list[FrameType]:
    """Returns them from the inside out. `context` is the handler's; without a handler, there are none."""
    if context is None:
        return []
    stacks = [[*takewhile(lambda one: one.f_globals.get("__name__") not in LOOPS, _thread_stack(sys._getframe()))]]
    if (task := current_task()) is not None:
        # The first is the caller's own task.
        stacks += map(_task_stack, [*chain_of(task)][1:])
    if not any(map(_is_workers, chain(*stacks))):
        # Nothing leads from a thread to the handler that waits for it, nor from a task to an `asyncio.wait`.
        stacks += (stack for stack in _all_stacks() if _has_variable(stack, context))
    frames = (frame for stack in stacks for frame in takewhile(lambda one: not _is_workers(one), stack))
    return [frame for frame in dict.fromkeys(frames) if is_applications(frame.f_globals)]


def is_applications(module: dict[str, object]) -> bool:
    """Whether these are the globals of a module outside of the SDK."""
    return not str(module.get("__name__")).startswith("raftsched.")


def _all_stacks() -> Iterator[list[FrameType]]:
    yield from map(_thread_stack, sys._current_frames().values())
    if current_task() is not None:
        yield from map(_task_stack, asyncio.all_tasks())


def _thread_stack(innermost: FrameType) -> list[FrameType]:
    return [frame for frame, _line in traceback.walk_stack(innermost)]


def _task_stack(task: asyncio.Future[object]) -> list[FrameType]:
    return [frame for one in coroutines_of(task) if (frame := one.cr_frame) is not None][::-1]


def _has_variable(stack: Iterable[FrameType], value: object) -> bool:
    return any(one is value for frame in stack for one in list(frame.f_locals.values()))


def _is_workers(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(CALLERS)
