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
# A node that has kept up reads again after this time, if more has been committed since.
READ_EVERY_S = 3.0
# So many reads in a row must succeed after one has failed, so that a node at the limit does not flap.
READS_AFTER_FAILURE = 3


class Readiness:
    """Used on the core thread."""

    def __init__(self, replica: Replica, log: RaftLog, machine: StateMachine) -> None:
        self._replica, self._log, self._machine = replica, log, machine
        self._is_reading = self._disk_hangs = self._disk_lags = False
        # The node keeps up once so many more reads have succeeded.
        self._reads_owed = 1
        # The index at which this node caught up. Callers see it once the state is committed.
        self._caught_up_index = 0
        # The commit index that was known when the latest read began, and the time for the next read.
        self._read_commit, self._read_at_s = 0, -math.inf
        # The flush that was under way at the last look, and the time from which it hangs.
        self._flush, self._hangs_at_s = 0, math.inf
        self._stepped_s = self._handed_over_s = -math.inf

    @property
    def health(self) -> int:
        """A value of raftsched.v1.NodeHealth."""
        replica = self._replica
        if not replica.is_member:
            return cluster_pb2.NODE_HEALTH_NOT_A_MEMBER
        if self._disk_hangs:
            return cluster_pb2.NODE_HEALTH_STALLED
        if not replica.has_joined and replica.leader_id is not None:
            return cluster_pb2.NODE_HEALTH_JOINING
        if not replica.has_quorum:
            return cluster_pb2.NODE_HEALTH_NO_QUORUM
        if self._reads_owed or self._machine.committed_index < self._caught_up_index:
            return cluster_pb2.NODE_HEALTH_BEHIND
        return cluster_pb2.NODE_HEALTH_SERVING

    def step(self, now_s: float) -> float | None:
        """Returns 0.0 if the replica has been given work."""
        # A process that was stopped finds old messages, which look like a leader with no news.
        if not self._replica.has_quorum or now_s > self._stepped_s + HANGS_AFTER_S:
            self._reads_owed = max(self._reads_owed, 1)
        self._stepped_s = now_s
        self._watch_disk(now_s)
        hands_over, reads = self._hand_over(now_s), self._read(now_s)
        return 0.0 if hands_over or reads else None

    def _watch_disk(self, now_s: float) -> None:
        if (flush := self._log.flushing_ticket) != self._flush:
            self._flush, self._hangs_at_s = flush, now_s + HANGS_AFTER_S if flush else math.inf
        if self._disk_hangs != (now_s >= self._hangs_at_s):
            self._disk_hangs = not self._disk_hangs
            if self._disk_hangs:
                logger.error("the disk hangs: a flush of the log does not end", extra={"after_s": HANGS_AFTER_S})
            else:
                logger.info("the disk answers again")

    def _hand_over(self, now_s: float) -> bool:
        replica = self._replica
        # A handover holds proposals back, so one that fails is not repeated at once.
        if not (self._disk_hangs or self._disk_lags) or now_s < self._handed_over_s + HANGS_AFTER_S:
            return False
        self._handed_over_s = now_s
        return replica.is_leader and replica.has_quorum_without_self and replica.transfer_leadership(None)

    def _read(self, now_s: float) -> bool:
        replica = self._replica
        commit_index = max(replica.commit_index, replica.seen_commit_index)
        has_news = commit_index > self._read_commit and now_s >= self._read_at_s
        if self._is_reading or not (self._reads_owed or has_news) or not replica.has_quorum:
            return False
        # A node with too many reads stays as it is, and tries again in its next step.
        with suppress(TooManyRequests):
            replica.read_barrier(self._on_read)
            self._is_reading, self._read_commit, self._read_at_s = True, commit_index, now_s + READ_EVERY_S
        return self._is_reading

    def _on_read(self, index: int | None) -> None:
        self._is_reading = False
        self._disk_lags = index is None and self._log.durable_index < self._read_commit
        if index is None:
            if not self._reads_owed:
                logger.warning("this node does not keep up with the cluster, and is not ready until it does")
            self._reads_owed = READS_AFTER_FAILURE
        elif self._reads_owed:
            self._reads_owed -= 1
            self._caught_up_index = index
            self._replica.request_commit()
