"""Gives an addressed row its turn: pins it, and then sends it or holds it in its line; see held_signals.py."""

import itertools
import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial

from raftsched.client.errors import JobNotFound, SignalConflict
from raftsched.client.internal.blocking_rpc import BlockingRpc
from raftsched.client.sync import SyncClient
from raftsched.client.tasks.signals import find_jobs
from raftsched.outbox import first_receivers
from raftsched.outbox.dead_letters import find_receivers
from raftsched.outbox.held_signals import (
    HELD,
    REPEATED,
    TAKEN,
    Flow,
    Waiting,
    is_held,
    is_past,
    payload_digest,
    read_flow,
)
from raftsched.outbox.signal_rows import Addressed, addressed_of, has_same_receiver, is_signal
from raftsched.outbox.table import Claimed, Table

logger = logging.getLogger(__name__)

_CONFLICT = "row %d of the outbox waits until job %d continues as new or ends, because its signal %r has another value"


@dataclass(frozen=True, slots=True)
class Turn:
    """One try of one row. `waiting` has the other rows of its handler, and the durations are the relay's."""

    table: Table
    client: SyncClient
    waiting: Waiting
    now_ms: int
    claim_ms: int
    memory_ms: int

    def deliver(self, row: Claimed, before_lookup: Callable[[Addressed], None]) -> bool:
        """Returns True if the row is to be deleted, and False if it is held or gone. Raises RaftschedError."""
        addressed = self._pinned(addressed_of(row), before_lookup)
        if not addressed or self._waits_in_line(addressed):
            return False
        try:
            BlockingRpc(self.client).run(addressed.deliver)
        except SignalConflict as conflict:
            flow = self._flow(addressed.request.id)
            is_repeat = "equal" in conflict.metadata and not flow.has_looped
            if not flow.has_ended and self.now_ms - row.first_claimed_ms < self.memory_ms:
                if not (is_repeat or flow.has_looped or row.error == TAKEN):
                    logger.warning(_CONFLICT, row.id, addressed.request.id, addressed.request.signal)
                self._hold(addressed, flow, REPEATED if is_repeat else TAKEN)
                return False
            if not is_repeat:
                raise
        BlockingRpc(self.client).run(partial(first_receivers.remember, addressed))
        return True

    def wake_next(self, row: Claimed, later_rows: Iterable[Claimed]) -> None:
        """Makes the next row of a line due, if this row has left that line."""
        if not is_held(row):
            return
        line = self.waiting.line(addressed_of(row))
        if not line or line[0].row.id > row.id:
            later = (one for one in map(addressed_of, filter(is_held, later_rows)) if self.waiting.line(one) is line)
            if first := next(itertools.chain(line, later), None):
                self.table.hold(first.row, first.row.error or HELD, self.now_ms)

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
        return BlockingRpc(self.client).run(partial(payload_digest, job_id))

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
            flow = self._flow(oldest_id)
            earlier = (one.request.signal for one in self.waiting.held_before(row) if has_same_receiver(one.row, row))
            if name in flow.awaited and flow.awaited.isdisjoint(earlier):
                return self._pin(signal, oldest_id)
            if name in flow.awaited or not is_past(flow, name, self.client):
                self._hold(signal, flow)
                return None
        if self._digest(job_id) != signal.request.request_id:
            # A send has replaced the arguments, which would have made the job forget the signal.
            self.table.delete([row])
            return None
        return self._pin(signal, job_id)

    def _waits_in_line(self, addressed: Addressed) -> bool:
        """Holds a pinned signal if an earlier one to its job is held, unless the flow needs this one first."""
        row, name = addressed.row, addressed.request.signal
        if not (is_signal(row) and (firsts := self.waiting.firsts_before(addressed))):
            return False
        if name in firsts:
            # The row stays claimed until its turn comes. If a relay dies before it wakes the row, the claim expires.
            if not is_held(row):
                self.table.hold(row, HELD, self.now_ms + self.claim_ms)
            self.waiting.add(row._replace(error=HELD))
            return True
        flow = self._flow(addressed.request.id)
        if name in flow.awaited and flow.awaited.isdisjoint(firsts):
            return False
        # A mere repeat holds nothing back from a flow that goes on without looping: it may poll for the later signal.
        if not flow.has_looped and all(
            first.error == REPEATED and (flow.awaited or is_past(flow, taken, self.client))
            for taken, first in firsts.items()
        ):
            return False
        self._hold(addressed, flow)
        return True

    def _flow(self, job_id: int) -> Flow:
        return BlockingRpc(self.client).run(partial(read_flow, job_id))

    def _hold(self, signal: Addressed, flow: Flow, reason: str = HELD) -> None:
        """Leaves the row for the next poll. A suspended flow may take days, so its rows are tried ever less often."""
        pause_ms = min((self.now_ms - signal.row.first_claimed_ms) // 100, self.claim_ms) if flow.awaited else 0
        self.table.hold(signal.row, reason, self.now_ms + pause_ms)
        self.waiting.add(signal.row._replace(error=reason))
