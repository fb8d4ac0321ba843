"""The backend for `django.tasks` and for its backport. See docs/django.md#djangotasks."""

from __future__ import annotations

import re
import uuid
from typing import Any, ParamSpec, TypeVar

from django.apps import apps
from django.core import checks
from django.utils import timezone

from raftsched.client.attempt import current
from raftsched.client.errors import (
    ExecutionNotFound,
    InvalidField,
    JobNotFound,
    UnknownName,
)
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.internal.stored_jobs import unregistered_job
from raftsched.client.messages import removed
from raftsched.client.messages.convert import job_message
from raftsched.client.tasks.sending import Outgoing
from raftsched.client.types.values import Job, RetryPolicy
from raftsched.client.worker.internals import WorkerInternals
from raftsched.django import task_runs
from raftsched.django.application import app
from raftsched.django.task_api import BaseTaskBackend, InvalidTask, Task, TaskResult, TaskResultDoesNotExist, signals
from raftsched.django.task_jobs import (
    JOB_SETTINGS,
    RaftschedTask,
    enqueued_result,
    job_name,
    job_spec,
    ready_result,
    refuse_changed_arguments,
)
from raftsched.django.task_results import fill_from_job, fill_removed
from raftsched.model.limits import QUEUE_MAX_LENGTH
from raftsched.v1 import job_pb2

P = ParamSpec("P")
R = TypeVar("R")

_RESULT_ID = re.compile(r"[0-9a-f]{32}")
# The queue names that the cluster accepts; see job.proto.
_QUEUE = re.compile(rf"[a-z0-9._-]{{1,{QUEUE_MAX_LENGTH}}}")
_QUEUE_ADVICE = f"is not a valid queue name; use 1–{QUEUE_MAX_LENGTH} characters of a–z, 0–9, . _ and -"


class RaftschedBackend(BaseTaskBackend):
    """Sends each task as a job whose handler is the task's path. `manage.py raftsched_worker` runs the jobs."""

    task_class = RaftschedTask
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def validate_task(self, task: Task[..., Any]) -> None:
        """Validates the task and registers it as a handler. Django calls this for each task that it creates."""
        super().validate_task(task)
        if not _QUEUE.fullmatch(task.queue_name):
            raise InvalidTask(f"{task.queue_name!r} {_QUEUE_ADVICE}")
        try:
            task_runs.register(task)
        except InvalidField as error:
            raise InvalidTask(error.message) from error
        WorkerInternals(app).add_queue(task.queue_name)

    def enqueue(self, task: Task[P, R], args: Any, kwargs: Any) -> TaskResult[P, R]:
        """Sends the task's job; inside `atomic()`, at the commit. The signal `task_enqueued` is sent at once."""
        result, outgoing = self._prepare(task, args, kwargs)
        app.sender.send(outgoing)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    async def aenqueue(self, task: Task[P, R], args: Any, kwargs: Any) -> TaskResult[P, R]:
        result, outgoing = self._prepare(task, args, kwargs)
        await app.sender.asend(outgoing)
        await signals.task_enqueued.asend(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult[..., Any]:
        """Returns a task's current result.

        A job that still waits for a commit or in the outbox is READY. Raises TaskResultDoesNotExist and RaftschedError.
        """
        # The import is late because `sending` imports the outbox's model. Django creates the backend as soon as any
        # module defines a task, which may be before models can be loaded.
        from raftsched.django.sending import deferred_job

        if not _RESULT_ID.fullmatch(str(result_id)):
            raise TaskResultDoesNotExist(result_id)
        # The outbox is checked before the cluster. The relay, which sends the outbox's rows, creates a job before it
        # deletes the row. So in this order, a job that is being sent is found in one of the two places.
        deferred = deferred_job(job_name(result_id))
        if deferred is not None:
            return _result_of(unregistered_job(deferred))
        try:
            job = app.client.get_by_name(job_name(result_id), linearizable=True)
            result = _result_of(job)
            fill_from_job(result, job)
        except (JobNotFound, ExecutionNotFound, UnknownName):
            return self._removed_result(result_id)
        return result

    def _removed_result(self, result_id: str) -> TaskResult[..., Any]:
        """Finds a removed success by its request id, which outlasts the job's name."""
        lookup = job_pb2.GetJobRequest(read=job_pb2.ReadOptions(linearizable=True))
        lookup.created_by.namespace, lookup.created_by.request_id = app.namespace, job_name(result_id)
        try:
            AppRpc(app).call(lambda client: ClientRpc(client).call(lambda stubs: stubs.jobs.GetJob, lookup))
        except (JobNotFound, InvalidField) as error:
            if removed.has_succeeded(error) and (task := task_runs.task_of(error.metadata["handler"])):
                fill_removed(result := ready_result(task, result_id, [], {}, self.alias, None))
                return result
        raise TaskResultDoesNotExist(result_id) from None

    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        where = f"TASKS[{self.alias!r}]"
        problems = list(super().check(**kwargs))
        if not apps.is_installed("raftsched.django"):
            problems.append(checks.Error(f"{where} needs 'raftsched.django' in INSTALLED_APPS", id="raftsched.E001"))
        for queue in sorted(queue for queue in self.queues if not _QUEUE.fullmatch(queue)):
            problems.append(checks.Error(f"{where}['QUEUES']: {queue!r} {_QUEUE_ADVICE}", id="raftsched.E002"))
        for option in sorted(set(self.options).difference(JOB_SETTINGS)):
            text = f"{where}['OPTIONS']: {option!r} is not an option; the options are {', '.join(JOB_SETTINGS)}"
            problems.append(checks.Error(text, id="raftsched.E003"))
        if not isinstance(self.options.get("retry"), RetryPolicy | None):
            problems.append(checks.Error(f"{where}['OPTIONS']['retry'] must be a RetryPolicy", id="raftsched.E004"))
        return problems

    def _prepare(self, task: Task[P, R], args: Any, kwargs: Any) -> tuple[TaskResult[P, R], Outgoing]:
        self.validate_task(task)
        result = ready_result(task, uuid.uuid4().hex, args, kwargs, self.alias, timezone.now())
        spec = job_spec(result)
        refuse_changed_arguments(spec, args, kwargs)
        # Building the message validates it, so that an invalid setting fails here and not after the commit.
        job_message(spec, app.namespace)
        current.note_send(spec.handler, None)
        # The request id keeps its full time, because `get_result` finds a removed job by it.
        return result, Outgoing([spec], job_name(result.id), app)


def _result_of(job: Job) -> TaskResult[..., Any]:
    task = task_runs.task_of(job.handler)
    if task is None:
        raise TaskResultDoesNotExist(f"this process has not imported the task {job.handler}")
    return enqueued_result(task, job.payload, job.queue)
