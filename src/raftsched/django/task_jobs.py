"""Converts a task of `django.tasks` to a job, and back: its settings, name, priority and payload."""

from __future__ import annotations

import bisect
import json
from dataclasses import dataclass, fields
from datetime import datetime, timedelta
from typing import Any, ParamSpec, TypeVar

from django.conf import settings as project
from django.utils import timezone

from raftsched.client.errors import InvalidField, ResultRemoved
from raftsched.client.messages.fields import as_duration
from raftsched.client.types.values import JobSpec, RetryPolicy
from raftsched.client.worker.internals import WorkerInternals
from raftsched.django.application import app
from raftsched.django.task_api import Task, TaskResult, TaskResultStatus, task_backends

P = ParamSpec("P")
R = TypeVar("R")

JOB_SETTINGS = ("retry", "run_timeout")
# The lowest Django priority (-100 to 100) that maps to each raftsched priority from 1 to 9; -100 maps to 0. The steps
# are finer near Django's default of 0, where most users choose their values.
_PRIORITY_STEPS = (-99, -49, -9, 0, 1, 2, 10, 50, 100)


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftschedTask(Task):  # type: ignore[type-arg]
    """A task that also accepts the job settings `retry` and `run_timeout`."""

    retry: RetryPolicy | None = None
    run_timeout: timedelta | float | None = None


def job_name(result_id: str) -> str:
    """Returns the name of the job behind a TaskResult, which is also the request id under which the job is created.

    `enqueue` must return the result's id before the cluster has given the job an id, so the job is looked up by name.
    """
    return f"django-task-{result_id}"


def job_priority(priority: int) -> int:
    return bisect.bisect_right(_PRIORITY_STEPS, priority)


def job_setting(task: Task[..., Any], name: str) -> Any:
    """Returns the task's value for a setting, or else the value in its backend's OPTIONS."""
    own = getattr(task, name, None)
    return task.get_backend().options.get(name) if own is None else own


def job_spec(result: TaskResult[..., Any]) -> JobSpec:
    """Builds the job. Raises InvalidField for a bad setting, and TypeError or ValueError for non-JSON arguments."""
    task, run_timeout = result.task, job_setting(result.task, "run_timeout")
    run_after, enqueued_at = _aware(task.run_after), _aware(result.enqueued_at)
    payload = {
        "id": result.id,
        "args": result.args,
        "kwargs": result.kwargs,
        "backend": result.backend,
        "priority": task.priority,
        "run_after": run_after and run_after.isoformat(),
        "enqueued_at": enqueued_at and enqueued_at.isoformat(),
    }
    return JobSpec(
        task.module_path,
        name=job_name(result.id),
        namespace=app.namespace,
        payload=json.dumps(payload, separators=(",", ":"), allow_nan=False).encode(),
        content_type="application/json",
        run_at=run_after,
        queue=task.queue_name,
        priority=job_priority(task.priority),
        retry=job_setting(task, "retry") or WorkerInternals(app).default_retry,
        run_timeout=None if run_timeout is None else as_duration(run_timeout, "run_timeout"),
    )


def refuse_changed_arguments(spec: JobSpec, args: Any, kwargs: Any) -> None:
    """Raises InvalidField unless the job's payload has equal arguments. Django itself turns bytes into text."""
    given, payload = {"args": list(args), "kwargs": kwargs}, json.loads(spec.payload)
    if given == (arrived := {name: payload[name] for name in given}):
        return
    # The imports are lazy because they load Pydantic, which django.tasks does not otherwise need.
    from raftsched.client.tasks.advice import refusal_without_annotation
    from raftsched.client.tasks.differences import beyond_tuples, differences

    for difference in beyond_tuples(differences(given, arrived)):
        raise InvalidField(refusal_without_annotation(difference), field=difference.path[0])


def enqueued_result(task: Task[..., Any], payload: bytes, queue: str) -> TaskResult[..., Any]:
    """Rebuilds the result that `enqueue` returned, from the job's payload.

    The release that sent the job may have had other queues and backends in its setting TASKS.
    """
    sent = json.loads(payload)
    run_after, enqueued_at = (
        project_time(sent[key] and datetime.fromisoformat(sent[key])) for key in ("run_after", "enqueued_at")
    )
    backend = _current_alias(sent["backend"], task)
    as_sent = _unvalidated_copy(task, priority=sent["priority"], queue_name=queue, run_after=run_after, backend=backend)
    return ready_result(as_sent, sent["id"], sent["args"], sent["kwargs"], backend, enqueued_at)


class _Result(TaskResult):  # type: ignore[type-arg]
    """Its `_return_value`, which `refresh` copies, is the class ResultRemoved if the value is no longer stored."""

    __slots__ = ()

    @property
    def return_value(self) -> Any:
        if (value := super().return_value) is ResultRemoved:
            raise ResultRemoved
        return value


def ready_result(
    task: Task[P, R], result_id: str, args: Any, kwargs: Any, backend: str, enqueued_at: datetime | None
) -> TaskResult[P, R]:
    return _Result(
        task=task,
        id=result_id,
        status=TaskResultStatus.READY,
        enqueued_at=enqueued_at,
        started_at=None,
        finished_at=None,
        last_attempted_at=None,
        args=args,
        kwargs=kwargs,
        backend=backend,
        errors=[],
        worker_ids=[],
    )


def project_time(time: datetime | None) -> datetime | None:
    """Converts an aware time to the form that USE_TZ requires: unchanged, or naive in the default time zone."""
    if time is None or project.USE_TZ:
        return time
    return timezone.make_naive(time, timezone.get_default_timezone())


def _current_alias(sent_alias: str, task: Task[..., Any]) -> str:
    """Returns the alias of a raftsched backend, preferably the one that sent the job. A result refreshes through it."""
    aliases: list[str] = [sent_alias, task.backend, *task_backends]
    for alias in aliases:
        if alias in task_backends.settings and issubclass(task_backends[alias].task_class, RaftschedTask):
            return alias
    return task.backend


def _unvalidated_copy(task: Task[..., Any], **changes: object) -> Task[..., Any]:
    """Like `task.using`, but does not check the copy against the setting TASKS."""
    copy = object.__new__(type(task))
    for field in fields(task):
        object.__setattr__(copy, field.name, changes.get(field.name, getattr(task, field.name)))
    return copy


def _aware(time: datetime | None) -> datetime | None:
    if time is None or timezone.is_aware(time):
        return time
    return timezone.make_aware(time, timezone.get_default_timezone())
