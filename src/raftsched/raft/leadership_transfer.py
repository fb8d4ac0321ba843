"""The leader's side of a leadership transfer.

The leader stops appending proposals, waits until the target has every entry, and then sends it TimeoutNow. A transfer
is started by an operator, by a graceful stop, by the leader's own removal, because the leader's clock or disk is
faulty, or because a follower has applied the log sooner than a new leader.
"""

import logging
import math

from raftsched.raft.apply_lag import ApplyLag
from raftsched.raft.replication import Replication
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)


class LeadershipTransfer:
    """The transfer in progress, if any. `Replica` and `MembershipChanges` call it on the core thread.

    Invariant: `target` is set only on a leader. `begin` sets it; a timeout or the loss of leadership clears it. While
    it is set, the leader appends neither proposals nor membership changes.
    """

    def __init__(self, shared: Shared, replication: Replication, lag: ApplyLag) -> None:
        self._clock, self._roster, self._progress = shared.clock, shared.roster, replication.progress
        self._consensus, self._wire = shared.consensus, shared.wire
        self._machine, self._journal, self._lag = shared.machine, shared.journal, lag
        self._catch_up_s = shared.config.election_timeout_min_ms / 1000
        # The monotonic time by which this leader should have applied the entries of earlier terms.
        self._caught_up_by_s = math.inf
        self._timeout_s = shared.config.election_timeout_max_ms / 1000
        # The voter that is to take over, and the monotonic time at which the transfer times out.
        self.target: int | None = None
        self._deadline_s = 0.0
        # The voters whose transfers timed out during this leadership, for example because their clocks are wrong.
        self._failed_targets: set[int] = set()

    def begin(self, target: int | None) -> bool:
        """Starts a transfer to `target`, and returns whether a transfer is now in progress.

        The target must be a connected voter that can acknowledge entries, and does not lag in applying them. With
        `target` None, the voter with the highest match index is chosen; a voter whose transfer failed is chosen again
        only after all others have failed too.
        """
        if not self._consensus.is_leader:
            return False
        if self.target is not None and target in (None, self.target):
            # A repeated request does not extend the timeout.
            return True
        recovered = (peer for peer, progress in self._progress.items() if progress.can_acknowledge)
        candidates = self._wire.connected.intersection(recovered, self._roster.membership.voters) - self._lag.lagging
        if target is None and candidates:
            if not candidates - self._failed_targets:
                self._failed_targets.clear()
            target = max(candidates - self._failed_targets, key=lambda peer: (self._consensus.match_index[peer], -peer))
        if target not in candidates:
            return False
        self.target, self._deadline_s = target, self._clock.monotonic() + self._timeout_s
        logger.info("transferring leadership", extra={"to": target, "term": self._consensus.term})
        return True

    def on_report(self, peer: int, applied_index: int) -> None:
        """Transfers the leadership to `peer` if it has applied the entries of earlier terms, and this leader has not.

        A node with a backlog is elected if its log is the longest, or if all nodes have a backlog.
        """
        if (
            self._consensus.is_leader
            and self._machine.applied_index < self._journal.opening_index <= applied_index
            and self._clock.monotonic() >= self._caught_up_by_s
            and self.target is None
            and peer not in self._failed_targets
        ):
            self.begin(peer)

    def poll(self, now_s: float, *, may_lead: bool) -> None:
        """Sends TimeoutNow once the target has caught up, and aborts the transfer after an election timeout.

        After an abort the leader resumes, or steps down if `may_lead` is false, which means that its clock is not
        trusted. But it keeps leading while the target still lacks entries: the target could neither get them elsewhere
        nor win an election without them.
        """
        if self.target is None:
            return
        request = self._consensus.make_timeout_now(self.target)
        if now_s >= self._deadline_s:
            logger.warning("leadership transfer timed out", extra={"by": self.target, "term": self._consensus.term})
            self._failed_targets.add(self.target)
            self.target = None
            if not may_lead and request is not None:
                self.step_down()
        elif request is not None:
            self._wire.post(self.target, request)

    def step_down(self, successor: int | None = None) -> None:
        """Becomes a follower, with a longer election timeout so that another node campaigns first.

        A successor gets TimeoutNow although it may lack entries. That is safe, since it must still win the votes.
        """
        if self._consensus.is_leader:
            if successor is not None:
                self._wire.post_body(successor, timeout_now={})
            self._consensus.forget_leader("requested")
            self._consensus.restart_election_timer(extra_s=self._timeout_s)

    def on_elected(self) -> None:
        self._caught_up_by_s = self._clock.monotonic() + self._catch_up_s

    def on_leadership_lost(self) -> None:
        self.target = None
        self._failed_targets.clear()
