"""A task's named schedules, such as one for each user, and their changes as values that can wait for a commit.

Each change is one Apply request. Every named schedule is the only resource of an application of its own, so a prune
removes exactly that schedule. Unlike a cancel, a prune is accepted during a run, and lets the run finish. Workers never
touch these jobs, because they manage only the applications whose names begin with "tasks".
"""

import asyncio
import contextlib
from collections.abc import Mapping
from functools import partial
from typing import Any, Generic, ParamSpec, Protocol, runtime_checkable

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import CannotCallHere, DeadlineExceeded, InvalidField
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages import convert
from raftsched.client.messages.fields import build, checked_request_id, require
from raftsched.client.tasks.body import Body
from raftsched.client.tasks.names import with_task_name
from raftsched.client.tasks.sending import DirectSender, Origin, Sender
from raftsched.client.transport import blocking
from raftsched.client.transport.lazy import LoopLocal
from raftsched.client.transport.slots import Slots
from raftsched.client.types.values import JobSpec
from raftsched.common.schedule_owners import application_of
from raftsched.v1 import apply_pb2

P = ParamSpec("P")

# Unlike sends, changes share no call, and a node plans them almost one by one. With the concurrency of sends, they
# would time out in its queue. So the others wait here, before their timeouts begin, and without a send's slot.
# The limit applies to each event loop, and to all threads and greenlets together.
CHANGES_AT_ONCE = 16
_loop_slots = LoopLocal(lambda: asyncio.Semaphore(CHANGES_AT_ONCE))
_thread_slots = Slots(CHANGES_AT_ONCE)
# A thread waits at most this long for its slot. An outage ends the wait much sooner, through the circuit breaker.
_SLOT_WAIT_S = 30.0


def job_name_of(task: str, name: str) -> str:
    """Returns the name of a schedule's job. No task's name contains "@", so two tasks never share a job."""
    require(name, str, "name")
    if not (name and name.isprintable()):
        raise InvalidField("must be one or more printable characters", field="name")
    return f"{task}@{name}"


class NamedSchedule(Generic[P]):
    """The name and timing of one of a task's schedules, as returned by `Task.recurring`."""

    def __init__(
        self,
        origin: Origin,
        body: Body,
        job_name: str,
        settings: Mapping[str, Any],
        request_id: str | None,
        sender: Sender | None,
    ) -> None:
        # The name with which `Client.get`, `Client.pause` and the command line find the schedule's job.
        self.job_name = job_name
        self._origin = origin
        self._body = body
        self._settings = settings
        self._request_id = request_id
        self._sender = sender

    def __repr__(self) -> str:
        return f"<NamedSchedule {self.job_name}>"

    def schedule(self, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Creates the schedule, or updates it to these arguments, this timing and the task's current settings.

        A repeat without a difference changes nothing, and keeps the phase of an interval. A run in progress keeps its
        arguments, and a paused schedule stays paused. Arguments, errors and the timeout are those of `Task.send`.
        Many concurrent calls take turns before their timeouts begin; a thread waits up to 30 s for its turn.

        A schedule that has reached `max_runs` restarts, and counts from zero, if its ticks change or the limit is
        raised or removed. A relative `start` or `end` counts from the first call that gave that value, so renew a
        schedule with an absolute `end`.

        With `using(request_id=...)`, the repeat of a call that has changed the schedule does not undo later calls. A
        call that changes nothing is remembered only if it goes through an outbox.

        In Django, the change waits for the commit or goes through the outbox, like a send. An application's own Sender
        cannot carry it, so that raises CannotCallHere.
        """
        self.prepare(*args, **kwargs).submit(self._sender)

    async def aschedule(self, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """The awaitable form of `schedule`, for any event loop."""
        await self.prepare(*args, **kwargs).asubmit(self._sender)

    def prepare(self, /, *args: P.args, **kwargs: P.kwargs) -> "OutgoingSchedule":
        """Checks and encodes a call of `schedule` for SQLAlchemy's `Outbox.add`. Raises InvalidField."""
        handler, payload = self._body.name, self._body.codec.encode_arguments(args, kwargs)
        spec = JobSpec(handler, name=self.job_name, payload=payload, content_type="application/json", **self._settings)
        return OutgoingSchedule(
            self._origin, handler, self.job_name, self._origin._with_time_zone(spec), self._request_id
        )


class OutgoingSchedule:
    """The change of a named schedule, as passed to a sender or an outbox. Without a `spec`, it removes the schedule."""

    def __init__(
        self, origin: Origin, handler: str, job_name: str, spec: JobSpec | None, request_id: str | None
    ) -> None:
        self.origin = origin
        self.handler = handler
        self.job_name = job_name
        self.spec = spec
        # Identifies the change while it waits for a commit. The cluster gets the id in `request`.
        self.request_id = checked_request_id(None)
        self.request = build(
            apply_pb2.ApplyRequest,
            namespace=origin.namespace,
            application=application_of(job_name),
            prune=spec is None,
            request_id=request_id,
        )
        if spec is not None:
            self.request.jobs.append(convert.job_message(spec, origin.namespace))

    def submit(self, sender: Sender | None) -> None:
        """Defers or delivers the change. None stands for the application's sender."""
        if not ((deferring := self._deferring(sender)) and deferring.defer_schedule(self)):
            self.deliver()

    async def asubmit(self, sender: Sender | None) -> None:
        if not ((deferring := self._deferring(sender)) and await deferring.adefer_schedule(self)):
            async with _loop_slots.get():
                await AppRpc(self.origin).asend(partial(deliver_change, self.request), part=ClientPart)

    def deliver(self) -> None:
        with contextlib.ExitStack() as held:
            blocking.run(_take_thread_slot(held))
            AppRpc(self.origin).send(partial(deliver_change, self.request), part=ClientPart)

    def _deferring(self, sender: Sender | None) -> "ScheduleSender | None":
        """Returns the sender if it can defer the change. Refuses one that would hold back sends, but not schedules."""
        sender = self.origin.sender if sender is None else sender
        if isinstance(sender, ScheduleSender):
            return sender
        if isinstance(sender, DirectSender):
            return None
        raise CannotCallHere(
            f"the sender {type(sender).__name__} cannot carry a change of the schedule {self.job_name}: make the change"
            " after your commit, with task.using(sender=DirectSender())."
        )


async def _take_thread_slot(held: contextlib.ExitStack) -> None:
    """Waits for a slot, which `held` releases. It is a coroutine because Slots can wait only inside `blocking.run`."""
    if not held.enter_context(_thread_slots.slot(_SLOT_WAIT_S, 2 * _SLOT_WAIT_S)):
        raise DeadlineExceeded("nothing was sent, because earlier changes of schedules still wait for the cluster")


async def deliver_change(request: apply_pb2.ApplyRequest, client: ClientPart) -> None:
    """Makes the change. A request without an id gets one, which a retry then reuses."""
    if not request.request_id:
        request.request_id = ClientRpc(client).request_id(None, may_write_nothing=True)
    try:
        await ClientRpc(client).mutate(lambda stubs: stubs.apply.Apply, request)
    except InvalidField as error:
        with_task_name(error, ["job"])
        raise


@runtime_checkable
class ScheduleSender(Protocol):
    """A Sender that can defer changes of named schedules too."""

    def defer_schedule(self, change: OutgoingSchedule) -> bool:
        """Returns False if the caller must deliver the change now. Raises CannotCallHere like a send."""

    async def adefer_schedule(self, change: OutgoingSchedule) -> bool: ...
