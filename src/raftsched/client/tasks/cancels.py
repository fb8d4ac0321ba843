"""A cancel of a task's jobs, as a value that can wait for a commit or in the outbox.

A caller may branch on a cancel's outcome. So a cancel is *rehearsed* before it is deferred: a read returns or raises
what the cancel would at that moment.
"""

import logging
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from raftsched.client.errors import (
    CannotCallHere,
    ExecutionFinished,
    JobFinished,
    JobRunning,
    Unavailable,
)
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.fields import checked_request_id
from raftsched.client.tasks.own_jobs import job_of_task
from raftsched.client.tasks.sending import Origin, Sender
from raftsched.client.types.values import Job, JobState
from raftsched.v1 import job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client

logger = logging.getLogger(__name__)

# A job with a running execution has one of these states only if it is to run again.
_RUNS_AGAIN = (JobState.SCHEDULED, JobState.BLOCKED, JobState.PAUSED)
_AT_ONCE = "a cancel for %s takes effect at once, even if its transaction is rolled back: %s"
_UNREHEARSED = "a cancel for %s waits for the commit, and cannot tell which jobs it will find: %s"
_TOO_LATE = "a cancel for %s has waited for the commit, and its job %d has finished meanwhile"


@dataclass(frozen=True, slots=True)
class CancelByKey:
    request: job_pb2.CancelJobsByKeyRequest

    @property
    def handler(self) -> str:
        return self.request.handler

    async def deliver(self, client: "Client") -> tuple[int, ...]:
        one = self.request
        return await client.cancel_by_key(
            one.handler, one.key, namespace=one.namespace, tenant=one.tenant, request_id=one.request_id or None
        )

    async def rehearse(self, client: "Client") -> tuple[int, ...]:
        request = job_pb2.CancelJobsByKeyRequest(dry_run=True)
        request.MergeFrom(self.request)
        return tuple((await ClientRpc(client).call(lambda stubs: stubs.jobs.CancelJobsByKey, request)).job_ids)


@dataclass(frozen=True, slots=True)
class CancelById:
    """Cancels a job of `handler`, as `Sent.cancel` describes."""

    handler: str
    job_id: int

    async def deliver(self, client: "Client") -> tuple[int, ...]:
        if (job := await self._job(client)).state is not JobState.CANCELLED:
            try:
                await client.cancel(self.job_id)
            except JobRunning:
                job = await self._job(client)
                if job.state in _RUNS_AGAIN or job.last_execution_id is None:
                    # Stopping one execution would not end a recurring job.
                    raise
                try:
                    await client.cancel_execution(job.last_execution_id)
                except ExecutionFinished:
                    await client.cancel(job.id)
        return (self.job_id,)

    async def rehearse(self, client: "Client") -> tuple[int, ...]:
        job = await self._job(client)
        if job.state is JobState.SUCCEEDED or (job.state is JobState.DEAD_LETTER and not job.children):
            raise JobFinished("The job has nothing left to cancel.", metadata={"job_id": str(job.id)})
        return (self.job_id,)

    async def _job(self, client: "Client") -> Job:
        return await job_of_task(client, self.handler, self.job_id)


@dataclass(frozen=True, slots=True)
class CancelByName:
    """A cancel for an outbox, whose relay looks the name up and then sends a CancelById."""

    handler: str
    lookup: job_pb2.GetJobRequest


Cancel = CancelByKey | CancelById | CancelByName


async def deliver_deferred(cancel: CancelByKey | CancelById, client: "Client") -> bool:
    """Delivers a cancel whose caller has gone on. If its job has finished first, it logs that and returns False."""
    try:
        await cancel.deliver(client)
    except JobFinished:
        assert isinstance(cancel, CancelById)
        logger.warning(_TOO_LATE, cancel.handler, cancel.job_id)
        return False
    return True


class OutgoingCancel:
    """A cancel as passed to a sender."""

    def __init__(self, origin: Origin, cancel: CancelByKey | CancelById) -> None:
        self.origin = origin
        self.cancel = cancel
        self.request_id = checked_request_id(None)

    def submit(self, sender: Sender | None) -> tuple[int, ...]:
        """Defers or delivers the cancel, and returns its jobs. None stands for the application's sender."""
        sender = self.origin.sender if sender is None else sender
        try:
            if isinstance(sender, CancelSender) and sender.defers_cancels():
                found: tuple[int, ...] = ()
                try:
                    found = AppRpc(self.origin).send(self.cancel.rehearse)
                except Unavailable as error:
                    logger.warning(_UNREHEARSED, self.cancel.handler, error)
                if sender.defer_cancel(self):
                    return found
        except CannotCallHere as error:
            logger.warning(_AT_ONCE, self.cancel.handler, error)
        return AppRpc(self.origin).send(self.cancel.deliver)

    async def asubmit(self, sender: Sender | None) -> tuple[int, ...]:
        """The awaitable form of `submit`."""
        sender = self.origin.sender if sender is None else sender
        try:
            if isinstance(sender, CancelSender) and await sender.adefers_cancels():
                found: tuple[int, ...] = ()
                try:
                    found = await AppRpc(self.origin).asend(self.cancel.rehearse)
                except Unavailable as error:
                    logger.warning(_UNREHEARSED, self.cancel.handler, error)
                if await sender.adefer_cancel(self):
                    return found
        except CannotCallHere as error:
            logger.warning(_AT_ONCE, self.cancel.handler, error)
        return await AppRpc(self.origin).asend(self.cancel.deliver)


@runtime_checkable
class CancelSender(Protocol):
    """A Sender that can defer cancels too. With any other Sender, a cancel is delivered at once."""

    def defers_cancels(self) -> bool:
        """Whether the caller is in a transaction. Raises CannotCallHere if its commit may never come."""

    async def adefers_cancels(self) -> bool: ...

    def defer_cancel(self, cancel: OutgoingCancel) -> bool:
        """Returns False if the caller must deliver the cancel now. Raises CannotCallHere like a send."""

    async def adefer_cancel(self, cancel: OutgoingCancel) -> bool: ...
