"""Delivers the jobs of tasks to the cluster.

Every send builds an `Outgoing` and passes it to a `Sender`, which decides when to deliver it. connection.py
provides the client for the delivery.
"""

from collections.abc import Sequence
from typing import Protocol

from raftsched.client.async_client import Client
from raftsched.client.errors import RaftschedError
from raftsched.client.messages import convert
from raftsched.client.messages.fields import within
from raftsched.client.tasks.connection import Connected
from raftsched.client.transport.delays import create_on_any_release
from raftsched.client.values import JobSpec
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
        self.origin = origin

    def deliver(self) -> None:
        """Registers the jobs with their application's client, and sets `job_ids`."""
        self.job_ids = self.origin._send(self._create)

    async def adeliver(self) -> None:
        """The awaitable form of `deliver`, for any event loop."""
        self.job_ids = await self.origin._asend(self._create)

    async def _create(self, client: Client) -> Sequence[int]:
        if len(self.specs) == 1:
            return [(await create_on_any_release(client, client._create, self._single_request(client))).job.id]
        return await client.create_many(self.specs, request_id=self.request_id)

    def _single_request(self, client: Client) -> job_pb2.CreateJobRequest:
        """Returns the request for a send of exactly one job."""
        with within("job"):
            job = convert.job_message(self.specs[0], client.namespace)
        return job_pb2.CreateJobRequest(job=job, request_id=self.request_id)


class Sender(Protocol):
    """Decides when and how jobs reach the cluster: immediately, after a commit, or through a transactional outbox."""

    def send(self, outgoing: Outgoing) -> None: ...

    async def asend(self, outgoing: Outgoing) -> None: ...


class DirectSender:
    """The default Sender, which delivers immediately."""

    def send(self, outgoing: Outgoing) -> None:
        outgoing.deliver()

    async def asend(self, outgoing: Outgoing) -> None:
        await outgoing.adeliver()


class Origin(Connected):
    """The application that a send comes from. `sender` applies to every send that names no other."""

    sender: Sender = DirectSender()
