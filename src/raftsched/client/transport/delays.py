"""Sends jobs with relative delays to nodes of release 0.1.0, which accept only absolute times.

The client converts each delay with its own clock. A repeated request must carry the same times as the original, or the
node reports an idempotency conflict. The client therefore recovers the original times from the job that the request_id
created.
"""

import contextlib
import copy
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TypeVar, cast

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import DeadlineExceeded, IdempotencyConflict, JobNotFound, NodeTooOld
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.convert_schedules import recurrence
from raftsched.client.messages.fields import duration_value, set_time, time_value
from raftsched.client.messages.task_payloads import RetrySource, attached_rules, has_rules
from raftsched.client.transport import blocking
from raftsched.client.transport.default_repeats import repeat_with_other_defaults
from raftsched.client.transport.repeats import first_id_of_repeat
from raftsched.client.transport.stubs import Response
from raftsched.v1 import job_pb2, workflow_pb2

_DELAYS = ("delay", "start_delay", "end_delay")
# The maximum plausible gap between the client reading its clock and the node creating the job, including clock skew.
_MAX_CREATE_LAG = timedelta(minutes=1)

_Create = job_pb2.CreateJobRequest | job_pb2.BatchCreateJobsRequest | workflow_pb2.CreateWorkflowRequest
_WithJobs = _Create | job_pb2.UpdateJobRequest | job_pb2.PreviewScheduleRequest
Create = TypeVar("Create", bound=_Create)
WithJobs = TypeVar("WithJobs", bound=_WithJobs)


async def create_on_any_release(
    client: ClientPart,
    send: Callable[[Create], Awaitable[Response]],
    request: Create,
    sources: Sequence[RetrySource] = (),
) -> Response:
    """Sends a request that creates a job, a batch or a workflow. If the node rejects delays, retries with times.

    A node refuses a request id that is reused for a different request. But two sends of a task may differ harmlessly,
    as in the order of a set. So if the refused request is a single send of a task, `repeats.py` checks whether it
    repeats the first request. If it does, the first request's job is returned. Any other request may differ from the
    first in the default retry policy, if `sources` says where the policy of each job comes from.
    """
    if not (isinstance(request, job_pb2.CreateJobRequest) and has_rules(request.job)):
        try:
            return await _create_with_any_delays(client, send, request)
        except IdempotencyConflict as conflict:
            return await create_with_other_defaults(client, conflict, send, request, sources)
    bare = without_rules(request)
    try:
        return await _create_with_any_delays(client, send, cast("Create", bare))
    except IdempotencyConflict as conflict:
        read, again = partial(stored_job, client), partial(_create_with_any_delays, client, send)
        rules = attached_rules(request.job)
        if (job_id := await first_id_of_repeat(read, again, bare, [rules], conflict)) is None:
            return await create_with_other_defaults(client, conflict, send, cast("Create", bare), [rules.retry_source])
    return cast("Response", job_pb2.CreateJobResponse(job=await read(job_id), existed=True))


async def create_with_other_defaults(
    client: ClientPart,
    conflict: IdempotencyConflict,
    send: Callable[[Create], Awaitable[Response]],
    request: Create,
    sources: Sequence[RetrySource],
) -> Response:
    """Applies `repeat_with_other_defaults` to a create that has met `conflict`."""

    async def read(at: int) -> job_pb2.Job:
        # Sends with job keys may have joined older jobs, so that only the first id is known.
        is_keyed = any(job.key for job in _jobs(request))
        return await stored_job(client, int(conflict.metadata["first_job_id"]) + (0 if is_keyed else at))

    again = partial(_create_with_any_delays, client, send)
    return await repeat_with_other_defaults(conflict, again, request, jobs_of=_jobs, sources=sources, read=read)


def without_rules(request: job_pb2.CreateJobRequest) -> job_pb2.CreateJobRequest:
    """Returns a copy without the task's RepeatRules.

    These rules say in what two sends with one request id may differ. Inside the client, they travel in the job's field
    `wait_reason`. Nodes have no use for them, and 0.1.0 does not know that field.
    """
    bare = job_pb2.CreateJobRequest(job=request.job, request_id=request.request_id)
    bare.job.ClearField("wait_reason")
    return bare


async def _create_with_any_delays(
    client: ClientPart, send: Callable[[Create], Awaitable[Response]], request: Create
) -> Response:
    began_s = blocking.now_s()
    try:
        return await send(request)
    except NodeTooOld as refusal:
        if refusal.field.rpartition(".")[2] not in _DELAYS:
            raise
    async with rest_of_timeout(client, began_s, request.request_id):
        return await _create_with_times(client, send, request)


@contextlib.asynccontextmanager
async def rest_of_timeout(client: ClientPart, began_s: float, request_id: str) -> AsyncIterator[None]:
    """Limits a call's follow-up requests to the rest of its timeout. Raises DeadlineExceeded."""
    try:
        async with blocking.timeout(began_s + ClientRpc(client).timeout_s - blocking.now_s()):
            yield
    except TimeoutError as timeout:
        blocking.reraise_if_from_application(timeout)
        error = DeadlineExceeded()
        error.request_id = request_id
        raise error from None


async def _create_with_times(
    client: ClientPart, send: Callable[[Create], Awaitable[Response]], request: Create
) -> Response:
    try:
        return await send(with_times(request, datetime.now(UTC)))
    except IdempotencyConflict as conflict:
        then = await _original_now(client, request, int(conflict.metadata["first_job_id"]))
        if then is None:
            raise
    try:
        return await send(with_times(request, then))
    except IdempotencyConflict as conflict:
        # The request id conflicts even with the times recovered from the stored job. The request may still be a repeat:
        # the original may have gone to a newer node with its delays unconverted, or its run time may have passed before
        # it arrived. For jobs, the node adds "differs" to the error's metadata if a requested job differs from the
        # stored one, so without that key this is a true repeat. For workflows the node gives no such hint, so the
        # conflict is raised.
        if "differs" in conflict.metadata or isinstance(request, workflow_pb2.CreateWorkflowRequest):
            raise
        first = int(conflict.metadata["first_job_id"])
    if isinstance(request, job_pb2.BatchCreateJobsRequest):
        ids = range(first, first + len(request.jobs))
        return cast("Response", job_pb2.BatchCreateJobsResponse(job_ids=ids, existed=True))
    return cast("Response", job_pb2.CreateJobResponse(job=await stored_job(client, first), existed=True))


async def stored_job(client: ClientPart, job_id: int) -> job_pb2.Job:
    """Reads the job linearizably. Raises JobNotFound."""
    request = job_pb2.GetJobRequest(id=job_id, read=ClientRpc(client).read_options(True))
    response = await ClientRpc(client).call(lambda stubs: stubs.jobs.GetJob, request)
    return response.job


def with_times(request: WithJobs, now: datetime) -> WithJobs:
    """Returns a copy of the request with each delay converted to an absolute time, counted from `now`."""
    timed = copy.deepcopy(request)
    for job in _jobs(timed):
        if job.HasField("delay"):
            set_time(job.run_at, now + duration_value(job.delay), "delay")
        if job.HasField("interval") and not duration_value(job.start_delay):
            # A zero delay needs no time, because an interval starts now by default, by the node's clock.
            job.ClearField("start_delay")
        for bound, field in (("start", "start_delay"), ("end", "end_delay")):
            if job.HasField(field):
                set_time(getattr(recurrence(job), bound), now + duration_value(getattr(job, field)), bound)
                job.ClearField(field)
    return timed


def _jobs(request: _WithJobs) -> Sequence[job_pb2.Job]:
    if isinstance(request, workflow_pb2.CreateWorkflowRequest):
        return [node.job for node in request.nodes]
    return request.jobs if isinstance(request, job_pb2.BatchCreateJobsRequest) else [request.job]


def _counts_from_client(job: job_pb2.Job) -> bool:
    """Whether `with_times` gives the job a time that depends on the client's clock."""
    has_start = bool(duration_value(job.start_delay)) if job.HasField("interval") else job.HasField("start_delay")
    return has_start or job.HasField("delay") or job.HasField("end_delay")


async def _original_now(client: ClientPart, request: _WithJobs, first_job_id: int) -> datetime | None:
    """Recovers the `now` from which the original request counted its delays.

    It subtracts a requested delay from the time that the stored job has for it. Returns None if no delay depends on the
    client's clock, if the job is gone, or if the result is more than `_MAX_CREATE_LAG` away from the job's creation
    time, in which case the original request had other delays.
    """
    counting = (pair for pair in enumerate(_jobs(request), first_job_id) if _counts_from_client(pair[1]))
    job_id, job = next(counting, (0, None))
    if job is None:
        return None
    try:
        stored = await stored_job(client, job_id)
    except JobNotFound:
        return None
    start = stored.cron.start if stored.HasField("cron") else stored.next_run_time
    times = {"delay": stored.run_at, "end_delay": recurrence(stored).end, "start_delay": start}
    field = next(filter(job.HasField, times))
    then, created = time_value(times[field]) - duration_value(getattr(job, field)), time_value(stored.create_time)
    if field == "start_delay" and stored.HasField("interval"):
        # An interval job stores only its next tick, so step back by the whole intervals that have passed.
        every = duration_value(stored.interval.every)
        then -= max(0, round((then - created) / every)) * every
    return then if abs(then - created) <= _MAX_CREATE_LAG else None
