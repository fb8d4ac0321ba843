"""Orders a list of single creates by their job keys, and passes them to the coalescer in few bulk calls."""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext
from functools import partial
from itertools import groupby
from operator import itemgetter
from typing import TypeVar

from raftsched.client import tracing
from raftsched.client.calls.coalescing import BULK_REQUESTS, Bulk, Pending, new_send
from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import IdempotencyConflict, RaftschedError
from raftsched.client.transport.creates import create_or_repeat, without_rules
from raftsched.v1 import job_pb2

T = TypeVar("T")
# A job key with its scope: the namespace, the handler and the key.
ScopedKey = tuple[str, str, str]


async def create_together(client: ClientPart, creations: Sequence[Pending]) -> None:
    """Sends CreateJobRequests, those of one job key in order, and sets their outcomes. A refusal affects no other.

    If the cluster is unavailable for the client's timeout, that error is raised, and later requests are not tried.
    """
    for wave in map(deque, key_waves(creations, lambda one: one.request.job)):
        while together := Bulk.take(wave, BULK_REQUESTS):
            if len(together) > 1:
                await _create_in_bulk(client, together)
            for one in together:
                if not one.is_final:
                    await _create_alone(client, one)


def scoped_key(job: job_pb2.Job) -> ScopedKey | None:
    return (job.namespace or "default", job.handler, job.key) if job.key else None


def key_waves(sends: Sequence[T], job_of: Callable[[T], job_pb2.Job]) -> Iterable[list[T]]:
    """Groups sends into waves, each of which must be complete before the next. Sends without a key are in the first.

    A node decides a bulk call in order, but a request that alone needs a retry then arrives after newer ones. In a
    series of sends with the same key, queue and policies, either the first or the last determines the job's arguments.
    So these two get waves of their own, and all between them share one.
    """
    by_key: dict[ScopedKey, list[tuple[int, object]]] = {}
    for position, job in enumerate(map(job_of, sends)):
        if key := scoped_key(job):
            by_key.setdefault(key, []).append((position, (job.queue, job.if_waiting, job.if_running)))
    wave_of: dict[int, int] = {}
    for of_key in by_key.values():
        series = ([position for position, _ in alike] for _, alike in groupby(of_key, itemgetter(1)))
        parts = (part for first, *rest in series for part in ([first], rest[:-1], rest[-1:]) if part)
        wave_of |= {position: wave for wave, part in enumerate(parts) for position in part}
    waves: dict[int, list[T]] = {}
    for position, send in enumerate(sends):
        waves.setdefault(wave_of.get(position, 0), []).append(send)
    return waves.values()


async def _create_in_bulk(client: ClientPart, creations: Bulk) -> None:
    """Sets the outcomes that one bulk call decides. Raises only if the cluster is unavailable."""
    sends = Bulk()
    try:
        with tracing.spans.call(job_pb2.BulkCreateJobsRequest()) if tracing.spans else nullcontext():
            sends += [Pending(new_send(without_rules(one.request), id_only=True)) for one in creations]
            await client._creates.call_bulk(sends, client._timeout_s)
    except RaftschedError as error:
        if error.retryable:
            raise
    finally:
        for one, send in zip(creations, sends, strict=False):
            if send.response is not None:
                one.succeed(send.response)
                client._index = max(client._index, send.response.index)
            elif send.error is not None:
                client._refused(send.error, one.request.request_id)
                # `_create_alone` may recognize a conflicting request as a harmless repeat.
                if not isinstance(send.error, IdempotencyConflict):
                    one.error, one.is_final = send.error, send.is_final


async def _create_alone(client: ClientPart, creation: Pending) -> None:
    """Sends one request, and sets its outcome. Raises only if the cluster is unavailable."""
    try:
        creation.succeed(await create_or_repeat(client, partial(client._create, id_only=True), creation.request))
    except RaftschedError as error:
        creation.fail(error)
        if error.retryable:
            raise
