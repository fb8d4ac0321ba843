"""Creates jobs that have separate request ids in few bulk calls, each job with an outcome of its own."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import nullcontext
from functools import partial
from itertools import chain, groupby
from operator import itemgetter
from typing import Any, TypeVar

from raftsched.client import tracing
from raftsched.client.calls.coalescing import BULK_BYTES, BULK_REQUESTS
from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import IdempotencyConflict, RaftschedError, from_refusal
from raftsched.client.transport.compatibility import is_unknown_field
from raftsched.client.transport.delays import create_on_any_release, without_rules
from raftsched.client.transport.failover import error_of, final_error, more_informative
from raftsched.client.transport.network import was_never_sent
from raftsched.client.transport.stubs import Stubs
from raftsched.v1 import job_pb2

T = TypeVar("T")
# A job key with its scope: the namespace, the handler and the key.
ScopedKey = tuple[str, str, str]


class Creation:
    """A request, and what is known about its outcome.

    `job_id` is set once the job is registered. Otherwise `error` is the most informative error so far, or None if no
    node has seen the request. The outcome is final unless that error is retryable.
    """

    __slots__ = ("error", "job_id", "merged", "request")

    def __init__(self, request: job_pb2.CreateJobRequest) -> None:
        self.request = request
        self.job_id: int | None = None
        self.merged = False
        self.error: RaftschedError | None = None

    @property
    def is_final(self) -> bool:
        return self.job_id is not None or (self.error is not None and not self.error.retryable)

    def succeed(self, response: job_pb2.CreateJobResponse) -> None:
        self.job_id, self.merged = response.job.id, response.merged

    def fail(self, error: RaftschedError) -> None:
        if error.retryable:
            self.error = more_informative(error, self.error, mutates=True)
        else:
            self.error = final_error(error, self.error, mutates=True)


async def create_together(client: ClientPart, creations: Sequence[Creation]) -> None:
    """Sends the requests, those of one job key in order, and sets their outcomes. A refusal affects no other request.

    If the cluster is unavailable for the client's timeout, that error is raised, and later requests are not tried.
    """
    waves = key_waves(creations, lambda one: one.request.job)
    for together in chain.from_iterable(map(_bulks, waves)):
        if len(together) > 1:
            request = job_pb2.BulkCreateJobsRequest(requests=[one.request for one in together])
            try:
                with tracing.spans.call(request) if tracing.spans else nullcontext():
                    await client._pool.call(
                        lambda stubs: partial(_attempt, client, stubs, together),  # noqa: B023
                        request,
                        timeout_s=client._timeout_s,
                        mutates=True,
                    )
            except RaftschedError as error:
                # A non-retryable error concerns the bulk call itself, for example on a node whose release lacks that
                # call. Each request is then sent singly below.
                if error.retryable:
                    raise
        for one in together:
            if one.job_id is None and (not one.is_final or _may_succeed_alone(one.error)):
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


async def _create_alone(client: ClientPart, creation: Creation) -> None:
    """Sends one request, and sets its outcome. Raises only if the cluster is unavailable."""
    if creation.is_final:
        creation.error = None
    try:
        creation.succeed(await create_on_any_release(client, client._create, creation.request))
    except RaftschedError as error:
        creation.fail(error)
        if error.retryable:
            raise


def _may_succeed_alone(error: RaftschedError | None) -> bool:
    """Whether `create_on_any_release` may overcome the error, by adapting the request or recognizing a repeat."""
    return error is not None and (is_unknown_field(error) or isinstance(error, IdempotencyConflict))


def _bulks(creations: Sequence[Creation]) -> Iterator[list[Creation]]:
    together: list[Creation] = []
    size = 0
    for one in creations:
        size += (own_size := one.request.ByteSize())
        if together and (size > BULK_BYTES or len(together) == BULK_REQUESTS):
            yield together
            together, size = [], own_size
        together.append(one)
    yield together


async def _attempt(client: ClientPart, stubs: Stubs, together: list[Creation], _all: object, **options: Any) -> None:
    """Sends the requests without a final outcome to one node. Raises a retryable error if some need another attempt."""
    left = [one for one in together if not one.is_final]
    request = job_pb2.BulkCreateJobsRequest(requests=[without_rules(one.request) for one in left])
    try:
        response = await stubs.jobs.BulkCreateJobs(request, **options)
    except RaftschedError as failure:
        if failure.retryable and not was_never_sent(failure):
            for one in left:
                one.fail(error_of(failure, mutates=True))
        raise
    again: RaftschedError | None = None
    for one, outcome in zip(left, response.outcomes, strict=True):
        if outcome.HasField("created"):
            one.succeed(outcome.created)
            client._index = max(client._index, outcome.created.index)
        else:
            one.fail(error := from_refusal(outcome.error))
            client._refused(error, one.request.request_id)
            if error.retryable:
                again = more_informative(error, again, mutates=True)
    if again is not None:
        raise again
