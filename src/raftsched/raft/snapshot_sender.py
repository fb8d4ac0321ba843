"""The leader's side of a snapshot transfer.

Each follower gets its own stream of chunks (snapshot_chunks.py), which are generated from the state as the follower
acknowledges them. No copy is stored, so a transfer can repeat only its unacknowledged chunks. If the follower needs an
earlier one, a new transfer begins. snapshots.py says which followers need a snapshot.
"""

import logging
import math
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial

from raftsched.internal.v1.peer_pb2 import SnapshotChunk, SnapshotReply
from raftsched.raft.config import RaftConfig
from raftsched.raft.ports import Background, StateMachine
from raftsched.raft.snapshot_chunks import Chunks, chunks_of, is_last

logger = logging.getLogger(__name__)

# A stopped transfer is kept for this long, so that a follower that reconnects can resume it.
_KEEP_STOPPED_S = 30.0
# The delays before the next transfer, after the state could not be read, and after the follower had no room.
_AFTER_FAILURE_S, _AFTER_NO_ROOM_S = 60.0, 5.0
# A *probe* is an empty chunk with this offset. The follower refuses it, and so tells how much it has received.
_PROBE_OFFSET = 1 << 62
# A transfer is abandoned if it has not advanced for this long, since it blocks log compaction. The limit is generous,
# because syncing a large snapshot takes a while.
_STALLED_AFTER_S = 600.0


@dataclass(slots=True, eq=False)
class Transfer:
    """The transfer of one snapshot to one follower. Only background work touches `chunks`.

    Invariant: `window` holds the chunks that were read and not acknowledged, at most `snapshot_window_chunks`. The last
    chunk stays even then, since a probe of it makes the follower repeat a lost report of the installation.
    """

    # Identifies the transfer in chunks and replies.
    number: int
    chunks: Chunks
    # The snapshot's index, or a lower bound until the first chunk is read.
    index: int
    # The monotonic times at which the transfer last advanced, last sent a chunk, and was last wanted.
    advanced_s: float
    sent_s: float
    wanted_s: float
    window: deque[SnapshotChunk] = field(default_factory=deque)
    # The offsets up to which data has been passed to the transport, and acknowledged by the follower.
    sent: int = 0
    received: int = 0
    is_reading: bool = False
    # Whether a probe has been sent since the transfer last advanced. A probe arrives after all earlier chunks. So if
    # its reply shows no progress, the follower has dropped those chunks, and they are not merely on a slow link.
    is_probing: bool = False

    def drop_acknowledged(self) -> None:
        while self.window and _end(self.window[0]) <= self.received and not is_last(self.window[0]):
            self.window.popleft()


class SnapshotSender:
    """The transfers to all followers. Reading runs on `background`; all fields change on the core thread."""

    def __init__(
        self,
        config: RaftConfig,
        machine: StateMachine,
        background: Background,
        send: Callable[[int, SnapshotChunk], bool],
        numbers: Iterator[int],
    ) -> None:
        """`send(peer, chunk)` returns whether the chunk was queued. `numbers` yields the transfers' unique numbers."""
        self._config = config
        self._machine = machine
        self._background = background
        self._send = send
        self._numbers = numbers
        # The followers that need a snapshot and are in contact.
        self._wanted: set[int] = set()
        # By follower: its transfer, the earliest time for its next one, and why its last one failed.
        self._transfers: dict[int, Transfer] = {}
        self._retry_at_s: dict[int, float] = {}
        self._failures: dict[int, str] = {}
        # The time of the last poll.
        self._now_s = 0.0

    @property
    def pinned_index(self) -> int | None:
        """The log must keep the entries after this index, which a follower needs after the snapshot. None: no limit."""
        return min(one.index for one in self._transfers.values()) if self._transfers else None

    @property
    def is_active(self) -> bool:
        return bool(self._wanted)

    @property
    def advanced_s(self) -> float:
        return max((one.advanced_s for one in self._transfers.values()), default=-math.inf)

    @property
    def problem(self) -> str:
        return next((failure for node, failure in self._failures.items() if node in self._wanted), "")

    def start(self, node: int) -> None:
        self._wanted.add(node)

    def pause(self, node: int) -> None:
        self._wanted.discard(node)

    def stop(self, node: int) -> None:
        """Like `pause`, but the chunks in flight are lost."""
        self.pause(node)
        if transfer := self._transfers.get(node):
            transfer.sent = 0

    def stop_all(self) -> None:
        self._wanted.clear()
        self._failures.clear()
        for node in list(self._transfers):
            self._end_transfer(node)

    def unpin(self, log_base: int) -> None:
        """Abandons the transfers that keep a log with this base from being compacted."""
        for node in [node for node, transfer in self._transfers.items() if transfer.index <= log_base]:
            self._fail(node, "its own disk has no space for the log entries that are written meanwhile")

    def close(self) -> None:
        """Ends the transfers at shutdown. The background must already be closed."""
        while self._transfers:
            self._transfers.popitem()[1].chunks.close()

    def poll(self, now_s: float, log_base: int) -> None:
        """Begins, advances and abandons transfers.

        `log_base` is the index of the last compacted entry. An older snapshot is useless, because the entries that a
        follower needs after it are gone.
        """
        self._now_s = now_s
        for node in self._wanted:
            if node not in self._transfers and now_s >= self._retry_at_s.get(node, -math.inf):
                self._begin(node)
        for node, transfer in list(self._transfers.items()):
            if now_s - transfer.advanced_s >= _STALLED_AFTER_S or transfer.index < log_base:
                logger.warning("aborting a stalled snapshot transfer", extra={"peer": node, "index": transfer.index})
                self._end_transfer(node)
            elif node in self._wanted:
                transfer.wanted_s = now_s
                self._read_next(node, transfer)
                self._send_window(node, transfer)
            elif now_s - transfer.wanted_s >= _KEEP_STOPPED_S:
                self._end_transfer(node)

    def on_reply(self, node: int, reply: SnapshotReply, now_s: float) -> int | None:
        """Handles a follower's reply.

        Returns the snapshot's index once the follower has installed it, and otherwise None.
        """
        transfer = self._transfers.get(node)
        if transfer is None or node not in self._wanted or reply.transfer != transfer.number:
            return None
        if reply.installed_index:
            self._end_transfer(node)
            self._wanted.remove(node)
            self._failures.pop(node, None)
            logger.info("snapshot installed", extra={"peer": node, "index": reply.installed_index})
            return reply.installed_index
        if reply.lacks_room:
            self._end_transfer(node, retry_after_s=_AFTER_NO_ROOM_S)
        elif reply.corrupt:
            logger.warning("snapshot was corrupted in transit", extra={"peer": node})
            self._end_transfer(node, retry_after_s=self._config.snapshot_retry_ms / 1000)
        elif reply.rewind and reply.received < transfer.received:
            # The follower has lost its partial file, for example in a restart.
            self._end_transfer(node)
        elif reply.received > transfer.received:
            transfer.received, transfer.advanced_s, transfer.is_probing = reply.received, now_s, False
            transfer.drop_acknowledged()
        elif reply.rewind and transfer.is_probing:
            transfer.sent, transfer.is_probing = transfer.received, False
        return None

    def _begin(self, node: int) -> None:
        chunks, now_s = chunks_of(self._machine, self._config.snapshot_chunk_bytes), self._now_s
        index = self._machine.committed_index
        self._transfers[node] = Transfer(next(self._numbers), chunks, index, now_s, now_s, now_s)
        logger.info("sending snapshot", extra={"peer": node})

    def _fail(self, node: int, reason: str) -> None:
        """The failure is not fatal for the leader. The follower waits for the next attempt."""
        logger.error("snapshot cannot be made", extra={"peer": node, "error": reason})
        self._failures[node] = f"could not send node {node} a snapshot: {reason}"
        self._end_transfer(node, retry_after_s=_AFTER_FAILURE_S)

    def _end_transfer(self, node: int, *, retry_after_s: float = 0.0) -> None:
        self._retry_at_s[node] = self._now_s + retry_after_s
        transfer = self._transfers.pop(node)
        transfer.window.clear()
        # Closing may delete a large file, during which the followers would miss heartbeats.
        self._background.submit(transfer.chunks.close, _log_closing_error)

    def _send_window(self, node: int, transfer: Transfer) -> None:
        waited_s = self._now_s - max(transfer.sent_s, transfer.advanced_s)
        if transfer.sent and transfer.window and waited_s >= self._config.snapshot_retry_ms / 1000:
            transfer.is_probing, transfer.sent_s = self._send(node, _probe(transfer.window[0])), self._now_s
        for chunk in transfer.window:
            if chunk.offset >= transfer.sent:
                if not self._send(node, chunk):
                    return
                transfer.sent, transfer.sent_s = _end(chunk), self._now_s

    def _read_next(self, node: int, transfer: Transfer) -> None:
        window = transfer.window
        is_full = len(window) >= self._config.snapshot_window_chunks or (window and is_last(window[-1]))
        if not transfer.is_reading and not is_full:
            transfer.is_reading = True
            self._background.submit(partial(next, transfer.chunks), partial(self._on_read, node, transfer))

    def _on_read(self, node: int, transfer: Transfer, chunk: SnapshotChunk | None, error: Exception | None) -> None:
        if self._transfers.get(node) is not transfer:
            return
        if error is not None:
            self._fail(node, str(error))
            return
        assert chunk is not None
        transfer.is_reading, transfer.advanced_s = False, self._now_s
        chunk.transfer, transfer.index = transfer.number, chunk.index
        transfer.window.append(chunk)
        transfer.drop_acknowledged()
        self._read_next(node, transfer)


def _probe(chunk: SnapshotChunk) -> SnapshotChunk:
    probe = SnapshotChunk()
    probe.CopyFrom(chunk)
    probe.offset, probe.data = _PROBE_OFFSET, b""
    return probe


def _end(chunk: SnapshotChunk) -> int:
    return chunk.offset + len(chunk.data)


def _log_closing_error(_result: None, error: Exception | None) -> None:
    if error is not None:
        logger.warning("snapshot cannot be closed", extra={"error": str(error)})
