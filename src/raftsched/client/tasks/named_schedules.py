"""A task's named schedules, such as one for each user, and their changes as values that can wait for a commit.

Each change is one Apply request. Every named schedule is the only resource of an application of its own, so a prune
removes exactly that schedule. Unlike a cancel, a prune is accepted during a run, and lets the run finish. Workers never
touch these jobs, because they manage only the applications whose names begin with "tasks".
"""

import hashlib
import logging
from collections.abc import Mapping
from typing import Any, Generic, ParamSpec, Protocol, runtime_checkable

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import CannotCallHere, InvalidField, Overloaded, Unavailable
from raftsched.client.messages import convert
from raftsched.client.messages.fields import build, checked_request_id, require
from raftsched.client.tasks.body import Body
from raftsched.client.tasks.names import with_task_name
from raftsched.client.tasks.sending import DirectSender, Origin, Sender
from raftsched.client.types.values import JobSpec
from raftsched.v1 import apply_pb2

P = ParamSpec("P")

logger = logging.getLogger(__name__)

# The limit of the cluster. It is checked here too, because an unschedule sends only a hash of the name.
_JOB_NAME_MAX_LENGTH = 200
_UNCHECKED = "the schedule %s waits for the commit, and could not be checked: %s"


def job_name_of(task: str, name: str) -> str:
    """Returns the name of a schedule's job. No task's name contains "@", so two tasks never share a job."""
    require(name, str, "name")
    most = _JOB_NAME_MAX_LENGTH - len(task) - 1
    if not (0 < len(name) <= most and name.isprintable()):
        raise InvalidField(f"must be 1–{most} printable characters for the task {task}", field="name")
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

        With `using(request_id=...)`, the repeat of a call that has changed the schedule does not undo later calls. A
        call that changes nothing is not remembered.

        In a Django transaction, the cluster checks the schedule now, and the change waits for the commit. Raises
        CannotCallHere if it would have to go through an outbox, or through an application's own Sender.
        """
        self._change(args, kwargs).submit(self._sender)

    async def aschedule(self, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """The awaitable form of `schedule`, for any event loop."""
        await self._change(args, kwargs).asubmit(self._sender)

    def _change(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> "OutgoingSchedule":
        payload = self._body.codec.encode_arguments(args, kwargs)
        spec = JobSpec(
            self._body.name, name=self.job_name, payload=payload, content_type="application/json", **self._settings
        )
        return OutgoingSchedule(self._origin, self.job_name, self._origin._with_time_zone(spec), self._request_id)


class OutgoingSchedule:
    """The change of a named schedule, as passed to a sender. Without a `spec`, it removes the schedule."""

    def __init__(self, origin: Origin, job_name: str, spec: JobSpec | None, request_id: str | None) -> None:
        self.origin = origin
        self.job_name = job_name
        # Identifies the change while it waits for a commit. The cluster gets the id in `_request`.
        self.request_id = checked_request_id(None)
        self._request = build(
            apply_pb2.ApplyRequest,
            namespace=origin.namespace,
            application=f"schedule.{hashlib.sha256(job_name.encode()).hexdigest()[:32]}",
            prune=spec is None,
            request_id=request_id,
        )
        if spec is not None:
            self._request.jobs.append(convert.job_message(spec, origin.namespace))

    def submit(self, sender: Sender | None) -> None:
        """Defers or delivers the change. None stands for the application's sender."""
        if (deferring := self._deferring(sender)) and deferring.defers_schedules():
            try:
                if self._request.jobs:
                    self.origin._send(self._check, part=ClientPart)
            except (Unavailable, Overloaded) as error:
                logger.warning(_UNCHECKED, self.job_name, error)
            if deferring.defer_schedule(self):
                return
        self.deliver()

    async def asubmit(self, sender: Sender | None) -> None:
        """The awaitable form of `submit`."""
        if (deferring := self._deferring(sender)) and await deferring.adefers_schedules():
            try:
                if self._request.jobs:
                    await self.origin._asend(self._check, part=ClientPart)
            except (Unavailable, Overloaded) as error:
                logger.warning(_UNCHECKED, self.job_name, error)
            if await deferring.adefer_schedule(self):
                return
        await self.origin._asend(self._apply, part=ClientPart)

    def deliver(self) -> None:
        self.origin._send(self._apply, part=ClientPart)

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

    async def _check(self, client: ClientPart) -> None:
        """Has the cluster check the schedule while the application can still roll back."""
        request = apply_pb2.ApplyRequest(dry_run=True)
        request.MergeFrom(self._request)
        await _call(client, request)

    async def _apply(self, client: ClientPart) -> None:
        if not self._request.request_id:
            self._request.request_id = client._request_id(None, may_write_nothing=True)
        await _call(client, self._request)


async def _call(client: ClientPart, request: apply_pb2.ApplyRequest) -> None:
    try:
        await client._mutate(lambda stubs: stubs.apply.Apply, request)
    except InvalidField as error:
        with_task_name(error, ["job"])
        raise


@runtime_checkable
class ScheduleSender(Protocol):
    """A Sender that can defer changes of named schedules too."""

    def defers_schedules(self) -> bool:
        """Whether the caller is in a transaction."""

    async def adefers_schedules(self) -> bool: ...

    def defer_schedule(self, change: OutgoingSchedule) -> bool:
        """Returns False if the caller must deliver the change now. Raises CannotCallHere like a send."""

    async def adefer_schedule(self, change: OutgoingSchedule) -> bool: ...
