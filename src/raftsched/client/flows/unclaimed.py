"""Lets a step that follows another at once begin without a claim of its own (rule J23)."""

import asyncio
import time
from hashlib import sha256

from raftsched.client.flows.run import Run
from raftsched.v1 import dedup_pb2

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
        self._began_s = 0.0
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
        self._began_s, self._run.unsent_claim = time.monotonic(), claim
        return dedup_pb2.ClaimResponse(claimed=True, step_key=f"{self._run_key}-{digest[:_HASH_DIGITS]}")

    def claim_if_long(self) -> None:
        if self._run.unsent_claim is not None and time.monotonic() >= self._began_s + _LONG_S:
            self._sending.add(task := asyncio.create_task(self._run.claim_late(self._run.calls)))
            task.add_done_callback(self._sending.discard)
