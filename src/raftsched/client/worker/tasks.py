"""Protects `App.run` from asyncio tasks of handlers that call `sys.exit` or ignore cancellation."""

import asyncio
import logging
import threading
import traceback
from collections.abc import Coroutine
from typing import Any

from raftsched.client.worker.logs import current_execution

logger = logging.getLogger(__name__)


def run_despite_exits(main: Coroutine[Any, Any, None]) -> None:
    """Runs `main` like `asyncio.run`, but SystemExit or KeyboardInterrupt in a handler's task fails only that task.

    asyncio stores these two exceptions in the task, and also raises them out of the event loop. A handler creates such
    tasks implicitly with `gather` or `wait_for`.
    """
    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        task = loop.create_task(main)
        while not task.done():
            try:
                loop.run_until_complete(task)
            except (SystemExit, KeyboardInterrupt) as error:
                if not _comes_from_handler(error):
                    raise
        task.result()


def _comes_from_handler(error: BaseException) -> bool:
    """Whether the event loop callback that raised the error ran in a handler's `contextvars` context."""
    for frame, _line in traceback.walk_tb(error.__traceback__):
        if frame.f_code is asyncio.Handle._run.__code__:
            return frame.f_locals["self"]._context.get(current_execution) is not None
    return False


async def cancel_remaining_tasks(timeout_s: float) -> None:
    """Cancels all other asyncio tasks. Those that outlast `timeout_s` are abandoned, so that the loop can close."""
    others = asyncio.all_tasks() - {asyncio.current_task()}
    if not others:
        return
    for task in others:
        task.cancel()
    _, late = await asyncio.wait(others, timeout=timeout_s)
    if late:
        logger.warning(
            "the worker ends without %d coroutines that ignore being cancelled: %s",
            len(late),
            ", ".join(map(_describe_await_chain, late)),
        )
        for task in late:
            asyncio.tasks._unregister_task(task)
        # A daemon thread keeps these tasks referenced forever. Finalizing a coroutine that ignores cancellation could
        # hang the interpreter's exit.
        threading.Thread(target=_hold_forever, args=(late,), name="raftsched-left-behind", daemon=True).start()


def _describe_await_chain(task: "asyncio.Task[object]") -> str:
    """Returns the names of the coroutines in the task's await chain, outermost first."""
    names: list[str] = []
    awaited: Any = task.get_coro()
    while (code := getattr(awaited, "cr_code", None)) is not None:
        names.append(code.co_qualname)
        awaited = awaited.cr_await
    return " > ".join(names) or repr(task)


def _hold_forever(_tasks: set["asyncio.Task[object]"]) -> None:
    threading.Event().wait()
