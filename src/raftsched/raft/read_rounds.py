"""Sends and receives the messages of linearizable reads (Raft's ReadIndex).

A leader confirms that it still leads with a numbered round of heartbeats. A follower requests a read index from the
leader. reads.py tracks the waiting reads.
"""

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import TooManyRequests
from raftsched.raft.reads import ReadBarriers
from raftsched.raft.replication import Replication
from raftsched.raft.shared import Shared


class ReadRounds:
    """Connects `ReadBarriers` (reads.py), which holds the waiting reads, to the network. Runs on the core thread."""

    def __init__(self, shared: Shared, replication: Replication) -> None:
        self._clock, self._log, self._journal = shared.clock, shared.log, shared.journal
        self._consensus, self._wire, self._replication = shared.consensus, shared.wire, replication
        self._request_numbers = shared.request_numbers
        self.barriers = ReadBarriers(
            max_waiting=shared.config.reads_max,
            timeout_s=shared.config.read_timeout_ms / 1000,
            resend_after_s=shared.config.election_timeout_min_ms / 1000,
        )

    def poll(self, now_s: float) -> None:
        """Starts a round on a leader, or requests a read index on a follower, if reads need one.

        Expires overdue reads.
        """
        barriers, leader = self.barriers, self._consensus.leader_id
        if not barriers:
            return
        if self._consensus.is_leader:
            if barriers.wants_round and self._journal.has_committed_in_term:
                self._replication.round += 1
                barriers.begin_round(self._replication.round, self._log.commit_index)
                self.confirm()
        elif barriers.wants_request(now_s) and leader is not None and leader in self._wire.connected:
            request_number = next(self._request_numbers)
            barriers.on_request_sent(request_number, now_s)
            self._wire.post_body(leader, read_request=peer_pb2.ReadRequest(id=request_number))
        barriers.expire(now_s)

    def confirm(self) -> None:
        """Releases the reads of the current round if a majority has acknowledged it."""
        if self.barriers:
            self.barriers.confirmed(self._replication.confirmed_round())

    def on_request(self, peer: int, request_number: int) -> None:
        """Handles a follower's request for a read index. The reply has index 0 if this node cannot provide one."""

        def respond(index: int | None) -> None:
            if index is not None and (progress := self._replication.progress.get(peer)) is not None:
                progress.awaited_index = max(progress.awaited_index, index)
            self._wire.post_body(peer, read_reply=peer_pb2.ReadReply(id=request_number, index=index or 0))

        if not self._consensus.is_leader:
            respond(None)
            return
        try:
            self.barriers.add(respond, self._clock.monotonic(), is_remote=True)
        except TooManyRequests:
            respond(None)
