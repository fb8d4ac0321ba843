"""The leader's side of a snapshot transfer.

It copies the state to one file, and streams that copy in chunks to every follower that needs a snapshot. snapshots.py
starts and stops the transfers. To *rewind* a transfer is to continue it from another offset, after a timeout or at the
follower's request.
"""

import hashlib
import logging
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from raftsched.internal.v1 import peer_pb2
from raftsched.raft.config import RaftConfig
from raftsched.raft.ports import Background, StateMachine

logger = logging.getLogger(__name__)

_HASH_BYTES = 1 << 20
# An unused copy is kept for this long, so that a follower that reconnects can resume its transfer.
_KEEP_COPY_S = 30.0
# The delay after a failure to make a copy. Each attempt reads the whole state, and may fill the disk.
_AFTER_FAILURE_S = 60.0
# A copy is abandoned if no follower has advanced in it for this long. Otherwise a follower that keeps failing halfway,
# for example on a full disk, would block log compaction forever. The limit is generous, because syncing a large
# snapshot takes a while.
_STALLED_AFTER_S = 600.0


@dataclass(frozen=True, slots=True)
class Copy:
    """A finished snapshot file. `index` and `term` are those of the last entry that it includes."""

    path: Path
    index: int
    term: int
    size: int
    sha256: bytes


@dataclass(slots=True)
class Transfer:
    """The transfer of the copy to one follower.

    Invariant: no chunk is sent while the unacknowledged data, `sent - received`, fills the *window* of
    `RaftConfig.snapshot_window_chunks` chunks.
    """

    # Identifies the transfer in chunks and replies.
    number: int
    # The monotonic time of the start, the last acknowledged progress or the last rewind.
    progress_s: float
    # The offsets up to which data has been passed to the transport, and acknowledged by the follower.
    sent: int = 0
    received: int = 0
    # Incremented by each rewind to another offset, so that a chunk that was read before the rewind is not sent after
    # it.
    generation: int = 0
    # Whether the chunk at offset `sent` is being read in the background.
    is_reading: bool = False


class SnapshotSender:
    """The current copy of the state and its transfers.

    Copying, reading and deleting run on `background`; all fields change on the core thread. Memory holds at most one
    window of chunks per follower.

    Invariant: at most one of `_copy` and `_making` is set, and all transfers send `_copy`. While either is set, log
    compaction stops at `pinned_index`.
    """

    def __init__(
        self,
        config: RaftConfig,
        machine: StateMachine,
        background: Background,
        send: Callable[[int, peer_pb2.SnapshotChunk], bool],
        numbers: Iterator[int],
    ) -> None:
        """`send(peer, chunk)` returns whether the chunk was queued. `numbers` yields the transfers' unique numbers."""
        self._config = config
        self._machine = machine
        self._background = background
        self._send = send
        self._numbers = numbers
        # The transfers in progress, by follower id.
        self._transfers: dict[int, Transfer] = {}
        # The finished snapshot file that the transfers send, if there is one.
        self._copy: Copy | None = None
        # The path of the copy that is being made. Clearing it cancels that copy: `_on_copy_made` then deletes the file.
        self._making: Path | None = None
        # A lower bound on the index of the copy that is being made.
        self._making_from = 0
        # The earliest time to make another copy. `_has_failed` means that the last attempt failed, and makes the next
        # `poll` set that time _AFTER_FAILURE_S ahead.
        self._retry_at_s = 0.0
        self._has_failed = False
        # Since when there has been no transfer; None while there is one.
        self._unused_since_s: float | None = None
        # The highest offset of this copy that each follower has ever acknowledged, and when any of those offsets last
        # rose.
        self._furthest: dict[int, int] = {}
        self._advanced_s: float | None = None
        # The number of copies begun, which makes file names unique.
        self._count = 0

    @property
    def pinned_index(self) -> int | None:
        """The log must keep the entries after this index, which a follower needs after the snapshot. None: no limit."""
        if self._copy is not None:
            return self._copy.index
        return self._making_from if self._making is not None else None

    @property
    def is_active(self) -> bool:
        return bool(self._transfers)

    def start(self, node: int, now_s: float) -> None:
        if node not in self._transfers:
            self._transfers[node] = Transfer(next(self._numbers), now_s)
            logger.info("sending snapshot", extra={"peer": node})

    def stop(self, node: int) -> None:
        self._transfers.pop(node, None)

    def stop_all(self) -> None:
        self._transfers.clear()
        self._making = None
        self._discard()

    def close(self) -> None:
        """Deletes the copy at shutdown. The background must already be closed."""
        if self._copy is not None:
            self._copy.path.unlink(missing_ok=True)
            self._copy = None

    def poll(self, now_s: float, log_base: int) -> None:
        """Makes or discards the copy as needed, and advances every transfer.

        `log_base` is the index of the last compacted entry. An older copy is useless, because the entries that a
        follower needs after it are gone.
        """
        if self._copy is not None and self._copy.index < log_base:
            self._discard()
        if not self._transfers:
            if self._unused_since_s is None:
                self._unused_since_s = now_s
            elif now_s - self._unused_since_s >= _KEEP_COPY_S:
                self._discard()
            return
        self._unused_since_s = None
        if self._has_failed:
            self._has_failed = False
            self._retry_at_s = now_s + _AFTER_FAILURE_S
        if self._copy is None and self._making is None and now_s >= self._retry_at_s:
            self._retry_at_s = now_s + self._config.snapshot_retry_ms / 1000
            self._make_copy()
        if self._copy is None:
            return
        if self._advanced_s is None:
            self._advanced_s = now_s
        elif now_s - self._advanced_s >= _STALLED_AFTER_S:
            # No follower has advanced for _STALLED_AFTER_S, so all transfers and the snapshot file are dropped. Each
            # follower starts again, with a newer file, after its next reply.
            logger.warning("aborting a stalled snapshot transfer", extra={"index": self._copy.index})
            self._transfers.clear()
            self._discard()
            return
        for node, transfer in list(self._transfers.items()):
            if now_s - transfer.progress_s >= self._config.snapshot_retry_ms / 1000:
                # The first chunk is resent. If the follower already has it, the reply names the offset at which to
                # resume.
                self._rewind(transfer, 0, now_s)
            self._read_next(node, transfer, self._copy)

    def on_reply(self, node: int, reply: peer_pb2.SnapshotReply, now_s: float) -> int | None:
        """Handles a follower's reply.

        Returns the snapshot's index once the follower has installed it, and otherwise None.
        """
        transfer = self._transfers.get(node)
        if transfer is None or reply.transfer != transfer.number:
            return None
        if reply.installed_index:
            del self._transfers[node]
            logger.info("snapshot installed", extra={"peer": node, "index": reply.installed_index})
            return reply.installed_index
        if reply.received > self._furthest.get(node, 0):
            self._furthest[node], self._advanced_s = reply.received, now_s
        if reply.corrupt:
            logger.warning("snapshot was corrupted in transit", extra={"peer": node})
            self._discard()
            for other in self._transfers.values():
                self._rewind(other, 0, now_s)
        elif reply.rewind:
            self._rewind(transfer, reply.received, now_s)
        elif reply.received > transfer.received:
            transfer.received = reply.received
            transfer.progress_s = now_s
        return None

    def _rewind(self, transfer: Transfer, offset: int, now_s: float) -> None:
        transfer.sent = transfer.received = offset
        transfer.generation += 1
        transfer.is_reading = False
        transfer.progress_s = now_s

    def _read_next(self, node: int, transfer: Transfer, copy: Copy) -> None:
        window = self._config.snapshot_chunk_bytes * self._config.snapshot_window_chunks
        if transfer.is_reading or transfer.sent >= copy.size or transfer.sent - transfer.received >= window:
            return
        transfer.is_reading = True
        self._background.submit(
            partial(_read, copy.path, transfer.sent, self._config.snapshot_chunk_bytes),
            partial(self._on_chunk_read, node, transfer, transfer.generation, copy),
        )

    def _on_chunk_read(
        self, node: int, transfer: Transfer, generation: int, copy: Copy, data: bytes | None, error: Exception | None
    ) -> None:
        if self._copy is not copy or self._transfers.get(node) is not transfer or transfer.generation != generation:
            return
        transfer.is_reading = False
        if error is not None or not data:
            logger.error("snapshot cannot be read", extra={"path": str(copy.path), "error": str(error)})
            self._discard()
            return
        chunk = peer_pb2.SnapshotChunk(
            transfer=transfer.number,
            index=copy.index,
            index_term=copy.term,
            size=copy.size,
            sha256=copy.sha256,
            offset=transfer.sent,
            data=data,
        )
        if self._send(node, chunk):
            transfer.sent += len(data)
            self._read_next(node, transfer, copy)

    def _make_copy(self) -> None:
        self._count += 1
        path = self._config.snapshot_dir / f"send-{self._count}.snapshot"
        self._making = path
        self._making_from = self._machine.committed_index
        self._background.submit(partial(_make_copy, self._machine, path), partial(self._on_copy_made, path))

    def _on_copy_made(self, path: Path, copy: Copy | None, error: Exception | None) -> None:
        if self._making != path:
            self._delete(path)
            return
        self._making = None
        if copy is None:
            # The failure is not fatal for the leader. The follower waits for the next attempt.
            logger.error("snapshot cannot be made", extra={"path": str(path), "error": str(error)})
            self._has_failed = True
            return
        logger.info("made snapshot", extra={"index": copy.index, "term": copy.term, "bytes": copy.size})
        self._copy = copy
        self._furthest, self._advanced_s = {}, None

    def _discard(self) -> None:
        if self._copy is not None:
            self._delete(self._copy.path)
            self._copy = None

    def _delete(self, path: Path) -> None:
        """Deletes a file in the background.

        A large file takes seconds, during which the followers would miss heartbeats.
        """
        self._background.submit(partial(path.unlink, missing_ok=True), _log_removal_error)


def _make_copy(machine: StateMachine, path: Path) -> Copy:
    try:
        index, term, _ = machine.snapshot_to(path)
        digest = hashlib.sha256()
        size = 0
        with path.open("rb") as file:
            while data := file.read(_HASH_BYTES):
                digest.update(data)
                size += len(data)
    except BaseException:
        # The partial file is deleted at once, because the disk may be full.
        path.unlink(missing_ok=True)
        raise
    return Copy(path, index, term, size, digest.digest())


def _read(path: Path, offset: int, size: int) -> bytes:
    with path.open("rb") as file:
        file.seek(offset)
        return file.read(size)


def _log_removal_error(_result: None, error: Exception | None) -> None:
    if error is not None:
        logger.warning("snapshot file cannot be removed", extra={"error": str(error)})
