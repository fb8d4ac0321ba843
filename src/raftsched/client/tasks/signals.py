"""A signal to a task's job, as a value that can wait for a commit or in the outbox."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from raftsched.client.errors import JobNotFound
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages import removed
from raftsched.client.messages.fields import build, checked_request_id
from raftsched.client.messages.names import key_fields
from raftsched.client.tasks.sending import NotSentYet, Origin, Outgoing
from raftsched.v1 import child_pb2, job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client


@dataclass(frozen=True, slots=True)
class Signal:
    """`lookup` finds the receiver, which must be a job of `handler`. `request` has the signal's name and value."""

    handler: str
    lookup: job_pb2.GetJobRequest
    request: child_pb2.SignalJobRequest

    async def deliver(self, client: "Client") -> bool:
        """Returns and raises like `Client.signal`."""
        lookup = job_pb2.GetJobRequest(read=job_pb2.ReadOptions(linearizable=True))
        lookup.MergeFrom(self.lookup)
        try:
            job = (await ClientRpc(client).call(lambda stubs: stubs.jobs.GetJob, lookup)).job
        except JobNotFound as error:
            if not (removed.has_succeeded(error) and removed.is_of_handler(error, self.handler)):
                raise
            job = job_pb2.Job(id=int(error.metadata["job_id"]), handler=self.handler)
        if job.handler != self.handler:
            raise JobNotFound(f"The task {self.handler} has no job {job.id}.", metadata={"job_id": str(job.id)})
        request = child_pb2.SignalJobRequest(id=job.id)
        request.MergeFrom(self.request)
        return await ClientRpc(client).signal(request)


class OutgoingSignal:
    """A signal as passed to a sender. `receiver` is a job's id or name, or a send and the job's position in it."""

    def __init__(
        self,
        origin: Origin,
        handler: str,
        receiver: int | str | tuple[Outgoing, int],
        request: child_pb2.SignalJobRequest,
    ) -> None:
        self.origin = origin
        self.handler = handler
        self.request = request
        self.request_id = checked_request_id(None)
        self._receiver = receiver

    @property
    def receiver(self) -> int | str | tuple[Outgoing, int]:
        """The receiver, by its id once its send has been delivered."""
        if isinstance(self._receiver, tuple) and (job_ids := self._receiver[0].job_ids) is not None:
            return job_ids[self._receiver[1]]
        return self._receiver

    def addressed(self) -> Signal:
        """Raises NotSentYet if the receiver's send is still deferred, or was rolled back."""
        if isinstance(receiver := self.receiver, tuple):
            raise NotSentYet
        return Signal(
            self.handler, build(job_pb2.GetJobRequest, **key_fields(receiver, self.origin.namespace)), self.request
        )

    def deliver(self) -> bool:
        return AppRpc(self.origin).send(self.addressed().deliver)

    async def adeliver(self) -> bool:
        return await AppRpc(self.origin).asend(self.addressed().deliver)


@runtime_checkable
class SignalSender(Protocol):
    """A Sender that can defer signals too. With any other Sender, a signal is delivered at once."""

    def defer_signal(self, signal: OutgoingSignal) -> bool:
        """Returns False if the caller must deliver the signal now."""

    async def adefer_signal(self, signal: OutgoingSignal) -> bool: ...
