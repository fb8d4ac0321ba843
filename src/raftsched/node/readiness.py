"""Decides whether this node is ready to serve: it is a member, its disk responds, and it keeps up with a leader.

The node probes whether it keeps up by making a linearizable read. That read completes only once all committed entries
are replicated, flushed and applied here. So it detects a slow network, a backlog and a slow disk alike.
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

# A log flush, or an iteration of the core thread's loop, that takes longer than this counts as stalled.
STALLED_AFTER_S = 3.0
# A ready node probes again after this time, if more entries have been committed since.
READ_EVERY_S = 3.0
# After a failed probe, this many in a row must succeed, so that a borderline node does not flap.
READS_AFTER_FAILURE = 3


class Readiness:
    """Tracks this node's health, and makes a leader with a stalled or slow disk transfer its leadership.

    Only the core thread uses it.
    """

    def __init__(self, replica: Replica, log: RaftLog, machine: StateMachine) -> None:
        self._replica, self._log, self._machine = replica, log, machine
        # Whether a probe is in flight, whether the current flush is stalled, and whether the last probe failed while
        # committed entries were not on this disk.
        self._is_reading = self._is_disk_stalled = self._is_disk_lagging = False
        # The number of probes that must still succeed before the node is ready.
        self._probes_needed = 1
        # The read index of the probe that made the node ready. The node counts as ready only once its store has
        # committed that index, because readers do not see it before.
        self._caught_up_index = 0
        # The commit index that was known when the last probe began, and the earliest time for the next periodic probe.
        self._read_commit, self._read_at_s = 0, -math.inf
        # The ticket (sequence number) of the log flush that was in flight at the last poll, or 0, and the time from
        # which that flush counts as stalled.
        self._flush, self._stalled_at_s = 0, math.inf
        self._polled_s = self._transferred_s = -math.inf

    @property
    def health(self) -> int:
        """A value of raftsched.v1.NodeHealth."""
        replica = self._replica
        if not replica.is_member:
            return cluster_pb2.NODE_HEALTH_NOT_A_MEMBER
        if self._is_disk_stalled:
            return cluster_pb2.NODE_HEALTH_STALLED
        if not replica.has_joined and replica.leader_id is not None:
            return cluster_pb2.NODE_HEALTH_JOINING
        if not replica.has_quorum:
            return cluster_pb2.NODE_HEALTH_NO_QUORUM
        if self._probes_needed or self._machine.committed_index < self._caught_up_index:
            return cluster_pb2.NODE_HEALTH_BEHIND
        return cluster_pb2.NODE_HEALTH_SERVING

    def poll(self, now_s: float) -> float | None:
        """Checks the disk, and starts a probe or a leadership transfer if one is due.

        Returns 0.0 if it started one, so that the engine is polled again at once to send the messages, and otherwise
        None.
        """
        # A node must probe again after it has lost its quorum, and after a long gap between polls. Such a gap means
        # that the process was suspended. The old messages in its sockets would then make it look up to date with an
        # idle leader.
        if not self._replica.has_quorum or now_s > self._polled_s + STALLED_AFTER_S:
            self._probes_needed = max(self._probes_needed, 1)
        self._polled_s = now_s
        self._watch_disk(now_s)
        has_transferred, reads = self._transfer_leadership(now_s), self._read(now_s)
        return 0.0 if has_transferred or reads else None

    def _watch_disk(self, now_s: float) -> None:
        if (flush := self._log.flushing_ticket) != self._flush:
            self._flush, self._stalled_at_s = flush, now_s + STALLED_AFTER_S if flush else math.inf
        if self._is_disk_stalled != (now_s >= self._stalled_at_s):
            self._is_disk_stalled = not self._is_disk_stalled
            if self._is_disk_stalled:
                logger.error("the disk is stalled: a log flush has not finished", extra={"after_s": STALLED_AFTER_S})
            else:
                logger.info("the disk responds again")

    def _transfer_leadership(self, now_s: float) -> bool:
        replica = self._replica
        # A leadership transfer blocks proposals, so a failed one is not repeated at once.
        if not (self._is_disk_stalled or self._is_disk_lagging) or now_s < self._transferred_s + STALLED_AFTER_S:
            return False
        self._transferred_s = now_s
        return replica.is_leader and replica.has_quorum_without_self and replica.transfer_leadership(None)

    def _read(self, now_s: float) -> bool:
        replica = self._replica
        commit_index = max(replica.commit_index, replica.seen_commit_index)
        has_new_commits = commit_index > self._read_commit and now_s >= self._read_at_s
        if self._is_reading or not (self._probes_needed or has_new_commits) or not replica.has_quorum:
            return False
        # The probe is a linearizable read. If it is refused because too many reads are waiting, the node's health stays
        # unchanged, and the next poll tries again.
        with suppress(TooManyRequests):
            replica.read_barrier(self._on_read)
            self._is_reading, self._read_commit, self._read_at_s = True, commit_index, now_s + READ_EVERY_S
        return self._is_reading

    def _on_read(self, index: int | None) -> None:
        self._is_reading = False
        self._is_disk_lagging = index is None and self._log.durable_index < self._read_commit
        if index is None:
            if not self._probes_needed:
                logger.warning("this node does not keep up with the cluster, and is not ready until it does")
            self._probes_needed = READS_AFTER_FAILURE
        elif self._probes_needed:
            self._probes_needed -= 1
            self._caught_up_index = index
            self._replica.request_commit()
