"""Writes and reads backup files, which consist of a header, a copy of the store, and a checksum.

Line 1 is "raftsched backup 1", and line 2 is the header as JSON. Then come `size` bytes: an LMDB file
(store/image.py). The last 32 bytes are the SHA-256 hash of everything before them.
"""

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import IO

from raftsched.model import levels
from raftsched.model.errors import StoreCorrupt
from raftsched.store.formats import check_level, format_of_level, level_of_format
from raftsched.store.meta import meta_rows

MAGIC = b"raftsched backup 1\n"
CHUNK_BYTES = 256 << 10
CHECKSUM_BYTES = hashlib.sha256().digest_size
_HEADER_MAX_BYTES = 4_096


@dataclass(frozen=True, slots=True)
class BackupHeader:
    """Describes the backed-up state: its log index and term, its digest in hex, and its replicated clock `now_ms`."""

    cluster_id: str
    node: int
    index: int
    term: int
    digest: str
    now_ms: int
    jobs: int
    executions: int
    # The number of the store's format, which implies the level (formats.py). Add no field to this class: a reader
    # rejects a header with keys that it does not know.
    state_format: int
    size: int
    version: str


def describe(
    state: meta_rows.StateRow, *, size: int, cluster_id: str, node: int, version: str, level: int = levels.FIRST
) -> BackupHeader:
    """Returns the header for a backup of this state, whose copy has `size` bytes."""
    return BackupHeader(
        cluster_id=cluster_id,
        node=node,
        index=state.applied_index,
        term=state.applied_term,
        digest=state.digest.hex(),
        now_ms=state.now_ms,
        jobs=state.jobs,
        executions=state.executions,
        state_format=format_of_level(level),
        size=size,
        version=version,
    )


def backup_chunks(header: BackupHeader, image: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the backup file for this LMDB file, in pieces that are small enough for one gRPC message each."""
    checksum = hashlib.sha256()
    head = MAGIC + json.dumps(asdict(header)).encode() + b"\n"
    checksum.update(head)
    yield head
    for data in rechunked(image, CHUNK_BYTES):
        checksum.update(data)
        yield data
    yield checksum.digest()


def rechunked(pieces: Iterable[bytes], size: int) -> Iterator[bytes]:
    """Yields the same bytes in chunks of `size`. The last chunk may be shorter, but is not empty."""
    pending = bytearray()
    for piece in pieces:
        pending += piece
        while len(pending) >= size:
            yield bytes(pending[:size])
            del pending[:size]
    if pending:
        yield bytes(pending)


def stated_bytes(first_piece: bytes) -> int | None:
    """Returns the whole file's size from the first piece of `backup_chunks`; None for any other data."""
    if not first_piece.startswith(MAGIC):
        return None
    return len(first_piece) + BackupHeader(**json.loads(first_piece.removeprefix(MAGIC))).size + CHECKSUM_BYTES


def read_backup(path: Path, take: Callable[[bytes], object] = lambda _data: None) -> BackupHeader:
    """Verifies a backup file, passes its copy of the store to `take` in pieces, and returns its header.

    The pieces may be trusted only once this function has returned, because the checksum comes last. Raises StoreCorrupt
    with the reason, OtherFormat or OSError.
    """
    with path.open("rb") as file:
        return read_backup_from(file, path, take)


def read_backup_from(file: IO[bytes], path: Path, take: Callable[[bytes], object] = lambda _data: None) -> BackupHeader:
    """Like `read_backup`, for an open file. It never seeks, so `file` may be a pipe. `path` names it in errors."""
    magic = file.readline(len(MAGIC))
    if magic != MAGIC:
        raise StoreCorrupt(f"{path} is not a raftsched backup of format 1")
    line = file.readline(_HEADER_MAX_BYTES)
    checksum = hashlib.sha256(magic + line)
    try:
        header = BackupHeader(**json.loads(line))
        left = int(header.size)
    except (ValueError, TypeError):
        raise StoreCorrupt(f"{path} is corrupt: its header cannot be read") from None
    while left > 0:
        data = file.read(min(left, CHUNK_BYTES))
        if not data:
            raise StoreCorrupt(f"{path} is truncated: {left} bytes of the state are missing")
        checksum.update(data)
        take(data)
        left -= len(data)
    found = file.read(CHECKSUM_BYTES)
    if len(found) < CHECKSUM_BYTES:
        raise StoreCorrupt(f"{path} is truncated: its checksum is missing")
    if found != checksum.digest():
        raise StoreCorrupt(f"{path} is corrupt: its checksum differs")
    if file.read(1):
        raise StoreCorrupt(f"{path} is corrupt: something follows its end")
    check_level(path, level_of_format(header.state_format), header.version)
    if header.index == 0:
        # Earlier releases made such a backup on a node that had a new disk and was asked without a quorum.
        raise StoreCorrupt(f"{path} is empty: node {header.node} had none of the cluster's data")
    return header
