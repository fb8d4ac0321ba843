"""Knows whether anybody in the cluster may be waiting for the success of an execution.

Only if nobody is may a node linger between its rounds (dispatch/rounds.py). The judgement is for the whole
cluster, because a call may wait at one node for a result that a worker reports to another.
"""

import math

from raftsched.node.reports import SILENT_AFTER_S
from raftsched.state.machine import Machine

# A node that has served a call which waits for a result expects further ones for this long.
EXPECTED_FOR_S = 30.0


class AwaitedOutcomes:
    """Only the core thread uses it. All times are monotonic."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        # Until when this node expects waiting calls, and until when some peer does.
        self._own_until_s = self._peers_until_s = -math.inf

    def poll(self, now_s: float) -> bool:
        """Notes waiting calls. Returns True if none was expected, because the peers must then hear of it at once."""
        if self._machine.change_watcher is None:
            return False
        is_first, self._own_until_s = not self.expects_calls(now_s), now_s + EXPECTED_FOR_S
        return is_first

    def expects_calls(self, now_s: float) -> bool:
        return now_s < self._own_until_s

    def note_peer_expects_calls(self, now_s: float) -> None:
        self._peers_until_s = now_s + SILENT_AFTER_S

    def exist(self, now_s: float) -> bool:
        machine = self._machine
        if now_s < max(self._own_until_s, self._peers_until_s):
            return True
        return machine.has_work_behind_outcomes()
