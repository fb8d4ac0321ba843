"""Decides when a relay *holds* a signal: it keeps the row waiting, because the flow is not ready for it yet.

* The signal's name is taken, and the flow may free it by continuing as new.
* Its job key has two jobs, and it is still open which of them needs the signal.
* An earlier signal to the job is held.

A held row is pinned, so a cancel or a send may overtake it without changing its receiver.
"""

import bisect
import hashlib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, NamedTuple

from raftsched.client.errors import ExecutionNotFound, JobNotFound
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.trailers import without_trailer
from raftsched.client.sync import SyncClient
from raftsched.client.types.values import JobState
from raftsched.outbox.signal_rows import Addressed, addressed_of
from raftsched.outbox.table import Claimed
from raftsched.v1 import execution_pb2, job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client

# Stored as the error of a held row.
HELD = "The signal waits until its flow is ready for it."
TAKEN = "The signal waits for its flow's next round, because its name is taken."
REPEATED = "The signal repeats the previous one, and is dropped unless its flow continues as new."


class Flow(NamedTuple):
    """What a job's execution is doing. `execution_id` is 0 if it has none."""

    execution_id: int = 0
    has_ended: bool = False
    has_looped: bool = False
    # The signals that it is suspended for. A sleep counts as one.
    awaited: frozenset[str] = frozenset()


def is_held(row: Claimed) -> bool:
    return row.error in (HELD, TAKEN, REPEATED)


class Waiting:
    """A handler's claimed rows, read once for a run of addressed rows and then kept up to date in memory.

    The held signals of one job and name form a *line*. Only its first row is polled, and wakes the next when it leaves.
    """

    def __init__(self, rows: Iterable[Claimed]) -> None:
        self._others: dict[int, Claimed] = {}
        self._lines: defaultdict[int, dict[str, list[Addressed]]] = defaultdict(dict)
        self._held: dict[int, Addressed] = {}
        for row in rows:
            self.add(row)

    def add(self, row: Claimed) -> None:
        if is_held(row):
            signal = self._held[row.id] = addressed_of(row)
            bisect.insort(self.line(signal), signal, key=_row_id)
        else:
            self._others[row.id] = row

    def remove(self, row: Claimed) -> None:
        self._others.pop(row.id, None)
        if signal := self._held.pop(row.id, None):
            line = self.line(signal)
            del line[bisect.bisect_left(line, row.id, key=_row_id)]

    def line(self, signal: Addressed) -> list[Addressed]:
        return self._lines[signal.last_job_id].setdefault(signal.request.signal, [])

    def firsts_before(self, signal: Addressed) -> dict[str, Claimed]:
        """Returns the first row of each line of the signal's job that begins before it, by name."""
        lines = self._lines[signal.last_job_id].items()
        return {name: line[0].row for name, line in lines if line and line[0].row.id < signal.row.id}

    def held_before(self, row: Claimed) -> Iterator[Addressed]:
        return (signal for signal in self._held.values() if signal.row.id < row.id)

    def others_before(self, row: Claimed) -> list[Claimed]:
        """Returns the earlier rows that are not held, by id."""
        return sorted(other for other in self._others.values() if other.id < row.id)


def _row_id(signal: Addressed) -> int:
    return signal.row.id


async def read_flow(job_id: int, client: "Client") -> Flow:
    try:
        job = await client.get(job_id, linearizable=True)
        has_ended = job.state in (JobState.SUCCEEDED, JobState.CANCELLED)
        if job.last_execution_id is None:
            return Flow(has_ended=has_ended)
        request = execution_pb2.GetExecutionRequest(id=job.last_execution_id, read={"linearizable": True})
        run = (await ClientRpc(client).call(lambda stubs: stubs.executions.GetExecution, request)).execution
    except (JobNotFound, ExecutionNotFound):
        return Flow(has_ended=True)
    awaited = frozenset(filter(None, (run.waiting.signal, *run.waiting.other_signals)))
    return Flow(run.id, has_ended, run.journal.round > 0, awaited)


async def payload_digest(job_id: int, client: "Client") -> str:
    """Tells whether a send has replaced a job's arguments. Raises JobNotFound."""
    request = job_pb2.GetJobRequest(id=job_id, read={"linearizable": True})
    job = (await ClientRpc(client).call(lambda stubs: stubs.jobs.GetJob, request)).job
    return hashlib.sha256(without_trailer(job.payload)).hexdigest()


def is_past(flow: Flow, name: str, client: SyncClient) -> bool:
    """Whether the flow has ended, or a wait for this signal has been answered and no further round is in sight."""
    if flow.has_ended or flow.has_looped or not flow.execution_id:
        return flow.has_ended
    try:
        return any(one.signal and name in one.signals for one in client.journal(flow.execution_id, linearizable=True))
    except ExecutionNotFound:
        return True
