"""A signal to a task's job, as a value that can wait for a commit or in the outbox."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from raftsched.client.errors import JobNotFound
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages import removed
from raftsched.client.messages.fields import build, checked_request_id
from raftsched.client.messages.names import key_fields
from raftsched.client.tasks.cancels import CancelByKey
from raftsched.client.tasks.sending import NotSentYet, Origin, Outgoing
from raftsched.v1 import child_pb2, job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client

# Finds a job. A job key is looked up by the dry run of its cancel.
Lookup = job_pb2.GetJobRequest | job_pb2.CancelJobsByKeyRequest


async def find_jobs(handler: str, lookup: Lookup, client: "Client") -> list[int]:
    """Returns the id of the handler's job, or those of a key's unfinished jobs, oldest first. Raises JobNotFound."""
    if isinstance(lookup, job_pb2.CancelJobsByKeyRequest):
        if job_ids := await CancelByKey(lookup).rehearse(client):
            return sorted(job_ids)
        raise JobNotFound(f"The task {handler} has no unfinished job with the key {lookup.key!r}.")
    request = job_pb2.GetJobRequest(read=job_pb2.ReadOptions(linearizable=True))
    request.MergeFrom(lookup)
    try:
        job: job_pb2.Job = (await ClientRpc(client).call(lambda stubs: stubs.jobs.GetJob, request)).job
    except JobNotFound as error:
        if not (removed.has_succeeded(error) and removed.is_of_handler(error, handler)):
            raise
        return [int(error.metadata["job_id"])]
    if job.handler != handler:
        raise JobNotFound(f"The task {handler} has no job {job.id}.", metadata={"job_id": str(job.id)})
    return [job.id]


@dataclass(frozen=True, slots=True)
class Signal:
    """`lookup` finds the receiver, which must be a job of `handler`. `request` has the signal's name and value."""

    handler: str
    lookup: Lookup
    request: child_pb2.SignalJobRequest

    async def deliver(self, client: "Client") -> bool:
        """Returns and raises like `Client.signal`."""
        request = child_pb2.SignalJobRequest(id=(await find_jobs(self.handler, self.lookup, client))[-1])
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
