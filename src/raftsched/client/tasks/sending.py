"""Delivers the jobs of tasks to the cluster.

Every send builds an `Outgoing` and passes it to a `Sender`, which decides when to deliver it. connection.py
provides the client for the delivery.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Protocol

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import IdempotencyConflict, InvalidField, RaftschedError
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages import convert
from raftsched.client.messages.batches import Batcher
from raftsched.client.messages.convert_schedules import lacks_time_zone
from raftsched.client.messages.default_retry import DefaultRetry
from raftsched.client.messages.fields import counted_from, within
from raftsched.client.messages.task_payloads import attach_rules, retry_source_of, rules_of
from raftsched.client.tasks.connection import Connected
from raftsched.client.transport import request_ids
from raftsched.client.transport.creates import create_or_repeat, create_with_other_defaults, stored_job
from raftsched.client.transport.repeats import first_id_of_repeat
from raftsched.client.types.values import JobSpec
from raftsched.v1 import job_pb2


class NotSentYet(RaftschedError):
    """The job has no id yet, because its sender has deferred it, for example until a transaction commits."""

    default_reason = "NOT_SENT_YET"


class Outgoing:
    """The jobs of one send, as passed to a Sender. `job_ids` is None until they are delivered.

    Each spec has its namespace set and its payload encoded as bytes. Delivering them again with `request_id` creates no
    duplicates.
    """

    def __init__(self, specs: Sequence[JobSpec], request_id: str, origin: "Origin") -> None:
        self.specs = tuple(specs)
        self.request_id = request_id
        self.job_ids: Sequence[int] | None = None
        # The positions of the delivered specs that made no job, because of their job keys.
        self.merged: set[int] = set()
        self.origin = origin

    def deliver(self) -> None:
        """Registers the jobs with their application's client, and sets `job_ids`."""
        self.job_ids = AppRpc(self.origin).send(self._create, self.request_id, ClientPart)
        request_ids.succeeded(self.request_id)

    async def adeliver(self) -> None:
        """The awaitable form of `deliver`, for any event loop."""
        self.job_ids = await AppRpc(self.origin).asend(self._create, self.request_id, ClientPart)
        request_ids.succeeded(self.request_id)

    async def _create(self, client: ClientPart) -> Sequence[int]:
        if len(self.specs) == 1:
            create = ClientRpc(client).create
            response = await create_or_repeat(client, create, self._single_request(client))
            self.merged = {0} if response.merged else set()
            return [response.job.id]
        # The batches and their request ids are those of `Client.create_many`.
        ids: list[int] = []
        try:
            for number, batch in enumerate(self._batches(client)):
                batch.request_id = f"{self.request_id}/{number}"
                with counted_from(len(ids)):
                    ids += await self._create_batch(client, batch, len(ids))
        except RaftschedError as error:
            error.created_ids, error.request_id = tuple(ids), self.request_id
            raise
        return ids

    def _batches(self, client: ClientPart) -> Iterator[job_pb2.BatchCreateJobsRequest]:
        batcher = Batcher(client.namespace)
        yield from (full for full in map(batcher.add, self.specs) if full is not None)
        if self.specs:
            yield batcher.batch

    async def _create_batch(
        self, client: ClientPart, batch: job_pb2.BatchCreateJobsRequest, first: int
    ) -> Sequence[int]:
        """Registers the jobs of the specs from the position `first` on, and returns their ids."""
        call = partial(ClientRpc(client).mutate, lambda stubs: stubs.jobs.BatchCreateJobs)
        send = partial(create_or_repeat, client, call)
        try:
            response = await send(batch)
        except IdempotencyConflict as conflict:
            payloads = [spec.payload for spec in self.specs[first : first + len(batch.jobs)]]
            rules = [*map(rules_of, payloads)]
            first_id = await first_id_of_repeat(partial(stored_job, client), send, batch, rules, conflict)
            if first_id is not None:
                return range(first_id, first_id + len(batch.jobs))
            response = await create_with_other_defaults(
                client, conflict, call, batch, [*map(retry_source_of, payloads)]
            )
        self.merged.update(at for at, is_merged in enumerate(response.merged, first) if is_merged)
        return response.job_ids

    def _single_request(self, client: ClientPart) -> job_pb2.CreateJobRequest:
        """Returns the request for a send of exactly one job."""
        with within("job"):
            job = convert.job_message(self.specs[0], client.namespace)
        return job_pb2.CreateJobRequest(job=attach_rules(job, self.specs[0].payload), request_id=self.request_id)


class Sender(Protocol):
    """Decides when and how jobs reach the cluster: immediately, after a commit, or through a transactional outbox."""

    def send(self, outgoing: Outgoing) -> None: ...

    async def asend(self, outgoing: Outgoing) -> None: ...


class DirectSender:
    """The default Sender, which delivers immediately."""

    @property
    def _delivers_once(self) -> bool:
        """Whether generated ids may be released. An application's own sender may store them, and deliver again."""
        return type(self) is DirectSender

    def send(self, outgoing: Outgoing) -> None:
        outgoing.deliver()

    async def asend(self, outgoing: Outgoing) -> None:
        await outgoing.adeliver()


class Origin(Connected):
    """The application that a send comes from. `sender` applies to every send that names no other."""

    sender: Sender = DirectSender()
    # The time zone of a `cron` that names none, which a framework integration may set. Empty means UTC.
    _time_zone = ""
    # If it is not empty, such a `cron` is refused with this advice instead.
    _time_zone_advice = ""
    # The policies of tasks without one. Tasks look them up at each use, because a framework integration may set them
    # after tasks have been defined.
    _default_retry = DefaultRetry()

    def _with_time_zone(self, schedule: JobSpec | None) -> JobSpec | None:
        if schedule is None or not lacks_time_zone(schedule):
            return schedule
        if self._time_zone_advice:
            raise InvalidField(f"the cron of {schedule.handler} has none: {self._time_zone_advice}", field="time_zone")
        return replace(schedule, time_zone=self._time_zone)

    def _releasable_id(self, sender: Sender | None = None) -> str | None:
        """Returns a new request id that is released after its delivery, or None if the sender may need it longer."""
        delivers_once = getattr(self.sender if sender is None else sender, "_delivers_once", False)
        return self._request_ids.new() if delivers_once else None
