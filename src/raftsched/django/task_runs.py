"""Registers each task of `django.tasks` as a handler of the project's App, and runs it with Django's signals."""

from __future__ import annotations

import json
import logging
import sys
import threading
import traceback
from typing import Any

from django.utils import timezone

from raftsched.client.context import Context, StopReason
from raftsched.client.errors import PermissionDenied, RaftschedError
from raftsched.client.messages.failure_reports import ResultNotJson, report_of, underlying
from raftsched.client.messages.results import MAX_RESULT_BYTES, JsonResult, encode_result
from raftsched.client.outcomes import PermanentError
from raftsched.client.types.values import AttemptOutcome
from raftsched.django.application import app
from raftsched.django.connections import snooze_for_outage
from raftsched.django.task_api import (
    Task,
    TaskContext,
    TaskError,
    TaskResult,
    TaskResultStatus,
    normalize_json,
    signals,
)
from raftsched.django.task_jobs import enqueued_result, job_setting
from raftsched.django.task_results import fill_attempts, set_fields

logger = logging.getLogger(__name__)

# The tasks by handler name, which is the task's import path. A job's handler is looked up here and never imported,
# because anyone who may create jobs could then make the worker import and run any function.
_tasks: dict[str, Task[..., Any]] = {}
_lock = threading.Lock()


class _TaskContext(TaskContext):  # type: ignore[type-arg]
    """A context whose `attempt` returns to 1 when the cluster resets the attempts during the run."""

    _context: Context

    @property
    def attempt(self) -> int:
        return self._context.attempt


def register(task: Task[..., Any]) -> None:
    """Registers the task as a handler. Raises InvalidField if its path is not a valid handler name."""
    path = task.module_path
    with _lock:
        if path not in _tasks:
            app.handler(path)(_run)
        if path not in _tasks or _tasks[path].func is not task.func:
            _tasks[path] = task


def register_imported() -> None:
    """Registers the tasks of all imported modules, because `using(backend=...)` can send any of them to raftsched."""
    modules = [vars(module) for module in list(sys.modules.values()) if type(module) is type(sys)]
    # `isinstance` would force the evaluation of Django's lazy objects, so the value's type is tested instead.
    found = [value for names in modules for value in list(names.values()) if issubclass(type(value), Task)]
    for task in found:
        if task.module_path.isascii():
            register(task)


def task_of(handler: str) -> Task[..., Any] | None:
    if handler not in _tasks:
        register_imported()
    return _tasks.get(handler)


def _run(context: Context, payload: bytes) -> bytes:
    """The handler of every Django task.

    It runs in a thread, where a coroutine gets its own event loop, as with Django's built-in backends.
    """
    result = _started(context, payload)
    task, sender = result.task, type(result.task.get_backend())
    signals.task_started.send_robust(sender, task_result=result)
    first = [_task_context(result, context)] if task.takes_context else []
    try:
        with context.concluding():
            value, encoded = _as_json(task.call(*first, *result.args, **result.kwargs))
    except BaseException as error:
        snooze_for_outage(context, error)
        if _outcome_counts(context) and _is_last_failure(context, task, error):
            _announce_failure(result, sender, underlying(error))
        raise
    if _outcome_counts(context):
        set_fields(result, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now(), _return_value=value)
        signals.task_finished.send_robust(sender, task_result=result)
    return encoded


def _announce_failure(result: TaskResult[..., Any], sender: type, error: BaseException) -> None:
    path = f"{type(error).__module__}.{type(error).__qualname__}"
    result.errors.append(TaskError(exception_class_path=path, traceback="".join(traceback.format_exception(error))))
    set_fields(result, status=TaskResultStatus.FAILED, finished_at=timezone.now())
    # The error is raised again because receivers read it from `sys.exc_info`. That must leave no trace in it.
    frames, context = error.__traceback__, error.__context__
    try:
        raise error
    except BaseException:  # noqa: BLE001 - the caller reports it
        error.__traceback__, error.__context__ = frames, context
        signals.task_finished.send_robust(sender, task_result=result)


def _task_context(result: TaskResult[..., Any], context: Context) -> TaskContext[..., Any]:
    task_context = _TaskContext(task_result=result)
    # The class is frozen.
    vars(task_context)["_context"] = context
    return task_context


def _outcome_counts(context: Context) -> bool:
    """Whether the worker will report the task's return value or exception as the outcome of the attempt.

    It will not if the handler was asked to stop for any reason but a cancel, or has suspended itself to wait.
    """
    return context.stop_reason in (None, StopReason.CANCELLED) and context.suspension is None


def _started(context: Context, payload: bytes) -> TaskResult[..., Any]:
    try:
        result = enqueued_result(_tasks[context.handler], payload, context.queue)
    except (ValueError, KeyError, TypeError) as error:
        raise PermanentError("this payload does not come from a task's enqueue") from error
    if context.attempt > 1:
        _fill_earlier_attempts(result, context)
    # Django derives the attempt's number from the length of `worker_ids`, so an unknown worker gets an empty id.
    earlier_workers = ([""] * (context.attempt - 1) + result.worker_ids)[1 - context.attempt :]
    now = timezone.now()
    set_fields(
        result,
        status=TaskResultStatus.RUNNING,
        started_at=result.started_at or now,
        last_attempted_at=now,
        worker_ids=[*earlier_workers, app.name],
    )
    return result


def _fill_earlier_attempts(result: TaskResult[..., Any], context: Context) -> None:
    """Adds the execution's earlier attempts to `result`. A failure to read them from the cluster is only logged."""
    try:
        execution = app.client.get_execution(context.execution_id, linearizable=True)
        fill_attempts(result, [one for one in execution.attempts if one.outcome is not AttemptOutcome.UNSPECIFIED])
    except RaftschedError as error:
        # The role `worker` may not read executions, so a denial is normal.
        level = logging.DEBUG if isinstance(error, PermissionDenied) else logging.WARNING
        logger.log(level, "the task's result lacks its earlier attempts: %s", error)


def _as_json(returned: object) -> tuple[Any, bytes]:
    """Returns the task's return value in two forms: as JSON-compatible Python values, and encoded for the cluster.

    Raises ResultNotJson if it cannot be stored, because a retry would only repeat finished work.
    """
    try:
        value = normalize_json(returned)
        text = json.dumps(value, separators=(",", ":"), allow_nan=False)
    except (TypeError, ValueError) as error:
        raise ResultNotJson(f"the task returned a value that is not JSON: {error}") from error
    return value, encode_result(JsonResult(text.encode()), "the task returned", max_bytes=MAX_RESULT_BYTES)


def _is_last_failure(context: Context, task: Task[..., Any], error: BaseException) -> bool:
    report, retry = report_of(error), job_setting(task, "retry")
    is_excluded = retry is not None and not set(retry.non_retryable_errors).isdisjoint(report.classes)
    return not report.snooze and (report.permanent or is_excluded or context.attempt >= context.max_attempts)
