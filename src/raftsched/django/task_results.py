"""Fills a result of `django.tasks` with the state and the attempts of its job."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

from raftsched.client import errors
from raftsched.client.errors import JobFailed
from raftsched.client.messages.failure_reports import RUN_TIMEOUT_CLASS
from raftsched.client.types.values import Attempt, AttemptOutcome, ExecutionState, Job, JobState
from raftsched.django.application import app
from raftsched.django.task_api import TaskError, TaskResult, TaskResultStatus
from raftsched.django.task_jobs import project_time

_STATUSES = {
    ExecutionState.LEASED: TaskResultStatus.RUNNING,
    ExecutionState.RUNNING: TaskResultStatus.RUNNING,
    ExecutionState.SUCCEEDED: TaskResultStatus.SUCCESSFUL,
    ExecutionState.DEAD_LETTER: TaskResultStatus.FAILED,
    ExecutionState.CANCELLED: TaskResultStatus.FAILED,
}
_FAILURES = (AttemptOutcome.FAILED, AttemptOutcome.TIMED_OUT)
# Attempts with these outcomes do not count towards the retry limit, and are omitted from the result.
_UNCOUNTED = (AttemptOutcome.SNOOZED, AttemptOutcome.LEASE_LOST)


def set_fields(result: TaskResult[..., Any], **fields: object) -> None:
    """Sets fields of a result. TaskResult is a frozen dataclass that only its backend may modify."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)


def fill_from_job(result: TaskResult[..., Any], job: Job) -> None:
    if job.last_execution_id is None:
        if job.state is JobState.CANCELLED:
            set_fields(result, status=TaskResultStatus.FAILED, finished_at=project_time(job.cancel_time))
            result.errors.append(_job_failed("The job was cancelled."))
        return
    execution = app.client.get_execution(job.last_execution_id, linearizable=True)
    fill_attempts(result, execution.attempts)
    set_fields(result, status=_STATUSES.get(execution.state, TaskResultStatus.READY))
    if result.is_finished:
        set_fields(result, finished_at=project_time(execution.end_time))
    if execution.state is ExecutionState.SUCCEEDED:
        try:
            set_fields(result, _return_value=json.loads(app.client.get_result(execution.id) or b"null"))
        except errors.ResultRemoved:
            fill_removed(result)
    elif execution.state is ExecutionState.CANCELLED:
        result.errors.append(_job_failed("The job was cancelled."))
    elif result.is_finished and not result.errors:
        result.errors.append(_job_failed(execution.error))


def fill_removed(result: TaskResult[..., Any]) -> None:
    """For a success whose return value is no longer stored."""
    set_fields(result, status=TaskResultStatus.SUCCESSFUL, _return_value=errors.ResultRemoved)


def fill_attempts(result: TaskResult[..., Any], attempts: Sequence[Attempt]) -> None:
    """Fills in the attempts.

    The cluster keeps only an execution's last ten attempts. Older ones appear with an empty worker id and no error.
    """
    counted = [attempt for attempt in attempts if attempt.outcome not in _UNCOUNTED]
    # Only the first number is used, because the numbers start again from 1 after a step, a spawn or a wait.
    forgotten = counted[0].number - 1 if counted else 0
    begun = [project_time(attempt.start_time or attempt.lease_time) for attempt in counted]
    set_fields(
        result,
        worker_ids=[""] * forgotten + [attempt.worker for attempt in counted],
        errors=[_error(attempt) for attempt in counted if attempt.outcome in _FAILURES],
        started_at=begun[0] if begun else None,
        last_attempted_at=begun[-1] if begun else None,
    )


def _error(attempt: Attempt) -> TaskError:
    name = attempt.error_class or "Exception"
    if name == RUN_TIMEOUT_CLASS or attempt.outcome is AttemptOutcome.TIMED_OUT:
        name = "TimeoutError"
    elif name.startswith("raftsched.") and hasattr(errors, own := name.removeprefix("raftsched.")):
        name = f"{errors.__name__}.{own}"
    return TaskError(exception_class_path=name if "." in name else f"builtins.{name}", traceback=attempt.error)


def _job_failed(text: str) -> TaskError:
    return TaskError(exception_class_path=f"{JobFailed.__module__}.{JobFailed.__name__}", traceback=text)
