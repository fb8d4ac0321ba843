"""Lets a step that follows another at once begin without a claim of its own (rule J23)."""

import asyncio
import logging
import time
from hashlib import sha256

from raftsched.client.attempt.dedup import Calls
from raftsched.client.errors import RaftschedError
from raftsched.client.flows.run import Run, sending
from raftsched.v1 import dedup_pb2

logger = logging.getLogger(__name__)

# A completion stands for a claim for this long after its response. A cancel takes longer to be confirmed.
_AT_ONCE_S = 0.001
# A step that runs for this long is claimed after all, so that the journal shows it.
_LONG_S = 0.1
_HASH_DIGITS = 16


class UnclaimedSteps:
    """The latest completion of one run that stands for a claim, and the step that has begun on it.

    Only a step that runs alone uses it, and the worker's event loop calls `claim_if_long`.
    """

    def __init__(self, run: Run, run_key: str) -> None:
        self._run, self._run_key = run, run_key
        # CompleteResponse.step_key_seed, until when it is valid by the monotonic clock, and `Run.requests` then.
        self._seed, self._until_s, self._requests = "", 0.0, 0
        # The claim that the running step has not sent, and when that step began.
        self._unsent: tuple[dedup_pb2.ClaimRequest, float] | None = None
        self._sending: set[asyncio.Task[None]] = set()

    def on_completed(self, response: dedup_pb2.CompleteResponse) -> None:
        self._seed, self._until_s = response.step_key_seed, time.monotonic() + _AT_ONCE_S
        self._requests = self._run.requests

    @property
    def is_valid(self) -> bool:
        """Whether a step would follow the completion at once, with no other request in between."""
        return bool(self._seed) and self._run.requests == self._requests and time.monotonic() < self._until_s

    def begin(self, claim: dedup_pb2.ClaimRequest, name: str) -> dedup_pb2.ClaimResponse:
        """Uses the completion up, and returns what the cluster would have answered to this claim."""
        digest, self._seed = sha256((self._seed + name).encode()).hexdigest(), ""
        self._unsent = claim, time.monotonic()
        return dedup_pb2.ClaimResponse(claimed=True, step_key=f"{self._run_key}-{digest[:_HASH_DIGITS]}")

    def end(self) -> dedup_pb2.ClaimRequest | None:
        """Returns the step's claim, unless that was sent or taken before."""
        unsent, self._unsent = self._unsent, None
        return unsent and unsent[0]

    def claim_if_long(self) -> None:
        if (unsent := self._unsent) and time.monotonic() >= unsent[1] + _LONG_S:
            self._sending.add(task := asyncio.create_task(self.claim_now(self._run.calls)))
            task.add_done_callback(self._sending.discard)

    async def claim_now(self, calls: Calls) -> None:
        """Records a step that has begun without a claim, and has no completion yet."""
        if (claim := self.end()) is not None:
            try:
                await calls.ask(sending(claim))
            except RaftschedError as error:
                # The step has begun, so a refusal changes nothing.
                logger.debug("the late claim of %s has failed: %s", claim.key, error)
