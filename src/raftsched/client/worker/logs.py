"""A worker's logging: tags records with their execution, logs handler failures, and makes `print` line-buffered."""

import asyncio
import contextlib
import io
import logging
import os
import sys
import traceback
from collections.abc import Callable, Iterator
from functools import partial

from raftsched.client.context import Context, log_fields
from raftsched.client.context import current_execution as current_execution
from raftsched.client.messages.failure_reports import PAUSED_CLASS, PlainFailure, Report, user_traceback
from raftsched.common import masking
from raftsched.common.escapes import escape_log_text, escaped_traceback

# Failures are logged under the name of the module that runs handlers, because users' logging filters refer to that
# name.
logger = logging.getLogger("raftsched.client.worker.runners")
dead_letter_logger = logger.getChild("dead_letters")


# The period over which `LogRateLimiter` counts events.
PERIOD_S = 10.0
# The maximum number of events of one kind that are logged per period. The caller chooses the kinds, such as a handler's
# name together with an error class.
MAX_PER_KIND = 20
# The first event of each kind is always logged. This limits the repeats per period over all kinds, because logging a
# traceback costs as much as running fifty executions.
MAX_REPEATS = 60
# Kinds beyond this number in one period are counted together under OTHERS.
MAX_KINDS = 100
OTHERS = "other kinds"


def add_execution_fields(record: logging.LogRecord) -> bool:
    """A logging filter that adds `execution`, `job`, `handler` and `token` to records logged by a running handler.

    A record factory cannot do this: `logging` would then refuse the application's own `extra={"job": ...}`.
    """
    context = current_execution.get()
    if context is not None:
        for name, value in log_fields(*context.location).items():
            vars(record).setdefault(name, value)
    return True


def escape_errors(record: logging.LogRecord) -> bool:
    """A logging filter for raftsched's own records, which quote errors, and so any text that a job has handled.

    It changes only a record that needs it, because error trackers group records by their format strings.
    """
    if record.name.partition(".")[0] != "raftsched":
        return True
    if (escaped := escape_log_text(message := record.getMessage())) != message:
        record.msg, record.args = escaped, None
    if record.exc_info and record.exc_info[0] and record.exc_info[1] is not None:
        escaped = escaped_traceback(record.exc_info[0], record.exc_info[1], record.exc_info[2])
        if escaped != logging.Formatter().formatException(record.exc_info):
            record.exc_text = escaped
    return True


def all_loggers() -> list[logging.Logger]:
    """Returns the root logger and every named logger that exists."""
    named = list(logging.root.manager.loggerDict.values())
    return [logging.root, *(found for found in named if isinstance(found, logging.Logger))]


def install_execution_log_filter() -> None:
    """Adds the filters `add_execution_fields` and `escape_errors` to every existing log handler."""
    for found in all_loggers():
        for handler in found.handlers:
            handler.addFilter(add_execution_fields)
            handler.addFilter(escape_errors)


class LogRateLimiter:
    """Rate-limits similar log events: the first few in each period are logged, and one line summarizes the rest.

    The worker uses it for handler failures, which can arrive by the thousands per second. It belongs to one event loop.

    A period starts with its first event. When the period ends, `summarize` is called for each kind with suppressed
    events. It receives the kind, the number of suppressed events, and the first line of the last one.
    """

    def __init__(self, summarize: Callable[[str, int, str], None]) -> None:
        self._summarize = summarize
        # The number of events in this period, by kind.
        self._counts: dict[str, int] = {}
        # The number of events logged in this period that were not the first of their kind.
        self._repeats = 0
        # By kind: the number of suppressed events, and the text of the last one.
        self._suppressed: dict[str, tuple[int, str]] = {}
        # Ends the period. Invariant: it is None exactly while `_counts` is empty.
        self._timer: asyncio.TimerHandle | None = None

    def admits(self, kind: str, text: str) -> bool:
        """Counts an event, and returns whether to log it."""
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(PERIOD_S, self.end_period)
        if kind not in self._counts and len(self._counts) >= MAX_KINDS:
            kind = OTHERS
        count = self._counts[kind] = self._counts.get(kind, 0) + 1
        if count == 1 or (count <= MAX_PER_KIND and self._repeats < MAX_REPEATS):
            self._repeats += count > 1
            return True
        self._suppressed[kind] = self._suppressed.get(kind, (0, ""))[0] + 1, text
        return False

    def end_period(self) -> None:
        """Summarizes the suppressed events and resets the counts. Call it at shutdown too."""
        if self._timer is not None:
            self._timer.cancel()
        suppressed = self._suppressed
        self._counts, self._repeats, self._suppressed, self._timer = {}, 0, {}, None
        for kind, (count, text) in suppressed.items():
            self._summarize(kind, count, text.partition("\n")[0][:200])


class FailureLog:
    """Logs failures and snoozes. Only the event loop uses it.

    Repeats with the same handler and error class are rate-limited, unless DEBUG logging is on. Last attempts, other
    failures and snoozes each have their own limiter.
    """

    def __init__(self) -> None:
        self._last_attempts = LogRateLimiter(partial(_summarize, dead_letter_logger.error, "last attempts"))
        self._failures = LogRateLimiter(partial(_summarize, logger.warning, "failures"))
        self._snoozes = LogRateLimiter(partial(_summarize, logger.info, "snoozes"))

    def add(self, context: Context, error: BaseException, report: Report, *, is_last: bool) -> None:
        """Logs a failed last attempt as ERROR, any other failure as WARNING, and a snooze as INFO."""
        is_quiet = report.snooze or is_lease_over(report)
        repeats = self._last_attempts if is_last else self._snoozes if is_quiet else self._failures
        kind = f"{context.handler} with {report.classes[0]}" if report.classes else context.handler
        if logger.isEnabledFor(logging.DEBUG) or repeats.admits(kind, report.error):
            _log_failure(dead_letter_logger.error if is_last else logger.warning, context, error, report)

    def close(self) -> None:
        for repeats in (self._last_attempts, self._failures, self._snoozes):
            repeats.end_period()


def is_lease_over(report: Report) -> bool:
    """Whether the cluster has refused a call because the run is over, which is no failure of the handler."""
    return report.classes[:1] == ("raftsched.client.errors.LeaseOver",)


def _summarize(log: Callable[..., None], events: str, kind: str, count: int, last: str) -> None:
    log("%d more %s of %s; the last: %s", count, events, kind, last, extra={"count": count})


def _log_failure(log: Callable[..., None], context: Context, error: BaseException, report: Report) -> None:
    fields = log_fields(*context.location)
    if PAUSED_CLASS in report.classes:
        logger.info("handler is suspended until the next try of the step %r", report.error, extra=fields)
    elif report.snooze:
        logger.info("handler snoozed its execution: %s", report.error, extra=fields)
    elif is_lease_over(report):
        logger.info("handler has ended, because its execution was cancelled or its lease was lost", extra=fields)
    elif isinstance(error, PlainFailure) or not _is_printable(error):
        log("handler failed: %s", report.error, extra=fields)
    else:
        exc_info = (type(error), error, user_traceback(error))
        log("handler failed: %s: %s", type(error).__name__, error, exc_info=exc_info, extra=fields)


def _is_printable(error: BaseException) -> bool:
    """Whether the error's text has no secret, and can be encoded as UTF-8.

    The application's own log handlers mask nothing. A log file drops a record that cannot be encoded, for example one
    that quotes a Latin-1 file name.
    """
    try:
        text = "".join((str(error), *traceback.format_exception(error, limit=0)))
        text.encode()
    except Exception:  # noqa: BLE001 - the error's own __str__ may raise anything
        return False
    return masking.mask(text) == text


class _FieldsFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        return masking.mask(super().format(record))

    def formatMessage(self, record: logging.LogRecord) -> str:
        fields = (f"{name}={vars(record)[name]}" for name in ("execution", "job", "handler") if name in vars(record))
        return " ".join((super().formatMessage(record), *fields))


def console_handler() -> logging.Handler:
    """Returns a log handler that writes plain lines to standard error."""
    handler = logging.StreamHandler()
    handler.setFormatter(_FieldsFormatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    handler.addFilter(add_execution_fields)
    handler.addFilter(escape_errors)
    return handler


@contextlib.contextmanager
def default_logging() -> Iterator[None]:
    """Shows INFO and above on standard error in a program that has not set up logging."""
    root = logging.root
    if root.handlers:
        yield
        return
    last_resort, level = logging.lastResort, root.level
    # A handler on the root logger would make a later `logging.basicConfig` do nothing.
    logging.lastResort = console_handler()
    if level == logging.WARNING:
        root.setLevel(logging.INFO)
    try:
        yield
    finally:
        logging.lastResort = last_resort
        if not root.handlers:
            root.setLevel(level)


def flush_output() -> None:
    """Flushes standard output and error. A broken pipe is replaced with /dev/null."""
    for stream in (sys.stdout, sys.stderr):
        # If the stream is missing, closed or on a full disk, there is nowhere to report the error.
        with contextlib.suppress(AttributeError, ValueError, OSError):
            try:
                stream.flush()
            except BrokenPipeError:
                with open(os.devnull, "wb") as nowhere:
                    os.dup2(nowhere.fileno(), stream.fileno())


def use_line_buffering() -> None:
    """Makes standard output line-buffered. By default Python buffers 8 KiB when it is a pipe or a file."""
    if isinstance(sys.stdout, io.TextIOWrapper) and not sys.stdout.closed:
        sys.stdout.reconfigure(line_buffering=True)
