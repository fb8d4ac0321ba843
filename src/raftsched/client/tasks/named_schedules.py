"""The changes of a task's named schedules, such as one for each user, as values that can wait for a commit."""

import asyncio
import contextvars
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from typing import Protocol, TypeGuard, runtime_checkable

from raftsched.client.calls.part import ClientPart
from raftsched.client.calls.schedule_changes import change_schedules
from raftsched.client.errors import CannotCallHere, InvalidField, RaftschedError
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.batches import BATCH_BYTES
from raftsched.client.messages.fields import checked_request_id, optional_time
from raftsched.client.messages.task_payloads import RetrySource
from raftsched.client.tasks.sending import DirectSender, Origin, Sender
from raftsched.client.types.values import JobSpec
from raftsched.v1 import job_pb2

_BATCH_CHANGES = 10_000
# `aschedule_many` lets other tasks run after this many changes.
_YIELD_EVERY = 100


class OutgoingSchedule:
    """One change of a named schedule that has been prepared, but not sent."""

    __slots__ = ("_make_spec", "change", "next_run_time", "origin", "request_id", "retry_source", "sender")

    def __init__(
        self,
        origin: Origin,
        change: job_pb2.ScheduleChange,
        make_spec: Callable[[], JobSpec] | None,
        request_id: str | None,
        sender: Sender | None,
        retry_source: RetrySource = "own",
    ) -> None:
        self.origin = origin
        self.change = change
        self.retry_source = retry_source
        self._make_spec = make_spec
        # What `Task.using` has given.
        self.request_id, self.sender = request_id, sender
        # Set when a save is deferred: the first run that its timing has, or None if it has none or pauses.
        self.next_run_time: datetime | None = None

    @property
    def spec(self) -> JobSpec | None:
        """The job that a save stores."""
        return self._make_spec() if self._make_spec else None

    def without_spec(self) -> "OutgoingSchedule":
        """Returns a copy that can only be delivered. It keeps few objects alive for the garbage collector to visit."""
        return OutgoingSchedule(self.origin, self.change, None, self.request_id, self.sender, self.retry_source)

    @property
    def job_name(self) -> str:
        """The name of the schedule's job, or the prefix of such names."""
        return f"{self.change.handler}@{self.change.name}"

    def submit(self, sender: Sender | None = None) -> job_pb2.ScheduleResult | None:
        """Makes the change and returns its result, or defers it and returns None."""
        results = ScheduleBatch(self.origin, [self], self.request_id).submit(sender or self.sender)
        return results[0] if results else None

    async def asubmit(self) -> job_pb2.ScheduleResult | None:
        results = await ScheduleBatch(self.origin, [self], self.request_id).asubmit(self.sender)
        return results[0] if results else None

    def next_run_of(self, result: job_pb2.ScheduleResult | None) -> datetime | None:
        return self.next_run_time if result is None else optional_time(result, "next_run_time")


class ScheduleBatch:
    """Changes that take effect in order, as passed to a sender. `first` is the position of the first in its call."""

    def __init__(
        self, origin: Origin, changes: Sequence[OutgoingSchedule], request_id: str | None, first: int | None = None
    ) -> None:
        self.origin = origin
        self.changes = changes
        self.given_id = request_id
        self.first = first
        # Identifies the batch while it waits for a commit. The cluster never gets it.
        self.request_id = f"schedules/{id(self)}"
        # The request for the next attempt, if `assemble` has built it.
        self._assembled: job_pb2.ChangeSchedulesRequest | None = None

    def assemble(self) -> None:
        """Builds the request ahead, so that the node does not wait for that after the previous batch."""
        self._assembled = self._request()

    def _request(self) -> job_pb2.ChangeSchedulesRequest:
        request = job_pb2.ChangeSchedulesRequest(namespace=self.origin.namespace, omit_jobs=self.first is not None)
        request.changes.extend([one.change for one in self.changes])
        return request

    def submit(self, sender: Sender | None) -> Sequence[job_pb2.ScheduleResult]:
        """Delivers the changes, or defers them and returns no results. None stands for the application's sender."""
        return () if self.defer(sender) else self.deliver()

    async def asubmit(self, sender: Sender | None) -> Sequence[job_pb2.ScheduleResult]:
        return () if await self.adefer(sender) else await self.adeliver()

    def defer(self, sender: Sender | None) -> bool:
        return bool((deferring := self._deferring(sender)) and deferring.defer_schedule(self))

    async def adefer(self, sender: Sender | None) -> bool:
        return bool((deferring := self._deferring(sender)) and await deferring.adefer_schedule(self))

    def deliver(self) -> Sequence[job_pb2.ScheduleResult]:
        return AppRpc(self.origin).send(self._change, part=ClientPart)

    async def adeliver(self) -> Sequence[job_pb2.ScheduleResult]:
        return await AppRpc(self.origin).asend(self._change, part=ClientPart)

    async def _change(self, client: ClientPart) -> Sequence[job_pb2.ScheduleResult]:
        # The same id serves every attempt, including one that is repeated because the event loop was blocked.
        self.given_id = self.given_id or ClientRpc(client).request_id(None)
        request, self._assembled = self._assembled or self._request(), None
        request.request_id = self.given_id
        try:
            return await change_schedules(client, request, [one.retry_source for one in self.changes])
        except RaftschedError as error:
            position, is_change, rest = error.field.removeprefix("changes[").partition("]")
            if is_change and position.isdecimal():
                place = "job" if self.first is None else f"changes[{self.first + int(position)}]"
                field = place if rest == ".save" else place + rest.replace(".save.", ".", 1)
                error.field, error.message = field, error.message.replace(error.field, field)
                error.add_note(f"The change of the schedule {self.changes[int(position)].job_name} was refused.")
                if self.first is not None:
                    error.add_note(f"The changes from position {self.first} on may not have been made; repeat them.")
            raise

    def _deferring(self, sender: Sender | None) -> "ScheduleSender | None":
        """Returns the sender if it can defer changes. Refuses one that would hold back sends, but not schedules."""
        sender = self.origin.sender if sender is None else sender
        if _may_defer(sender):
            return sender
        if isinstance(sender, DirectSender):
            return None
        raise CannotCallHere(
            f"the sender {type(sender).__name__} cannot carry a change of the schedule {self.changes[0].job_name}: make"
            " the change after your commit, with task.using(sender=DirectSender())."
        )


@runtime_checkable
class ScheduleSender(Protocol):
    """A Sender that can defer changes of named schedules too."""

    def defer_schedule(self, change: ScheduleBatch) -> bool:
        """Returns False if the caller must deliver the changes now. Raises CannotCallHere like a send."""

    async def adefer_schedule(self, change: ScheduleBatch) -> bool: ...


def _may_defer(sender: Sender) -> TypeGuard[ScheduleSender]:
    return type(sender) is not DirectSender and isinstance(sender, ScheduleSender)


def submit_many(
    origin: Origin, changes: Iterable[OutgoingSchedule], request_id: str | None, sender: Sender | None
) -> None:
    """Implements `schedule_many`. The caller's thread prepares the next batch while another delivers the last."""
    from concurrent.futures import Future, ThreadPoolExecutor

    in_flight: Future[object] | None = None
    with ThreadPoolExecutor(1, "raftsched-schedules") as thread:
        try:
            for batch in filter(None, _batches(origin, changes, request_id, sender)):
                before, in_flight = in_flight, None
                if before is not None:
                    batch.assemble()
                    before.result()
                if len(batch.changes) < _YIELD_EVERY:
                    batch.submit(sender)
                elif not batch.defer(sender):
                    in_flight = thread.submit(contextvars.copy_context().run, batch.deliver)
        finally:
            if in_flight is not None:
                in_flight.result()


async def asubmit_many(
    origin: Origin, changes: Iterable[OutgoingSchedule], request_id: str | None, sender: Sender | None
) -> None:
    in_flight: asyncio.Task[object] | None = None
    try:
        for batch in _batches(origin, changes, request_id, sender):
            if batch is None:
                await asyncio.sleep(0)
                continue
            before, in_flight = in_flight, None
            if before is not None:
                batch.assemble()
                await before
            if not await batch.adefer(sender):
                in_flight = asyncio.create_task(batch.adeliver())
    finally:
        if in_flight is not None:
            await in_flight


def _batches(
    origin: Origin, changes: Iterable[OutgoingSchedule], request_id: str | None, sender: Sender | None
) -> Iterator[ScheduleBatch | None]:
    """Splits the changes into batches. It yields None now and then, so that an event loop can run other tasks."""
    batch: list[OutgoingSchedule] = []
    size_bytes = position = 0
    needs_specs = _may_defer(origin.sender if sender is None else sender)

    def finished() -> ScheduleBatch:
        first = position - len(batch)
        return ScheduleBatch(origin, batch, request_id and checked_request_id(f"{request_id}/{first}"), first)

    for one in changes:
        if not isinstance(one, OutgoingSchedule):
            wanted = "task.recurring(...).prepare(...), or task.prepare_unschedule(...)"
            raise InvalidField(f"is a {type(one).__name__}; give {wanted}", field=f"changes[{position}]")
        if one.origin is not origin or one.request_id not in (None, request_id) or one.sender not in (None, sender):
            advice = "give request_id and sender to schedule_many of the task's own application, for all changes"
            raise InvalidField(advice, field=f"changes[{position}]")
        # A removal by prefix needs a request of its own.
        own_bytes = BATCH_BYTES if one.change.remove_all else one.change.ByteSize()
        if batch and (len(batch) == _BATCH_CHANGES or size_bytes + own_bytes > BATCH_BYTES):
            yield finished()
            batch, size_bytes = [], 0
        batch.append(one if needs_specs else one.without_spec())
        size_bytes, position = size_bytes + own_bytes, position + 1
        if not position % _YIELD_EVERY:
            yield None
    if batch:
        yield finished()
