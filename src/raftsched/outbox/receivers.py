"""Gives an addressed row its turn: finds its receiver, pins the row, and sends it.

If a signal's job key has two jobs, it may still be open which of them needs it. The relay then *holds* the row, and the
later signals to the newer job. A held row is pinned, so a cancel or a send may overtake it without changing its job.
"""

import hashlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from raftsched.client.errors import ExecutionNotFound, JobNotFound
from raftsched.client.internal.blocking_rpc import BlockingRpc
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.trailers import without_trailer
from raftsched.client.sync import SyncClient
from raftsched.client.tasks.signals import find_jobs
from raftsched.client.types.values import JobState
from raftsched.outbox import first_receivers
from raftsched.outbox.dead_letters import find_receivers
from raftsched.outbox.signal_rows import Addressed, addressed_of, is_signal
from raftsched.outbox.table import Claimed, Table
from raftsched.v1 import execution_pb2, job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client

# Stored as the error of a held row.
_HELD = "The signal waits until it is clear which of its key's two jobs needs it."


class _Flow(NamedTuple):
    """What a job's execution is doing. `execution_id` is 0 if it has none."""

    execution_id: int = 0
    has_ended: bool = False
    has_looped: bool = False
    # The signals that it is suspended for. A sleep counts as one.
    awaited: frozenset[str] = frozenset()


def is_held(row: Claimed) -> bool:
    return row.error == _HELD


class Waiting:
    """A handler's claimed rows, read once for a run of addressed rows and then kept up to date in memory."""

    def __init__(self, rows: Iterable[Claimed]) -> None:
        self._others: dict[int, Claimed] = {}
        self._held: dict[int, Addressed] = {}
        for row in rows:
            self.add(row)

    def add(self, row: Claimed) -> None:
        if is_held(row):
            self._held[row.id] = addressed_of(row)
        else:
            self._others[row.id] = row

    def remove(self, row: Claimed) -> None:
        self._others.pop(row.id, None)
        self._held.pop(row.id, None)

    def held_before(self, signal: Addressed) -> list[Addressed]:
        """Returns the earlier held signals to the same job, by id."""
        job_id, row_id = signal.last_job_id, signal.row.id
        return sorted(one for one in self._held.values() if one.row.id < row_id and one.last_job_id == job_id)

    def others_before(self, row: Claimed) -> list[Claimed]:
        """Returns the earlier rows that are not held, by id."""
        return sorted(other for other in self._others.values() if other.id < row.id)


@dataclass(frozen=True, slots=True)
class Turn:
    """One try of one row. `waiting` has the other rows of its handler, and `claim_ms` is the relay's."""

    table: Table
    client: SyncClient
    waiting: Waiting
    now_ms: int
    claim_ms: int

    def deliver(self, row: Claimed, before_lookup: Callable[[Addressed], None]) -> bool:
        """Returns True if the row is to be deleted, and False if it is held or gone. Raises RaftschedError."""
        addressed = self._pinned(addressed_of(row), before_lookup)
        if not addressed:
            return False
        if is_signal(row) and self.waiting.held_before(addressed):
            self._hold(addressed)
            return False
        BlockingRpc(self.client).run(addressed.deliver)
        BlockingRpc(self.client).run(partial(first_receivers.remember, addressed))
        return True

    def _pinned(self, addressed: Addressed, before_lookup: Callable[[Addressed], None]) -> Addressed | None:
        """Returns the row with its job's id; None if it is held, or if another relay has finished it meanwhile."""
        if addressed.request.id:
            return addressed
        if first_id := BlockingRpc(self.client).run(partial(first_receivers.recall, addressed)):
            return self._pin(addressed, first_id)
        pinned: Addressed | None = addressed
        if not addressed.last_job_id:
            before_lookup(addressed)
            job_ids = BlockingRpc(self.client).run(partial(find_receivers, addressed.row.handler, addressed.lookup))
            pinned = self._pin(addressed, job_ids[-1], self._digest(job_ids[-1]) if job_ids[1:] else "")
        return self._choose(pinned) if pinned and not pinned.request.id else pinned

    def _digest(self, job_id: int) -> str:
        return BlockingRpc(self.client).run(partial(_payload_digest, job_id))

    def _pin(self, addressed: Addressed, job_id: int, digest: str = "") -> Addressed | None:
        job = self.table.pin(addressed.row, addressed.pinned_to(job_id, digest))
        return None if job is None else addressed_of(addressed.row._replace(job=job))

    def _choose(self, signal: Addressed) -> Addressed | None:
        """Pins a signal to one of its key's two jobs. Returns None if the row is held or gone.

        The newer job cannot begin before the older one ends, so it loses nothing while the choice is open.
        """
        row, job_id, name = signal.row, signal.last_job_id, signal.request.signal
        try:
            oldest_id = BlockingRpc(self.client).run(partial(find_jobs, row.handler, signal.lookup))[0]
        except JobNotFound:
            oldest_id = job_id
        if oldest_id < job_id:
            flow = BlockingRpc(self.client).run(partial(_read_flow, oldest_id))
            earlier = (one.request.signal for one in self.waiting.held_before(signal))
            if name in flow.awaited and flow.awaited.isdisjoint(earlier):
                return self._pin(signal, oldest_id)
            if name in flow.awaited or not _is_past(flow, name, self.client):
                self._hold(signal)
                return None
        if self._digest(job_id) != signal.request.request_id:
            # A send has replaced the arguments, which would have made the job forget the signal.
            self.table.delete([row])
            return None
        return self._pin(signal, job_id)

    def _hold(self, signal: Addressed) -> None:
        """Leaves the row for a later poll. The older job may take days, so the row is tried ever less often."""
        pause_ms = min((self.now_ms - signal.row.first_claimed_ms) // 100, self.claim_ms)
        self.table.hold(signal.row, _HELD, self.now_ms + pause_ms)
        self.waiting.add(signal.row._replace(error=_HELD))


async def _read_flow(job_id: int, client: "Client") -> _Flow:
    try:
        job = await client.get(job_id, linearizable=True)
        has_ended = job.state in (JobState.SUCCEEDED, JobState.CANCELLED)
        if job.last_execution_id is None:
            return _Flow(has_ended=has_ended)
        request = execution_pb2.GetExecutionRequest(id=job.last_execution_id, read={"linearizable": True})
        run = (await ClientRpc(client).call(lambda stubs: stubs.executions.GetExecution, request)).execution
    except (JobNotFound, ExecutionNotFound):
        return _Flow(has_ended=True)
    awaited = frozenset(filter(None, (run.waiting.signal, *run.waiting.other_signals)))
    return _Flow(run.id, has_ended, run.journal.round > 0, awaited)


async def _payload_digest(job_id: int, client: "Client") -> str:
    """Tells whether a send has replaced a job's arguments. Raises JobNotFound."""
    request = job_pb2.GetJobRequest(id=job_id, read={"linearizable": True})
    job = (await ClientRpc(client).call(lambda stubs: stubs.jobs.GetJob, request)).job
    return hashlib.sha256(without_trailer(job.payload)).hexdigest()


def _is_past(flow: _Flow, name: str, client: SyncClient) -> bool:
    """Whether the flow has ended, or a wait for this signal has been answered and no further round is in sight."""
    if flow.has_ended or flow.has_looped or not flow.execution_id:
        return flow.has_ended
    try:
        return any(one.signal and name in one.signals for one in client.journal(flow.execution_id, linearizable=True))
    except ExecutionNotFound:
        return True
