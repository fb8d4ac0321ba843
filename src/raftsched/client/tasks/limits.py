"""A task's limits, which its worker enforces on the jobs that name none of their own: rules W62 and W63."""

import copy
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from raftsched.client.errors import InvalidField
from raftsched.client.messages import convert
from raftsched.client.messages.failure_reports import (
    LAST_ATTEMPT_CLASS,
    MAX_CLASSES,
    WAITING_CLASS,
    Report,
    require_class_names,
    truncate,
)
from raftsched.client.types.policies import LONG_RETRY, RetryPolicy
from raftsched.client.types.values import JobSpec
from raftsched.v1.worker_pb2 import JobKind

# The cluster keeps no lease through an outage for a job that lacks `at_most_once`, so such a run gets the shortest
# grace time, and stops with its session.
_GRACE_MS = 1_000
_CANNOT_WAIT = Report(
    "cannot wait, because its task has at_most_once and a handler starts again after each wait; unset at_most_once, or"
    " leave the wait to another job",
    permanent=True,
)
_SNOOZE_FAILS = "the attempt ended unfinished, and at_most_once forbids starting it again: "


@dataclass(frozen=True, slots=True)
class TaskLimits:
    """The limits that a task names, or those of them that apply to a job. 0 stands for no limit."""

    at_most_once: bool = False
    max_attempts: int = 0
    non_retryable_errors: tuple[str, ...] = ()
    run_timeout_ms: int = 0

    @classmethod
    def of(cls, settings: Mapping[str, Any], default_retry: RetryPolicy | None) -> Self:
        """Returns the limits of a task with these settings, in an application with this policy. Raises InvalidField."""
        own, at_most_once = settings.get("retry"), bool(settings.get("at_most_once"))
        spec = JobSpec("task", retry=own or default_retry, run_timeout=settings.get("run_timeout"))
        job = convert.job_message(spec, "")
        require_class_names(job.retry.non_retryable_errors, "retry.non_retryable_errors")
        attempts = 1 if at_most_once and not (own and own.max_attempts) else job.retry.max_attempts
        # No default has more attempts, and a worker cannot add any.
        attempts = attempts if attempts < (LONG_RETRY.max_attempts or 0) else 0
        return cls(at_most_once, attempts, tuple(job.retry.non_retryable_errors), job.run_timeout.ToMilliseconds())

    def refuse_lifting(self, given: Mapping[str, Any], default_retry: RetryPolicy | None) -> None:
        """Raises InvalidField for settings of `Task.using` that the worker would replace by these limits."""
        if self.at_most_once and not given.get("at_most_once", True):
            raise InvalidField("holds for all jobs of its task: define a second task without it", field="at_most_once")
        if self.run_timeout_ms and not given.get("run_timeout", True):
            raise InvalidField("a job without one gets its task's: give a longer one instead", field="run_timeout")
        is_default = "retry" in given and (given["retry"] or default_retry) == LONG_RETRY
        if is_default and self.max_attempts and not self.at_most_once:
            advice = "name others, as in replace(LONG_RETRY, max_attempts=12)"
            raise InvalidField(f"a job with the default policy gets its task's attempts: {advice}", field="retry")

    def __bool__(self) -> bool:
        return bool(self.at_most_once or self.max_attempts or self.non_retryable_errors or self.run_timeout_ms)

    def left_open_by(self, job: JobKind) -> "TaskLimits":
        """Returns the limits that the job's sender has not named, and that the cluster does not enforce anyway."""
        unnamed = job.unnamed
        return TaskLimits(
            self.at_most_once and unnamed.at_most_once,
            self.max_attempts if unnamed.max_attempts and self.max_attempts < job.max_attempts else 0,
            self.non_retryable_errors if unnamed.non_retryable_errors else (),
            self.run_timeout_ms if unnamed.run_timeout else 0,
        )

    def added_to(self, job: JobKind) -> JobKind:
        """Returns a copy of the job's settings that has these limits."""
        limited = copy.copy(job)
        limited.max_attempts = self.max_attempts or job.max_attempts
        limited.run_timeout_ms = self.run_timeout_ms or job.run_timeout_ms
        if job.HasField("retry"):
            limited.retry.max_attempts = limited.max_attempts
            limited.retry.non_retryable_errors.extend(self.non_retryable_errors)
        if self.at_most_once:
            limited.at_most_once_grace_ms = _GRACE_MS
        return limited

    def enforce(self, report: Report, attempt: int, *, is_claimed: bool) -> Report:
        """Returns the report that makes the cluster do what it would for a job with these limits of its own."""
        if report.snooze and self.at_most_once and is_claimed:
            if WAITING_CLASS in report.classes:
                return _CANNOT_WAIT
            report = report._replace(error=truncate(_SNOOZE_FAILS + report.error), snooze=False)
        if report.snooze or report.permanent:
            return report
        if any(name in self.non_retryable_errors for name in report.classes):
            return report._replace(permanent=True, retry_after_ms=0)
        if attempt >= self.max_attempts > 0:
            classes = (*report.classes[: MAX_CLASSES - 1], LAST_ATTEMPT_CLASS)
            return report._replace(permanent=True, retry_after_ms=0, classes=classes)
        return report
