"""Sends the changes of named schedules: ChangeSchedules requests, and the Apply requests in old rows of an outbox."""

from collections import deque
from collections.abc import Sequence
from functools import partial

from raftsched.client.calls.coalescing import BULK_REQUESTS, Bulk, Pending
from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import IdempotencyConflict, InvalidField, RaftschedError
from raftsched.client.messages.task_payloads import RetrySource
from raftsched.client.transport import request_ids
from raftsched.client.transport.default_repeats import repeat_with_other_defaults
from raftsched.v1 import apply_pb2, job_pb2

# The extra time that a call gets for each of its changes.
_WORK_S = 0.002


async def change_schedules(
    client: ClientPart,
    request: job_pb2.ChangeSchedulesRequest,
    sources: Sequence[RetrySource],
) -> Sequence[job_pb2.ScheduleResult]:
    """Makes the changes, and returns their results.

    `sources` says where the retry policy of each change comes from; it is "own" for a change that saves nothing.
    """

    async def read(at: int) -> job_pb2.Job:
        name = job_pb2.JobName(namespace=request.namespace, name=request.changes[at].save.name)
        lookup = job_pb2.GetJobRequest(name=name, read=client._read(linearizable=True))
        return (await client._call(lambda stubs: stubs.jobs.GetJob, lookup)).job

    send = partial(_send, client)
    try:
        return await send(request)
    except IdempotencyConflict as conflict:
        return await repeat_with_other_defaults(conflict, send, request, jobs_of=_saves, sources=sources, read=read)


def _saves(request: job_pb2.ChangeSchedulesRequest) -> list[job_pb2.Job]:
    return [change.save for change in request.changes]


def _stored_source(change: job_pb2.ScheduleChange) -> RetrySource:
    """A stored change does not say where its policy comes from. Any that `using` has not given may be a default."""
    is_given = "retry" in change.own_settings and change.save.HasField("retry")
    return "own" if is_given or not change.HasField("save") else "usual"


async def _send(client: ClientPart, request: job_pb2.ChangeSchedulesRequest) -> Sequence[job_pb2.ScheduleResult]:
    if len(request.changes) > 1:
        work_s = _WORK_S * len(request.changes)
        return (await client._mutate(lambda stubs: stubs.jobs.ChangeSchedules, request, work_s)).results
    return [await _change_one(client, request)]


async def _change_one(client: ClientPart, request: job_pb2.ChangeSchedulesRequest) -> job_pb2.ScheduleResult:
    """A removal by prefix takes a call for each page, and its result counts them all."""
    removed, page = 0, request
    while (result := (await client._change_schedule(page)).results[0]).next_page_token:
        removed += result.removed
        page = job_pb2.ChangeSchedulesRequest.FromString(request.SerializeToString())
        page.changes[0].page_token = result.next_page_token
    request_ids.succeeded(request.request_id)
    if removed:
        result.existed, result.removed = True, result.removed + removed
    return result


async def _change_by_apply(client: ClientPart, request: apply_pb2.ApplyRequest) -> job_pb2.ScheduleResult:
    """Makes a change that an outbox has stored as an Apply request."""
    try:
        results = (await client._mutate(lambda stubs: stubs.apply.Apply, request)).results
    except InvalidField as error:
        error.field = error.field.replace("jobs[0]", "changes[0].save", 1)
        raise
    return job_pb2.ScheduleResult(existed=any(one.outcome != apply_pb2.ENSURE_OUTCOME_CREATED for one in results))


async def change_each(client: ClientPart, changes: Sequence[Pending]) -> None:
    """Sends stored requests of one change each, in any order, and sets their outcomes. A refusal affects no other.

    If the cluster is unavailable for the client's timeout, that error is raised, and later requests are not tried.
    """
    queue = deque(one for one in changes if _can_share_a_call(one.request))
    while len(together := Bulk.take(queue, BULK_REQUESTS)) > 1:
        sends = Bulk(Pending(job_pb2.Send(change_schedules=one.request)) for one in together)
        try:
            await client._creates.call_bulk(sends, client._timeout_s)
        except RaftschedError as error:
            if error.retryable:
                raise
        finally:
            for one, send in zip(together, sends, strict=True):
                if send.response is not None:
                    one.succeed(send.response.results[0])
                    client._index = max(client._index, send.response.index)
    for one in (one for one in changes if not one.is_final):
        try:
            if isinstance(one.request, apply_pb2.ApplyRequest):
                one.succeed(await _change_by_apply(client, one.request))
            else:
                sources = [*map(_stored_source, one.request.changes)]
                one.succeed((await change_schedules(client, one.request, sources))[0])
        except RaftschedError as error:
            one.fail(error)
            if error.retryable:
                raise


def _can_share_a_call(request: job_pb2.ChangeSchedulesRequest | apply_pb2.ApplyRequest) -> bool:
    return isinstance(request, job_pb2.ChangeSchedulesRequest) and not request.changes[0].remove_all
