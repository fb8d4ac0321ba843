"""Forwards log records from a handler process to the worker, whose log handlers write them."""

import json
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from raftsched.client.context import Context
from raftsched.client.worker.logs import add_execution_fields, all_loggers, console_handler, current_execution

# Identifies the attempt that produced a record or output: (execution id, fencing token).
Author = tuple[int, int]


def author_of(context: Context | None) -> Author | None:
    return (context.execution_id, context.token) if context is not None else None


@dataclass(frozen=True, slots=True)
class LoggerSetting:
    """The configuration of one logger in the worker process."""

    name: str
    level: int
    propagates: bool


def logger_settings() -> list[LoggerSetting]:
    """Returns the settings of every configured logger, for a handler process to apply."""
    return [
        LoggerSetting(found.name, found.level, found.propagate and found is not logging.root)
        for found in all_loggers()
        if found.level or found.handlers or not found.propagate or found is logging.root
    ]


@dataclass(frozen=True, slots=True)
class Logged:
    """A log record's attributes as plain values: the worker may be unable to unpickle the handler's own objects."""

    attributes: dict[str, Any]
    # The attempt that logged the record. It may be an earlier attempt, whose thread is still running.
    author: Author | None

    def write(self) -> None:
        """Passes the record to this process's log handlers."""
        record = logging.makeLogRecord(self.attributes)
        if record.levelno > logging.root.manager.disable:
            logging.getLogger(record.name).handle(record)


class Forwarder(logging.Handler):
    """Sends records to the worker. A record goes to standard error when `send` returns False."""

    def __init__(self, send: Callable[[Logged], bool]) -> None:
        super().__init__()
        self._send = send
        self._console = console_handler()
        self.addFilter(add_execution_fields)

    def apply_settings(self, settings: Sequence[LoggerSetting]) -> None:
        """Applies the worker's logger settings, and removes the log handlers that the application has created here.

        The worker has the same log handlers, so records would otherwise be written twice.
        """
        for setting in settings:
            found = logging.getLogger(setting.name)
            found.setLevel(setting.level)
            found.propagate = setting.propagates
            found.handlers = [] if setting.propagates else [self]

    def emit(self, record: logging.LogRecord) -> None:
        try:
            # The traceback cannot be pickled, so it is formatted into the message.
            text = {"msg": self.format(record), "args": None, "exc_info": None, "exc_text": None, "stack_info": None}
            attributes = {name: _plain(value) for name, value in (vars(record) | text).items() if name != "message"}
            if isinstance(record.msg, dict):
                # Structured loggers pass a dict for the formatter to render, so the dict is kept.
                event = {name: value for name, value in record.msg.items() if name != "exc_info"}
                attributes["msg"] = _plain(event | ({"exception": record.exc_text} if record.exc_text else {}))
            if not self._send(Logged(attributes, author_of(current_execution.get()))):
                self._console.handle(record)
        except Exception:  # noqa: BLE001 - logging reports its own errors and never raises them
            self.handleError(record)


def _plain(value: object) -> object:
    if value is None or type(value) in (str, int, float, bool, bytes):
        return value
    try:
        return json.loads(json.dumps(value, default=str))
    except (TypeError, ValueError):
        return str(value)
