"""Copies what a handler logs and prints into the notes of its attempt.

A context variable names the attempt, so concurrent handlers never get each other's lines. The hooks stay in place once
they are installed, and do nothing outside a handler.
"""

import contextlib
import logging
import sys
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from functools import cache, partial

from raftsched.client.worker.logs import current_execution

# asyncio reports a forgotten task in whichever handler happens to collect it.
_NOT_KEPT = ("raftsched", "asyncio")
_FORMATTER = logging.Formatter("%(levelname)s %(name)s: %(message)s")

# False while a text is passed on: a log handler that writes to standard error must not add its line a second time.
_is_kept: ContextVar[bool] = ContextVar("raftsched_keeps_output", default=False)


@contextlib.contextmanager
def keeping_output(is_kept: bool) -> Iterator[None]:
    """Switches the copying on or off, in this block and in the contexts that are copied from it."""
    token = _is_kept.set(is_kept)
    try:
        yield
    finally:
        _is_kept.reset(token)


def keep_output(text: str) -> None:
    """Adds text to the output of the handler that is running here, if there is one."""
    if _is_kept.get() and (context := current_execution.get()) is not None:
        context.open_notes().write(text)


def copy_prints() -> None:
    """Hooks into standard output and error. The streams stay the same objects, which others may hold already."""
    for stream in (sys.stdout, sys.stderr):
        # A stream may be missing, or take no attributes.
        with contextlib.suppress(AttributeError):
            if getattr(stream.write, "func", None) is not _write:
                stream.write = partial(_write, stream.write)  # type: ignore[method-assign]


def _write(write: Callable[[str], int], text: str) -> int:
    token = _is_kept.set(False)
    try:
        count = write(text)
    finally:
        _is_kept.reset(token)
    if isinstance(text, str):
        keep_output(text)
    return count


@cache
def copy_logs() -> None:
    """Hooks into all loggers. A log handler would miss those that do not propagate, and disable `basicConfig`."""
    call_handlers = logging.Logger.callHandlers

    def call_and_keep(logger: logging.Logger, record: logging.LogRecord) -> None:
        if not _is_kept.get() or current_execution.get() is None:
            call_handlers(logger, record)
            return
        with keeping_output(False):
            call_handlers(logger, record)
            # After the log handlers, whose filters may have masked secrets in the record.
            line = _line(record)
        keep_output(line)

    logging.Logger.callHandlers = call_and_keep  # type: ignore[assignment,method-assign]


def _line(record: logging.LogRecord) -> str:
    if str(record.name).partition(".")[0] in _NOT_KEPT:
        return ""
    try:
        return _FORMATTER.format(record) + "\n"
    except Exception as error:  # noqa: BLE001 - a log call never raises, whatever its arguments
        return f"{record.levelname} {record.name}: a record cannot be formatted ({type(error).__name__})\n"
