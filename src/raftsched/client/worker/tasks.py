"""Coroutines that do not end when they are cancelled: asyncio.run would wait for them for ever."""

import asyncio
import logging
import threading
from typing import Any

logger = logging.getLogger(__name__)


async def leave_tasks_behind(patience_s: float) -> None:
    """Cancels all other tasks of the event loop, which may then be closed without those that go on after so long."""
    others = asyncio.all_tasks() - {asyncio.current_task()}
    if not others:
        return
    for task in others:
        task.cancel()
    _, late = await asyncio.wait(others, timeout=patience_s)
    if late:
        logger.warning(
            "the worker ends without %d coroutines that ignore being cancelled: %s",
            len(late),
            ", ".join(map(_place, late)),
        )
        for task in late:
            asyncio.tasks._unregister_task(task)
        # Never finalized: what ignores its cancel may ignore that too, and keep the interpreter from ending.
        threading.Thread(target=_keep, args=(late,), name="raftsched-left-behind", daemon=True).start()


def _place(task: "asyncio.Task[object]") -> str:
    """What the task waits in: the names of its coroutines, the outermost first."""
    names: list[str] = []
    awaited: Any = task.get_coro()
    while (code := getattr(awaited, "cr_code", None)) is not None:
        names.append(code.co_qualname)
        awaited = awaited.cr_await
    return " > ".join(names) or repr(task)


def _keep(_tasks: set["asyncio.Task[object]"]) -> None:
    threading.Event().wait()
