"""Forwards the commands that were proposed on a follower to the leader's command queue.

The leader also records which entries carry a follower's commands. It notifies that follower as soon as those entries
are committed, because a caller is waiting there.
"""

import logging
from itertools import repeat

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import TooManyRequests
from raftsched.raft.command_queue import CommandQueue, Urgency
from raftsched.raft.replication import Replication
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)


class Forwarding:
    """Both ends of forwarding: `send` runs on a follower, and the `on_` methods on the leader.

    Forwarded commands are not acknowledged, and may be lost; their proposer retries. On the core thread, this class
    changes the replica's command queue, and the `awaited_` fields of each follower's `Progress` (progress.py).
    """

    def __init__(self, shared: Shared, replication: Replication, queue: CommandQueue) -> None:
        self._config, self._clock, self._log = shared.config, shared.clock, shared.log
        self._consensus, self._wire = shared.consensus, shared.wire
        self._progress, self._queue = replication.progress, queue
        # Whether commands have been dropped since a leader was last reachable.
        self._has_dropped = False

    def send(self, now_s: float) -> None:
        """Forwards the queued commands to the leader.

        Without a reachable leader, drops those that have waited too long.
        """
        leader = self._consensus.leader_id
        if leader is None or leader not in self._wire.connected:
            dropped = self._queue.drop_older(now_s - self._config.queue_timeout_ms / 1000)
            if dropped and not self._has_dropped:
                # The warning is logged once per period without a leader.
                self._has_dropped = True
                logger.warning("dropping commands, there is no leader", extra={"term": self._consensus.term})
            return
        self._has_dropped = False
        # While the connection is congested, commands stay in the queue. Once the queue is full, callers get
        # TooManyRequests.
        while len(self._queue) > 0 and self._wire.has_capacity(leader):
            taken = self._queue.take(self._config.queue_max_ops, self._config.entry_max_bytes)
            commands, ops, urgencies, *_ = zip(*taken, strict=True)
            self._wire.post_body(leader, forward=peer_pb2.Forward(commands=commands, ops=ops, urgencies=urgencies))

    def on_forward(self, peer: int, forward: peer_pb2.Forward) -> None:
        """Queues a follower's commands.

        With a message without commands, the follower asks to be notified as soon as the leader's current last entry is
        committed.
        """
        dropped, now_s = 0, self._clock.monotonic()
        urgencies = forward.urgencies or repeat(Urgency.ORDINARY)
        for command, ops, urgency in zip(forward.commands, forward.ops, urgencies, strict=False):
            try:
                self._queue.put(command, max(1, ops), now_s, urgency, proposer=peer)
            except TooManyRequests:
                dropped += 1
        progress = self._progress[peer]
        if forward.commands:
            progress.awaited_command = self._queue.put_count
        else:
            progress.awaited_index = self._log.last_index
        if dropped:
            logger.warning("dropped forwarded commands, the queue is full", extra={"peer": peer, "commands": dropped})

    def on_appended(self) -> None:
        """Records that the leader has appended an entry from its queue.

        The entry may carry the commands of any follower that had some in the queue, so each of those followers will be
        notified at once when it is committed.
        """
        for progress in self._progress.values():
            if progress.awaited_command:
                progress.awaited_index = self._log.last_index
                if self._queue.has_removed_first(progress.awaited_command):
                    progress.awaited_command = 0
