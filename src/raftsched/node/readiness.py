"""Decides whether this node can serve: it is a member, its disk answers, and it keeps up with a leader.

A node finds out whether it keeps up by a linearizable read of its own. That read takes the way of every entry, so it
notices a slow line, a backlog of entries and a slow disk alike, whichever release the leader runs.
"""

import logging
import math
from contextlib import suppress

from raftsched.model.errors import TooManyRequests
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import StateMachine
from raftsched.raft.replica import Replica
from raftsched.v1 import cluster_pb2

logger = logging.getLogger(__name__)

# A flush, or a round of the core thread, that takes longer hangs.
HANGS_AFTER_S = 3.0
# A follower that has kept up reads again after this time, if more has been committed since.
READ_EVERY_S = 3.0


class Readiness:
    """Used on the core thread."""

    def __init__(self, replica: Replica, log: RaftLog, machine: StateMachine) -> None:
        self._replica, self._log, self._machine = replica, log, machine
        self._keeps_up = self._is_reading = self._disk_hangs = False
        # The index at which this node caught up. Callers see it once the state is committed.
        self._caught_up_index = 0
        # The commit index that was known when the latest read began, and the time for the next read.
        self._read_commit, self._read_at_s = 0, -math.inf
        # The flush that was under way at the last look, and the time from which it hangs.
        self._flush, self._hangs_at_s = 0, math.inf

    @property
    def health(self) -> int:
        """A value of raftsched.v1.NodeHealth."""
        replica = self._replica
        if not replica.is_member:
            return cluster_pb2.NODE_HEALTH_NOT_A_MEMBER
        if self._disk_hangs:
            return cluster_pb2.NODE_HEALTH_STALLED
        if not replica.has_quorum:
            return cluster_pb2.NODE_HEALTH_NO_QUORUM
        if not replica.has_joined:
            return cluster_pb2.NODE_HEALTH_JOINING
        if not self._keeps_up or self._machine.committed_index < self._caught_up_index:
            return cluster_pb2.NODE_HEALTH_BEHIND
        return cluster_pb2.NODE_HEALTH_SERVING

    def step(self, now_s: float) -> float | None:
        """Returns 0.0 if the replica has been given work."""
        hands_over, reads = self._watch_disk(now_s), self._read(now_s)
        return 0.0 if hands_over or reads else None

    def _watch_disk(self, now_s: float) -> bool:
        flush, replica = self._log.flushing_ticket, self._replica
        if flush != self._flush:
            if self._disk_hangs:
                logger.info("the disk answers again")
            self._flush, self._disk_hangs = flush, False
            self._hangs_at_s = now_s + HANGS_AFTER_S if flush else math.inf
        if now_s < self._hangs_at_s:
            return False
        if not self._disk_hangs:
            logger.error("the disk hangs: a flush of the log does not end", extra={"after_s": HANGS_AFTER_S})
        # A handover holds proposals back, so one that fails is not repeated at once.
        self._disk_hangs, self._hangs_at_s = True, now_s + HANGS_AFTER_S
        return replica.is_leader and replica.can_be_spared and replica.transfer_leadership(None)

    def _read(self, now_s: float) -> bool:
        replica = self._replica
        if not replica.has_quorum:
            self._keeps_up = False
            return False
        has_news = replica.heard_commit_index > self._read_commit and now_s >= self._read_at_s
        if self._is_reading or (self._keeps_up and not has_news):
            return False
        # A node with too many reads stays as it is, and tries again in its next step.
        with suppress(TooManyRequests):
            replica.read_barrier(self._on_read)
            self._is_reading = True
            self._read_commit, self._read_at_s = replica.heard_commit_index, now_s + READ_EVERY_S
        return self._is_reading

    def _on_read(self, index: int | None) -> None:
        if self._keeps_up and index is None:
            logger.warning("this node does not keep up with the leader, and is not ready until it does")
        elif not self._keeps_up and index is not None:
            self._caught_up_index = index
            self._replica.request_commit()
        self._is_reading, self._keeps_up = False, index is not None
