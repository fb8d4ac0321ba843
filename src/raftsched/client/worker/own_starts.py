"""Claims starts for handlers that begin their work some time after they were called, as those for Celery tasks do.

Such a worker sets `Link.run_grace_ms`. Its executions stay LEASED until their handlers claim them, and then outlast an
outage for that grace time. See "Handlers that claim their own start" in docs/worker-protocol.md.
"""

import asyncio
import time
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from raftsched.client.context import Context
from raftsched.client.errors import InvalidField
from raftsched.client.worker.ack_buffer import AckBuffer
from raftsched.client.worker.leases import HeldLeaseBlock
from raftsched.v1.worker_pb2 import ClaimStarts, StartClaim, StartOutcome

# Results wait this long for a claim that is about to come. If they left alone, the claim would wait for their commit.
_EXPECTED_WITHIN_S = 0.01
# The limits of ClaimStarts in worker.proto.
_MAX_CLAIMS, _MAX_AFTER = 100, 1_000
_STEP_SEPARATOR = "/step/"


class _Pending(NamedTuple):
    claim: StartClaim
    outcome: asyncio.Future[StartOutcome]


class OwnStarts:
    """The start claims of one session. Only the event loop uses it.

    Invariant: the cluster never stores a claim without the results that the ack buffer had when the claim was made. A
    worker that claims only for a free slot thus has at most one claimed run without an outcome for each slot.
    """

    def __init__(self, ack_buffer: AckBuffer) -> None:
        self._buffer = ack_buffer
        # The claims of this turn of the event loop, and the tasks that send those of earlier turns.
        self._pending: list[_Pending] = []
        self._sending: set[asyncio.Task[None]] = set()
        self._expected_until_s = 0.0

    @property
    def is_expected(self) -> bool:
        return self._expected_until_s > 0 and time.monotonic() < self._expected_until_s

    def expect(self) -> None:
        """Says that a claim will probably be made in a moment."""
        self._expected_until_s = time.monotonic() + _EXPECTED_WITHIN_S

    async def claim(self, context: Context, key: str | None, read_key: str = "") -> StartOutcome:
        """Claims a start, and reads a dedup key. It waits through an outage, and raises RaftschedError for a refusal.

        `key` is as for `Context.claim_start`. With None, no start record is stored.
        """
        block, index = context.location
        assert isinstance(block, HeldLeaseBlock)
        claim = StartClaim(token=context.token, execution_id=context.execution_id, read_key=read_key)
        claim.key = "" if key is None else context.start_key(key)
        if any(_STEP_SEPARATOR in one for one in (claim.key, read_key)):
            # The node would end the stream, at each resend.
            raise InvalidField(f"must not contain {_STEP_SEPARATOR}", field="key")
        outcome = await self._enqueue(claim)
        if outcome.is_granted:
            block.claimed.add(index)
        return outcome

    def _enqueue(self, claim: StartClaim) -> asyncio.Future[StartOutcome]:
        if not 0 < len(self._pending) < _MAX_CLAIMS:
            self._pending = []
            self._sending.add(task := asyncio.create_task(self._send(self._pending)))
            task.add_done_callback(partial(self._sent, self._pending))
        self._pending.append(pending := _Pending(claim, asyncio.get_running_loop().create_future()))
        return pending.outcome

    async def _send(self, batch: Sequence[_Pending]) -> None:
        if batch is self._pending:
            self._pending = []
        after, outcomes = self._flush(), list[StartOutcome]()
        while not outcomes:
            request = ClaimStarts(claims=[one.claim for one in batch])
            if len(after) <= _MAX_AFTER:
                for token, execution_id in after:
                    request.after.add(token=token, execution_ids=[execution_id])
                outcomes += (await self._buffer.ask(request)).starts
            if not outcomes:
                await self._buffer.wait_for(after)
                after = set()
        for one, outcome in zip(batch, outcomes, strict=True):
            if not one.outcome.done():
                one.outcome.set_result(outcome)

    def _sent(self, batch: Sequence[_Pending], task: asyncio.Task[None]) -> None:
        """The task is cancelled if the session ends, which ends all its leases."""
        self._sending.discard(task)
        for one in (one for one in batch if not one.outcome.done()):
            if not task.cancelled() and (error := task.exception()) is not None:
                one.outcome.set_exception(error)
            else:
                one.outcome.set_result(StartOutcome())

    def _flush(self) -> set[tuple[int, int]]:
        """Sends the buffered results, and returns the leases of all unconfirmed ones."""
        self._expected_until_s = 0.0
        self._buffer.flush()
        return self._buffer.unconfirmed_leases()
