"""Cuts a snapshot into the chunks of a transfer. Each step of a generator does bounded work, in the background."""

import hashlib
from collections.abc import Generator
from itertools import chain, pairwise

from raftsched.internal.v1.peer_pb2 import SnapshotChunk
from raftsched.raft.ports import StateMachine
from raftsched.store.files.backup_file import rechunked

Chunks = Generator[SnapshotChunk, None, None]


def chunks_of(machine: StateMachine, chunk_bytes: int) -> Chunks:
    with machine.open_snapshot() as snapshot:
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
    """The sealed release sends chunks that are not `is_single_pass` while it does not know a follower's release."""
    return bool(chunk.sha256) if chunk.is_single_pass else chunk.offset + len(chunk.data) >= chunk.size
