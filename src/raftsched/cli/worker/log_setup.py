"""Configures logging for `raftsched worker`, while respecting any configuration that the application has made."""

import logging
import sys

from raftsched.client.worker.logs import all_loggers
from raftsched.node.logs import event_formatter


def add_worker_logging(log_format: str | None, level: str | None, worker: str) -> None:
    """Makes sure that log records reach the console, without adding a second console handler.

    `log_format` and `level` are None unless the user gave the options.
    """
    root = logging.root
    consoles = [handler for handler in root.handlers if getattr(handler, "stream", None) in (sys.stderr, sys.stdout)]
    if not consoles:
        consoles = [logging.StreamHandler(sys.stderr)]
        root.addHandler(consoles[0])
    for handler in consoles:
        if log_format is not None or not _has_own_format(handler):
            handler.setFormatter(event_formatter("json" if log_format == "json" else "text", worker=worker))
    if level is not None:
        root.setLevel(level.upper())
    # By default, `logging.config.dictConfig` disables all existing loggers. raftsched's loggers exist before the
    # application is imported, so they are enabled again here.
    for logger in all_loggers():
        if logger.name.partition(".")[0] == "raftsched":
            logger.disabled = False


def _has_own_format(handler: logging.Handler) -> bool:
    """Whether the application chose the handler's format.

    The default format of `logging.basicConfig()` does not count, since even a call of `logging.info` installs it.
    """
    formatter = handler.formatter
    return formatter is not None and (type(formatter), formatter._fmt) != (logging.Formatter, logging.BASIC_FORMAT)
