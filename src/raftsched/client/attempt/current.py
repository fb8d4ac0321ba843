"""Holds the context of the running handler, for the modules that `context.py` imports. That module adds its type."""

from contextvars import ContextVar
from typing import Any

running: ContextVar[Any] = ContextVar("raftsched_execution", default=None)


def execution_id() -> int:
    """Returns the id of the execution whose handler is running, or 0 outside of one."""
    context = running.get()
    return 0 if context is None else int(context.execution_id)
