"""Captures what a handler logs and prints, so that it can be stored as the output of its attempt.

A context variable identifies the attempt, so concurrent handlers never get each other's lines. `copy_prints` and
`copy_logs` patch the standard streams and `logging`. The patches are never removed, and capture nothing outside a
handler.
"""

import contextlib
import logging
import sys
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from functools import cache, partial

from raftsched.client.worker.logs import current_execution

# Records of these loggers are not captured. asyncio logs an abandoned task during garbage collection, which may happen
# in an unrelated handler.
_NOT_KEPT = ("raftsched", "asyncio")
_FORMATTER = logging.Formatter("%(levelname)s %(name)s: %(message)s")

# Whether output is captured in the current context. It is False while a write or a record is being passed to its real
# destination, so that a log handler that writes to standard error does not capture its line twice.
_is_kept: ContextVar[bool] = ContextVar("raftsched_keeps_output", default=False)


@contextlib.contextmanager
def keeping_output(is_kept: bool) -> Iterator[None]:
    """Turns capturing on or off within the `with` block, and in `contextvars` contexts that are copied there."""
    token = _is_kept.set(is_kept)
    try:
        yield
    finally:
        _is_kept.reset(token)


def keep_output(text: str) -> None:
    """Appends text to the output of the current attempt, if there is one and capturing is on."""
    if _is_kept.get() and (context := current_execution.get()) is not None:
        context.open_notes().write(text)


def copy_prints() -> None:
    """Patches `write` of standard output and error. The stream objects stay, since other code may refer to them."""
    for stream in (sys.stdout, sys.stderr):
        # A stream may be None, or may not allow setting attributes.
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
    """Patches all loggers to capture records.

    A log handler on the root logger would miss non-propagating loggers, and would make `logging.basicConfig` do
    nothing.
    """
    call_handlers = logging.Logger.callHandlers

    def call_and_keep(logger: logging.Logger, record: logging.LogRecord) -> None:
        if not _is_kept.get() or current_execution.get() is None:
            call_handlers(logger, record)
            return
        with keeping_output(False):
            call_handlers(logger, record)
            # Format after the log handlers have run, because their filters may mask secrets in the record.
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
