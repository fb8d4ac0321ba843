"""Converts a handler's exception into the failure report that the worker sends to the cluster.

A report has the error text with a shortened traceback, in at most 4 KiB, and the fields that control the retry.
"""

import os
import re
import sys
import traceback
from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from functools import lru_cache
from types import CodeType, TracebackType
from typing import NamedTuple

from raftsched.client.errors import InvalidField, RaftschedError
from raftsched.client.outcomes import Paused, PermanentError, RetryAfter, Snooze, Suspended, UnknownPatch, checked_delay
from raftsched.common import masking

MAX_ERROR_BYTES = 4096
# Limits on class names; see Failure in worker.proto.
MAX_CLASSES = 16
MAX_CLASS_LENGTH = 200
RUN_TIMEOUT_CLASS = "raftsched.RunTimeout"
LAST_ATTEMPT_CLASS = "raftsched.LastAttempt"
WAITING_CLASS = "raftsched.Waiting"
PAUSED_CLASS = "raftsched.Paused"
_SNOOZE_CLASSES: dict[type, tuple[str, ...]] = {
    Paused: (PAUSED_CLASS, WAITING_CLASS),
    UnknownPatch: ("raftsched.UnknownPatch",),
}
_MAX_FRAMES = 10
# When a traceback is shortened, this many innermost frames are preferred, and this many innermost frames of the
# application's own code; see `_by_relevance`.
_INNERMOST_FRAMES = 3
_APPLICATION_FRAMES = 5
_FRAME_BYTES = 600
# The bytes reserved for the exception's type and message. A longer message is truncated to make space for the frames.
_MIN_HEADING_BYTES = 1024
_LIBRARY_DIRECTORY = re.compile(r".*[/\\](?:site|dist)-packages[/\\][^/\\]+")
_STANDARD_LIBRARY = (os.path.join(os.path.dirname(traceback.__file__), ""), "<frozen ")
_MAX_CAUSES = 3
# Python replaces a StopIteration that leaves a coroutine with a RuntimeError of this text.
REPLACED_STOP_ITERATION = "coroutine raised StopIteration"
# multiprocessing imports the worker's main script under this module name in a handler process.
_SPAWNED_MAIN = "__mp_main__"
_SPAWNED_PREFIX = f"{_SPAWNED_MAIN}."
# The SDK directories whose frames are omitted from tracebacks.
_OWN_DIRECTORIES = tuple(os.path.join(__file__.rsplit(os.sep, 3)[0], name, "") for name in ("client", "testing"))
# For these classes, Python's formatting adds more than the message, such as a source line or a suggestion.
_SPECIALLY_FORMATTED = (SyntaxError, NameError, AttributeError, ImportError)
_MAX_CACHED = 1_000

# A cache of formatted tracebacks, keyed by each frame's code object id and instruction offset. An entry keeps its code
# objects alive, so that their ids cannot be reused.
_tracebacks: dict[tuple[int, ...], tuple[str, list[CodeType]]] = {}


class Report(NamedTuple):
    """The outcome of a handler that raised, with the fields of Failure in worker.proto.

    `classes` names the exception's class and its bases. With `snooze` or `cancels` set, the report is not a failure.
    """

    error: str
    permanent: bool = False
    classes: tuple[str, ...] = ()
    retry_after_ms: int = 0
    snooze: bool = False
    cancels: bool = False


class PlainFailure(Exception):
    """A handler's failure that is reported by its message alone, without a traceback."""

    def __init__(self, message: str, *, permanent: bool = False) -> None:
        self.permanent = permanent
        super().__init__(message)


class ResultNotJson(PlainFailure, PermanentError):
    """A handler's result cannot be encoded. Its `__cause__` is the encoder's error."""

    def __init__(self, message: str) -> None:
        super().__init__(message, permanent=True)


class ReportedFailure(PlainFailure):
    """A failure whose Report is already built, for example by a handler process."""

    def __init__(self, report: Report) -> None:
        self.report = report
        super().__init__(report.error, permanent=report.permanent)


class FinalFailure(ReportedFailure):
    """Stands for a handler's error that no retry could mend. It is reported like that error, but as permanent."""

    def __init__(self, error: BaseException, reason: str, *, is_last_attempt: bool = False) -> None:
        self.error = self.__cause__ = error
        self.reason = reason
        report = report_of(error)
        if is_last_attempt:
            report = report._replace(classes=(*report.classes[: MAX_CLASSES - 1], LAST_ATTEMPT_CLASS))
        # Lists and `why` show only the first line.
        first, newline, rest = report.error.partition("\n")
        text = truncate(f"{truncate(first, MAX_ERROR_BYTES // 2)} ({reason}){newline}{rest}")
        super().__init__(report._replace(error=text, permanent=True, retry_after_ms=0))


_OWN_CLASSES = (PlainFailure, Snooze, RetryAfter, PermanentError, Suspended, RaftschedError)


def as_raised(error: BaseException) -> BaseException:
    """Returns the handler's original StopIteration if Python replaced it with a RuntimeError, and otherwise `error`."""
    if isinstance(error.__cause__, StopIteration) and error.args == (REPLACED_STOP_ITERATION,):
        return error.__cause__
    return error


def underlying(error: BaseException) -> BaseException:
    """Returns the exception whose class describes the failure.

    That is the cause of an exception that only says how to retry, as in `raise RetryAfter(5) from error`.
    """
    return (error.__cause__ or error) if isinstance(error, RetryAfter | ResultNotJson) else error


def report_of(error: BaseException) -> Report:
    """Returns the report for a handler that raised `error`. It works even if the exception's own methods raise."""
    try:
        return _report_of(error)
    except Exception as failure:  # noqa: BLE001 - of the error's own class: its `delay` or its text, say
        why = "".join(traceback.format_exception_only(failure)).rstrip()
        classes = class_names(error)
        permanent = isinstance(error, PermanentError)
        return Report(truncate(f"{classes[0]}, which cannot be reported: {why}"), permanent=permanent, classes=classes)


def _report_of(error: BaseException) -> Report:
    if not isinstance(error, _OWN_CLASSES):
        return Report(describe(error), False, class_names(error))
    if isinstance(error, ReportedFailure):
        # A handler process does not know the secrets that the worker has registered.
        return error.report._replace(error=truncate(error.report.error))
    if isinstance(error, Snooze):
        classes = _SNOOZE_CLASSES.get(type(error), ())
        return Report(truncate(str(error)), classes=classes, retry_after_ms=_ms(error.delay), snooze=True)
    if isinstance(error, Suspended):
        return Report(truncate(str(error)), classes=(WAITING_CLASS,), retry_after_ms=1, snooze=True)
    text = describe(error)
    if isinstance(error, RaftschedError) and error.permanent:
        # The first class is the one that the cluster and the other SDKs use, such as "raftsched.ChildFailed".
        return Report(text, True, (f"raftsched.{type(error).__name__}", *class_names(error))[:MAX_CLASSES])
    if isinstance(error, RetryAfter):
        return Report(text, classes=class_names(underlying(error)), retry_after_ms=_ms(error.delay))
    permanent = isinstance(error, PermanentError) or (isinstance(error, PlainFailure) and error.permanent)
    return Report(text, permanent, class_names(underlying(error)))


def class_names(error: BaseException | type[BaseException]) -> tuple[str, ...]:
    """Returns the names of the error's class and its bases, as "module.Class", or "ValueError" for a built-in."""
    kind: type = error if isinstance(error, type) else type(error)
    # Bypass the cache for a custom metaclass, which may make its classes unhashable.
    return _class_names(kind) if type(kind) is type else _class_names.__wrapped__(kind)


@lru_cache(maxsize=_MAX_CACHED)
def _class_names(error_class: type) -> tuple[str, ...]:
    names = []
    for kind in error_class.__mro__[:-1][:MAX_CLASSES]:
        module = "__main__" if kind.__module__ == _SPAWNED_MAIN else kind.__module__
        name = kind.__qualname__ if module == "builtins" else f"{module}.{kind.__qualname__}"
        names.append(name.encode(errors="replace").decode()[:MAX_CLASS_LENGTH])
    return tuple(names)


def require_class_names(names: Iterable[str], field: str) -> None:
    """Raises InvalidField for a name that `class_names` never returns, and that would therefore match no error."""
    for name in names:
        if (found := _imported_class(name)) and name != (own := class_names(found)[0]):
            raise InvalidField(f"{name!r} matches no error; write that class as {own!r}", field=field)
        if name.split() != [name] or not (found or "." in name):
            problem = f"{name!r} matches no error; write a class with its module, as in shop.CardDeclined"
            raise InvalidField(problem, field=field)


def _imported_class(name: str) -> type[BaseException] | None:
    """Returns the exception class that the name refers to, if its package is imported and has defined it already."""
    package, *path = name.split(".") if "." in name else ("builtins", name)
    found = sys.modules.get(package)
    for part in path:
        found = getattr(found, part, None)
    return found if isinstance(found, type) and issubclass(found, BaseException) else None


def _ms(delay: timedelta | float) -> int:
    """Returns the delay in milliseconds, rounded up. It is at least 1, because 0 selects the retry policy's backoff.

    The delay is validated again, because a subclass of RetryAfter or Snooze may have set it without the constructor's
    check.
    """
    return max(1, -(-checked_delay(delay) // timedelta(milliseconds=1)))


def describe(error: BaseException) -> str:
    """Formats the exception's type and message, then its traceback without the SDK's frames, then its causes."""
    if isinstance(error, PlainFailure):
        return truncate(str(error))
    text = _with_frames(error)
    for cause in causes_of(error):
        text = f"{text}\ncaused by: {_with_frames(cause)}"
    return truncate(text)


def causes_of(error: BaseException) -> Iterator[BaseException]:
    """Yields up to `_MAX_CAUSES` exceptions of the error's cause chain."""
    seen, cause = [id(error)], _cause(error)
    while cause is not None and id(cause) not in seen and len(seen) <= _MAX_CAUSES:
        yield cause
        seen.append(id(cause))
        cause = _cause(cause)


def is_own_file(filename: str) -> bool:
    """Whether a file belongs to the SDK, whose frames are omitted from tracebacks."""
    return filename.startswith(_OWN_DIRECTORIES)


def _with_frames(error: BaseException) -> str:
    lines, frames = _heading(error).rstrip().removeprefix(_SPAWNED_PREFIX), _frames(error.__traceback__)
    if not frames:
        return lines
    free_bytes = max(MAX_ERROR_BYTES - len(frames.encode(errors="replace")) - 1, _MIN_HEADING_BYTES)
    return f"{truncate(lines, free_bytes)}\n{frames}"


def _heading(error: BaseException) -> str:
    """A faster `traceback.format_exception_only`. The original reads the frames of all causes, which is slow."""
    try:
        message = str(error)
    except Exception:  # noqa: BLE001 - the traceback module has words for a broken __str__
        message = None
    if message is None or isinstance(error, _SPECIALLY_FORMATTED) or hasattr(error, "__notes__"):
        return "".join(traceback.format_exception_only(error))
    kind = type(error)
    name = kind.__qualname__
    if kind.__module__ not in ("builtins", "__main__"):
        name = f"{kind.__module__}.{name}"
    return f"{name}: {message}" if message else name


def _cause(error: BaseException) -> BaseException | None:
    if isinstance(error, BaseExceptionGroup):
        # An exception group's message only counts its errors. In a TaskGroup, the first error is the one that ended it.
        first: BaseException = error.exceptions[0]
        return first
    return error.__cause__ or (None if error.__suppress_context__ else error.__context__)


def user_traceback(error: BaseException) -> TracebackType | None:
    """Returns the traceback starting at the handler's own frame."""
    trace = error.__traceback__
    while trace is not None and is_own_file(trace.tb_frame.f_code.co_filename):
        trace = trace.tb_next
    return trace


def truncate(text: str, size_bytes: int = MAX_ERROR_BYTES) -> str:
    """Masks the text's secrets, and then truncates it to `size_bytes` of UTF-8."""
    text = masking.mask(text, everywhere=True)
    if text.isascii():
        return text[:size_bytes]
    # Encoding also replaces characters that UTF-8 cannot represent, such as surrogates from a file name.
    return text.encode(errors="replace")[:size_bytes].decode(errors="ignore")


def _frames(trace: TracebackType | None) -> str:
    """Formats the most relevant frames outside the SDK. The text is cached, because formatting parses the source."""
    cache_key: list[int] = []
    step = trace
    while step is not None:
        cache_key += id(step.tb_frame.f_code), step.tb_lasti
        step = step.tb_next
    known = _tracebacks.get(tuple(cache_key))
    if known is None:
        if len(_tracebacks) >= _MAX_CACHED:
            _tracebacks.clear()
        frames = [frame for frame in traceback.extract_tb(trace) if not is_own_file(frame.filename)]
        text = _formatted(frames)
        known = _tracebacks[tuple(cache_key)] = text, [frame.f_code for frame, _ in traceback.walk_tb(trace)]
    return known[0]


def _formatted(frames: Sequence[traceback.FrameSummary]) -> str:
    """Formats the most relevant frames that fit, in call order. Each gap is replaced by a count of omitted frames."""
    shown: dict[int, str] = {}
    free_bytes = MAX_ERROR_BYTES - _MIN_HEADING_BYTES - _MAX_FRAMES * len(_omitted_frames_line(1_000))
    for index in _by_relevance(frames)[:_MAX_FRAMES]:
        text = truncate("".join(traceback.format_list([frames[index]])), _FRAME_BYTES).rstrip() + "\n"
        if len(text.encode()) <= free_bytes:
            shown[index] = text
            free_bytes -= len(text.encode())
    lines: list[str] = []
    following = 0
    for index in (*sorted(shown), len(frames)):
        lines += _omitted_frames_line(index - following), shown.get(index, "")
        following = index + 1
    return "".join(lines).rstrip()


def _omitted_frames_line(count: int) -> str:
    return f"  [{count} more {'frame' if count == 1 else 'frames'}]\n" if count else ""


def _by_relevance(frames: Sequence[traceback.FrameSummary]) -> list[int]:
    """Returns the indexes of all frames, most relevant first.

    The handler's frame and the raising frame come first, then application frames, then the innermost frames. The
    application is the handler's own package, plus all code outside installed libraries.
    """
    if not frames:
        return []
    inside_out = range(len(frames) - 1, -1, -1)
    own_libraries = ("", _library_of(frames[0].filename))
    own = [index for index in inside_out if _library_of(frames[index].filename) in own_libraries]
    wanted = (0, inside_out[0], *own[:_APPLICATION_FRAMES], *inside_out[:_INNERMOST_FRAMES], *own[-2:], *inside_out)
    return list(dict.fromkeys(wanted))


def _library_of(filename: str) -> str:
    """Returns the directory of the installed package or standard library that contains the file; empty for others."""
    if installed := _LIBRARY_DIRECTORY.match(filename):
        return installed[0]
    return _STANDARD_LIBRARY[0] if filename.startswith(_STANDARD_LIBRARY) else ""
