"""The follower's side of a snapshot transfer.

It writes the chunks to a file, verifies the file's hash, and passes the file to snapshots.py for installation.
"""

import hashlib
import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

from raftsched.common import system
from raftsched.internal.v1 import peer_pb2
from raftsched.raft.config import RaftConfig
from raftsched.raft.ports import Background, FindRoom, Shortage
from raftsched.raft.snapshot_chunks import is_last

logger = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class Incoming:
    """The snapshot that is being received.

    Invariant: `written <= accepted`. The core thread changes both counters. Only background work touches `file`, `hash`
    and `shortage`, until `SnapshotReceiver.close`.
    """

    path: Path
    index: int
    term: int
    identity: tuple[int, int, int, int | bytes]
    # The bytes that have arrived in order and were submitted for writing, and those whose write has finished.
    accepted: int = 0
    written: int = 0
    file: BinaryIO | None = None
    hash: Any = field(default_factory=hashlib.sha256)
    # Once it is set, nothing more is written.
    shortage: Shortage | None = None


def _identity(chunk: peer_pb2.SnapshotChunk) -> tuple[int, int, int, int | bytes]:
    """Returns what all chunks of one file have in common."""
    return chunk.index, chunk.index_term, chunk.size, chunk.transfer if chunk.is_single_pass else chunk.sha256


class SnapshotReceiver:
    """Receives one snapshot at a time. A chunk of a different snapshot discards the current one.

    Writing and hashing run on `background`, in order. A failed write is raised by that background's `poll`.

    Invariant: a completion callback acts only if its snapshot is still `_incoming`. Only a complete file with the right
    hash is installed.
    """

    def __init__(
        self,
        config: RaftConfig,
        background: Background,
        *,
        find_room: FindRoom,
        reply: Callable[[int, peer_pb2.SnapshotReply], None],
        install: Callable[[int, int, Incoming], None],
        make_room: Callable[[int, int, Incoming, Shortage], None],
    ) -> None:
        """`install(leader, transfer, snapshot)` is called once the file is complete, synced and verified.

        `make_room` is called instead if the file does not fit. The transfer must then start over.
        """
        self._config = config
        self._background = background
        self._reply = reply
        self._install = install
        self._find_room, self._make_room = find_room, make_room
        self._incoming: Incoming | None = None
        # Why the last snapshot was refused. `make_room` sets it, and a written chunk clears it.
        self.problem = ""
        # The sender of the last chunk, which gets the replies, and its number for the transfer.
        self._leader = 0
        self._transfer = 0
        # The number of snapshots begun, which makes file names unique.
        self._count = 0

    def on_chunk(self, leader: int, chunk: peer_pb2.SnapshotChunk) -> None:
        self._leader, self._transfer = leader, chunk.transfer
        incoming = self._incoming
        if incoming is None or incoming.identity != _identity(chunk):
            # Only a different snapshot starts a new file. The same snapshot resumes, even after a reconnect.
            self.stop()
            self._count += 1
            path = self._config.snapshot_dir / f"receive-{self._count}.snapshot"
            incoming = self._incoming = Incoming(path, chunk.index, chunk.index_term, _identity(chunk))
            logger.info("receiving snapshot", extra={"index": chunk.index, "bytes": chunk.size, "leader": leader})
        if chunk.offset != incoming.accepted:
            self._reply_to_leader(received=incoming.accepted, rewind=True)
            return
        incoming.accepted += len(chunk.data)
        self._background.submit(
            partial(_write, incoming, chunk, self._find_room), partial(self._on_written, incoming, chunk)
        )

    def stop(self) -> None:
        """Discards the snapshot that is being received, and deletes its file."""
        if self._incoming is not None:
            # The file is deleted in the background, after the pending writes of its chunks.
            self._background.submit(partial(_remove, self._incoming), _log_removal_error)
            self._incoming = None

    def close(self) -> None:
        """Deletes the partial file at shutdown. The background must already be closed."""
        if self._incoming is not None:
            _remove(self._incoming)
            self._incoming = None

    def _on_written(
        self, incoming: Incoming, chunk: peer_pb2.SnapshotChunk, shortage: Shortage | None, error: Exception | None
    ) -> None:
        if error is not None:
            raise error
        if incoming is not self._incoming:
            return
        if shortage is not None:
            self.stop()
            self._make_room(self._leader, self._transfer, incoming, shortage)
            return
        self.problem = ""
        incoming.written += len(chunk.data)
        self._reply_to_leader(received=incoming.written)
        if is_last(chunk):
            self._background.submit(partial(_finish, incoming, chunk), partial(self._on_finished, incoming))

    def _on_finished(self, incoming: Incoming, is_intact: bool | None, error: Exception | None) -> None:
        if error is not None:
            raise error
        if incoming is not self._incoming:
            return
        if not is_intact:
            logger.error("snapshot is corrupt: hash mismatch", extra={"index": incoming.index})
            self.stop()
            self._reply_to_leader(corrupt=True)
            return
        self._install(self._leader, self._transfer, incoming)
        self.stop()

    def _reply_to_leader(self, *, received: int = 0, rewind: bool = False, corrupt: bool = False) -> None:
        self._reply(
            self._leader,
            peer_pb2.SnapshotReply(transfer=self._transfer, received=received, rewind=rewind, corrupt=corrupt),
        )


def _write(incoming: Incoming, chunk: peer_pb2.SnapshotChunk, find_room: FindRoom) -> Shortage | None:
    """Writes a chunk if the whole rest of the file fits on the disk."""
    data = chunk.data
    incoming.shortage = incoming.shortage or find_room(max(chunk.size - chunk.offset, len(data)))
    if incoming.shortage is None:
        if incoming.file is None:
            incoming.file = incoming.path.open("wb")
        incoming.file.write(data)
        incoming.hash.update(data)
    return incoming.shortage


def _finish(incoming: Incoming, last: peer_pb2.SnapshotChunk) -> bool:
    """Syncs and closes the file, and returns whether its hash equals the leader's."""
    assert incoming.file is not None
    incoming.file.seek(0)
    incoming.file.write(last.head)
    incoming.hash.update(last.head)
    incoming.file.flush()
    system.sync_file(incoming.file.fileno())
    incoming.file.close()
    return bool(incoming.hash.digest() == last.sha256)


def _remove(incoming: Incoming) -> None:
    if incoming.file is not None:
        incoming.file.close()
    incoming.path.unlink(missing_ok=True)


def _log_removal_error(_result: None, error: Exception | None) -> None:
    if error is not None:
        logger.warning("snapshot file cannot be removed", extra={"error": str(error)})
