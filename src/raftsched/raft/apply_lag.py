"""Judges which nodes are too far behind in applying the log to take over the leadership.

A node receives entries much faster than it applies them, so its log may be complete long before its state is. As the
leader, it would do none of a leader's duties until it had caught up. Entries differ a thousandfold in their cost, so no
count of entries says how long that takes:

* A node with a *backlog* of its own needs no estimate. It applies the backlog first, and then campaigns (elections.py).
* A peer *lags* if the entries that it has yet to apply took this node longer than an election timeout.
"""

from raftsched.raft.shared import Shared

# Even a current node may be in the middle of one entry when the next is committed.
CURRENT_ENTRIES = 2


class ApplyLag:
    """This node's view of how far it and its peers have applied the log. `Replica` updates it on the core thread."""

    def __init__(self, shared: Shared) -> None:
        self._log, self._machine = shared.log, shared.machine
        self._span_s = shared.config.election_timeout_min_ms / 1000
        # The applied entries are divided into spans that took at least `_span_s` to apply. These are the indexes after
        # which the last whole span and the current one began, and the time that the current one has taken so far.
        self._horizon, self._span_start, self._spent_s = 0, shared.machine.applied_index, 0.0
        # The peers that had not reached `_horizon` when their latest report arrived.
        self.lagging: set[int] = set()

    @property
    def has_backlog(self) -> bool:
        return self._log.commit_index - self._machine.applied_index > CURRENT_ENTRIES

    def on_applied(self, index: int, entry_s: float) -> None:
        self._spent_s += entry_s
        if self._spent_s >= self._span_s:
            self._horizon, self._span_start, self._spent_s = self._span_start, index, 0.0

    def on_report(self, peer: int, applied_index: int) -> None:
        if applied_index < self._horizon:
            self.lagging.add(peer)
        else:
            self.lagging.discard(peer)
