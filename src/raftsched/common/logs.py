"""Configures a process's logging: one event per line on standard error, as text or as JSON, with secrets masked."""

import logging
import sys
from typing import Literal, TextIO

import structlog
from structlog.tracebacks import ExceptionDictTransformer
from structlog.typing import EventDict, ExcInfo, Processor, WrappedLogger

from raftsched.common import masking, system
from raftsched.common.escapes import escape_log_text, escaped_traceback

LogFormat = Literal["text", "json"]
LOG_FORMATS = ("text", "json")
LOG_LEVELS = ("debug", "info", "warning", "error")


class _MaskingFormatter(structlog.stdlib.ProcessorFormatter):
    def format(self, record: logging.LogRecord) -> str:
        return masking.mask(super().format(record))


def configure_logging(log_format: LogFormat, level: str, **common: object) -> None:
    """Sends everything that is logged through `logging` to standard error.

    `level` is a level name such as "INFO"; an unknown one raises ValueError. The fields in `common`, such as node=2,
    are added to every event, so that the logs of several nodes can be merged. A record's `extra` fields become keys of
    its event.
    """
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(event_formatter(log_format, **common))
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level)


def event_formatter(log_format: LogFormat, **common: object) -> logging.Formatter:
    """Returns a formatter that renders a record as one event, with its `extra` fields and those in `common`."""

    def add_common(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
        # Another handler's formatter may leave these on the record. They are dropped, or they would be logged as
        # `extra` fields.
        for name in ("message", "asctime"):
            event.pop(name, None)
        return {**event, **common}

    shared: list[Processor] = [
        structlog.stdlib.add_log_level,
        structlog.stdlib.add_logger_name,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.stdlib.PositionalArgumentsFormatter(),
        structlog.stdlib.ExtraAdder(),
        add_common,
    ]
    # Tracebacks omit local variables, which may contain job payloads that operators must not see.
    if log_format == "json":
        traceback = structlog.processors.ExceptionRenderer(ExceptionDictTransformer(show_locals=False))
        render: list[Processor] = [traceback, structlog.processors.JSONRenderer(default=str)]
    else:
        # On Windows, structlog refuses to use colours without the package colorama.
        colors = sys.stderr.isatty() and not system.IS_WINDOWS
        # The padding is passed by position, because the parameter's name differs between releases of structlog.
        render = [_escape_event, structlog.dev.ConsoleRenderer(0, colors=colors, exception_formatter=_write_traceback)]
    return _MaskingFormatter(
        foreign_pre_chain=shared, processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, *render]
    )


def _escape_event(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    return {**event, "event": escape_log_text(str(event["event"]))}


def _write_traceback(output: TextIO, exc_info: ExcInfo) -> None:
    output.write(f"\n{escaped_traceback(*exc_info)}")
