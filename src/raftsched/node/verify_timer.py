"""Makes the leader periodically start a *verification*, in which all nodes check their data and compare its hashes.

A corrupt node should be found and repaired while a majority is still intact.
"""

from raftsched.dispatch.ports import Clock, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.node.verification import Verifications
from raftsched.state.machine import Machine
from raftsched.state.results import Result
from raftsched.v1 import cluster_pb2

CHECK_EVERY_S = 1.0
# The interval is at least this many times the duration of the leader's last verification. A new verification cancels a
# running one, and slower nodes need time to finish.
DURATIONS_BETWEEN = 3


class VerifyTimer:
    """The engine steps this timer at least once a second while this node leads. `every_ms` 0 disables it."""

    def __init__(
        self, *, every_ms: int, machine: Machine, verifications: Verifications, submit: Submit, clock: Clock
    ) -> None:
        self._every_ms = every_ms
        self._machine = machine
        self._verifications = verifications
        self._submit = submit
        self._clock = clock
        self._started_s = self._check_at_s = clock.monotonic()

    def step(self, now_s: float) -> None:
        if not self._every_ms or now_s < self._check_at_s:
            return
        self._check_at_s = now_s + CHECK_EVERY_S
        newest = self._verifications.view()
        if newest is not None and newest.state == cluster_pb2.VERIFICATION_STATE_RUNNING:
            return
        if self._elapsed_ms(now_s) >= max(self._every_ms, DURATIONS_BETWEEN * newest.duration_ms if newest else 0):
            self._check_at_s = float("inf")
            self._submit(command_pb2.Command(verify=command_pb2.Verify()), 1, self._on_result)

    def _elapsed_ms(self, now_s: float) -> float:
        """Returns the time since the last verification began.

        From cluster level 2 on, the replicated state records that start. At level 1, only verifications since this
        process started are known, and without one the time counts from the process's start.
        """
        since_ms, now_ms = self._machine.unverified_since_ms(), self._clock.wall_ms()
        # A start in the future was recorded before the clocks were corrected, and is ignored.
        if 0 < since_ms <= now_ms:
            return now_ms - since_ms
        return 1000 * (now_s - (self._verifications.began_s or self._started_s))

    def _on_result(self, _result: Result) -> None:
        self._check_at_s = self._clock.monotonic() + CHECK_EVERY_S
