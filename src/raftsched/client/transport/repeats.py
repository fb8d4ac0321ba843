"""Decides whether a task's send that a node has refused as an idempotency conflict repeats the first request.

It is a repeat if each job calls the same task with equal arguments, and differs otherwise only in settings that come
from the task. The client reads the first request's jobs and compares the arguments. It then sends the request again,
with the stored values in place of those that may differ, and the node compares the rest.

This works with nodes of every release, and every role that may create a job may also read it. The node itself compares
a removed success, by its handler and payload. The conflict stands for any other missing job, and for a request with a
job key, whose job may have the arguments and settings of any other send.
"""

import copy
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any

from raftsched.client.errors import IdempotencyConflict, InvalidField, JobNotFound, PermissionDenied
from raftsched.client.messages import removed
from raftsched.client.messages.task_payloads import RepeatRules, has_equal_arguments
from raftsched.v1 import job_pb2

# The fields of Job that a task can set for all its jobs; see SharedSettings.
TASK_SETTINGS = (
    "queue",
    "priority",
    "tenant",
    "labels",
    "retry",
    "run_timeout",
    "fifo",
    "at_most_once",
    "at_most_once_grace",
    "start_deadline",
    "concurrency_key",
    "concurrency_limit",
    "concurrency_rate_per_s",
    "retention",
)

_Request = job_pb2.CreateJobRequest | job_pb2.BatchCreateJobsRequest
# Reads a job by its id. Raises JobNotFound.
_Read = Callable[[int], Awaitable[job_pb2.Job]]


async def first_id_of_repeat(
    read: _Read,
    send: Callable[[Any], Awaitable[object]],
    request: _Request,
    rules: Sequence[RepeatRules | None],
    conflict: IdempotencyConflict,
) -> int | None:
    """Returns the first job's id if `request` is a repeat, and otherwise None. The jobs' ids are consecutive.

    `rules` has an item for each job, which is None if no task has made the job.
    """
    # The jobs that have the same task and take the same settings from it, by position.
    groups: dict[tuple[str, tuple[str, ...]], dict[int, RepeatRules]] = {}
    for at, (job, own) in enumerate(zip(_jobs(request), rules, strict=True)):
        if own is not None:
            groups.setdefault((job.handler, own.own_settings), {})[at] = own
    if not groups or conflict.metadata.get("differs") == "jobs" or any(job.key for job in _jobs(request)):
        return None
    first_id = int(conflict.metadata["first_job_id"])
    # The caller's grant may not include the queue that the task had before. The request then keeps its new queue, and
    # the node must name that as the only difference. The node names the differences of only one job, so a batch first
    # tries the stored queue, and keeps its new queue only if permission is denied.
    keeps_queue = len(rules) == 1
    try:
        if not keeps_queue:
            # If only settings have changed, it is enough to read one job of each group.
            try:
                if (again := await _as_stored(read, request, first_id, groups.values(), keeps_queue=False)) is None:
                    return None
                return _first_id(await send(again))
            except (IdempotencyConflict, PermissionDenied) as refusal:
                keeps_queue = isinstance(refusal, PermissionDenied)
        singly = [{at: own} for group in groups.values() for at, own in group.items()]
        again = await _as_stored(read, request, first_id, singly, keeps_queue=keeps_queue)
        return None if again is None else _first_id(await send(again))
    except IdempotencyConflict as remaining:
        allowed = {name for own in rules if own is not None for name in own.deducted}
        differing = set(remaining.metadata.get("differs", "").split(", "))
        return first_id if differing <= (allowed | {"queue"} if keeps_queue else allowed) else None
    except (JobNotFound, InvalidField):
        # A job has been removed, or its stored settings do not go with the other settings of this request.
        return None


async def _as_stored(
    read: _Read, request: _Request, first_id: int, groups: Iterable[dict[int, RepeatRules]], *, keeps_queue: bool
) -> _Request | None:
    """Returns a copy of the request in which each group of jobs has the stored settings of the group's first job.

    That job also gets its stored payload. Returns None if it differs from the stored job in something that must match.
    """
    again = copy.deepcopy(request)
    jobs = _jobs(again)
    for group in groups:
        at, rules = next(iter(group.items()))
        try:
            stored = await read(first_id + at)
        except JobNotFound as error:
            if not removed.has_succeeded(error):
                raise
            continue
        has_other_queue = "queue" in rules.own_settings and (jobs[at].queue or "default") != stored.queue
        if has_other_queue or not has_equal_arguments(jobs[at], rules, stored):
            return None
        jobs[at].payload = stored.payload
        kept = {*rules.own_settings, "queue"} if keeps_queue else {*rules.own_settings}
        # Labels are merged, so each label is kept or replaced by itself.
        names = {*TASK_SETTINGS} - kept | {"labels"}
        settings = job_pb2.Job(**{field.name: value for field, value in stored.ListFields() if field.name in names})
        for job in map(jobs.__getitem__, group):
            own_labels = {key: value for key, value in job.labels.items() if f"labels.{key}" in kept}
            for name in names:
                job.ClearField(name)
            job.MergeFrom(settings)
            job.labels.update(own_labels)
    return again


def _jobs(request: _Request) -> Sequence[job_pb2.Job]:
    return [request.job] if isinstance(request, job_pb2.CreateJobRequest) else request.jobs


def _first_id(response: Any) -> int:
    return int(response.job.id if isinstance(response, job_pb2.CreateJobResponse) else response.job_ids[0])
