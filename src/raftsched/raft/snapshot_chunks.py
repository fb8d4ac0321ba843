"""Cuts a snapshot into the chunks of a transfer. Each step of a generator does bounded work, in the background."""

import hashlib
from collections.abc import Generator
from itertools import chain, pairwise

from raftsched.internal.v1.peer_pb2 import SnapshotChunk
from raftsched.raft.ports import StateMachine
from raftsched.store.files.backup_file import rechunked

# None stands for a step that has produced no chunk yet.
Chunks = Generator[SnapshotChunk | None, None, None]


def single_pass_chunks(machine: StateMachine, chunk_bytes: int) -> Chunks:
    with machine.open_snapshot(passes=1) as snapshot:
        facts = SnapshotChunk(index=snapshot.index, index_term=snapshot.term, size=snapshot.size, is_single_pass=True)
        digest, offset = hashlib.sha256(), 0
        for data, following in pairwise(chain(rechunked(snapshot.pieces(), chunk_bytes), [b""])):
            chunk = SnapshotChunk(offset=offset, data=data)
            chunk.MergeFrom(facts)
            digest.update(data)
            offset += len(data)
            if not following:
                digest.update(snapshot.head)
                chunk.head, chunk.sha256 = snapshot.head, digest.digest()
            yield chunk


def is_last(chunk: SnapshotChunk) -> bool:
    return bool(chunk.sha256) if chunk.is_single_pass else chunk.offset + len(chunk.data) >= chunk.size


# --- for followers of releases before 0.5.0 ---------------------------------------------------------------------------


def earlier_chunks(machine: StateMachine, chunk_bytes: int) -> Chunks:
    """Every chunk states the file's size and hash, which takes one more pass for each."""
    with machine.open_snapshot(passes=3) as snapshot:
        for _ in rechunked(snapshot.pieces(), chunk_bytes):
            yield None
        digest = hashlib.sha256()
        for data in rechunked(snapshot.pieces(), chunk_bytes):
            digest.update(data)
            yield None
        facts = SnapshotChunk(
            index=snapshot.index, index_term=snapshot.term, size=snapshot.size, sha256=digest.digest()
        )
        for number, data in enumerate(rechunked(snapshot.pieces(), chunk_bytes)):
            chunk = SnapshotChunk(offset=number * chunk_bytes, data=data)
            chunk.MergeFrom(facts)
            yield chunk
