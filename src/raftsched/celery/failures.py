"""Describes a task's error as the outcome of its job."""

import traceback
from datetime import UTC, datetime

from billiard.einfo import ExceptionInfo
from celery import Task
from celery.exceptions import Ignore, Reject, Retry
from celery.utils.time import maybe_make_aware

from raftsched.celery import retries
from raftsched.celery.protocol import End, Outcome
from raftsched.client.messages.failure_reports import (
    LAST_ATTEMPT_CLASS,
    MAX_CLASSES,
    MAX_ERROR_BYTES,
    class_names,
    truncate,
)

_HEADING_BYTES = 1_024


def task_failure(error: BaseException, info: ExceptionInfo | None) -> Outcome:
    """Describes a task's final error. Unless that is a rejection, the worker or a service may be broken."""
    outcome = failure(End.DEAD_LETTER, error, info)
    if isinstance(error, Reject):
        return outcome
    return outcome._replace(classes=(*outcome.classes[: MAX_CLASSES - 1], LAST_ATTEMPT_CLASS))


def note_retry(task: Task, retry: Retry, info: ExceptionInfo) -> None:
    """Describes a retry's cause in the task's own process. `info` then takes that to the main process.

    The main process may be unable to import the error. A retry that was given no exception is only polling, even if
    the task was handling one, as in `except NotReady: raise self.retry()`.
    """
    cause, when = retry.exc, retry.when
    if isinstance(when, datetime):
        when = (maybe_make_aware(when) - datetime.now(UTC)).total_seconds()
    if isinstance(cause, BaseException) and not isinstance(cause, (Retry, Ignore, *task.throws)):
        delay_s = when if isinstance(when, int | float) else 0.0
        outcome = failure(End.HANDED_OVER, cause, info)
        info.raftsched_outcome = outcome._replace(delay_s=delay_s, retry_job=retries.job_of(task))


def noted_retry(info: ExceptionInfo | None) -> Outcome | None:
    return getattr(info, "raftsched_outcome", None)


def failure(end: End, error: BaseException, info: ExceptionInfo | None = None) -> Outcome:
    """Describes an error. `info` has its original class even if the pool had to replace the error to pickle it."""
    classes = class_names(error if info is None or end is End.HANDED_OVER else info.type)
    heading = heading_of(classes[0], error)
    frames = b"" if info is None else info.traceback.encode(errors="replace")[_HEADING_BYTES + 1 - MAX_ERROR_BYTES :]
    return Outcome(end, f"{heading}\n{frames.decode(errors='ignore')}" if frames else heading, classes)


def heading_of(class_name: str, error: BaseException) -> str:
    # Unlike `str`, this survives an error whose `__str__` raises.
    message = str(traceback.TracebackException.from_exception(error, limit=0))
    return truncate(f"{class_name}: {message}" if message else class_name, _HEADING_BYTES)
