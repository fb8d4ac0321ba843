"""Restores a backup into an empty data directory, as the state of a node in a new cluster.

No log is written. When the node starts, its log begins at the restored state's index.
"""

import secrets
import shutil
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import lmdb

from raftsched.common import system
from raftsched.model.errors import InvalidField, StoreCorrupt
from raftsched.node import identity
from raftsched.node.identity import RESTORING, Identity
from raftsched.state.queries.cluster import backup_contents
from raftsched.store.environment import Store, unusable
from raftsched.store.files.backup_file import BackupHeader, read_backup
from raftsched.store.files.durable import sync_directory
from raftsched.store.files.structure import check_structure
from raftsched.store.meta import id_gaps, meta_keys
from raftsched.store.meta.meta_rows import StateRow
from raftsched.store.records.feed_rows import META_FEED, FeedHead
from raftsched.v1.cluster_pb2 import BackupContents

# The new cluster's log indexes must exceed all of the old cluster's: clients still pass the last index that they saw,
# and fencing tokens derive from the index. The old cluster may be far beyond the backup, or may itself have been
# restored from the same file. So the first index is derived from the time, at 4,096 entries per second, which is more
# than any cluster writes. The time is not rounded, since a restore may be repeated within seconds. So each node gets
# another index, and the node with the highest one wins the first election and sends the others a snapshot.
_ENTRIES_PER_S = 4_096
# The same holds for ids, which applications keep. They derive from the index, so that nodes with the same index have
# the same state: about a million for each second since 2025. They stay exact as JavaScript numbers for 270 years.
_IDS_PER_ENTRY = 256
_INDEX_OF_ID_0 = 1_735_689_600 * _ENTRIES_PER_S
_HIGHEST_INDEX = _INDEX_OF_ID_0 + (1 << 53) // _IDS_PER_ENTRY
# If the time gives no higher index and ids than the backup has, as with a wrong clock, the index is raised by once to
# twice this instead. That is more than the old cluster can be expected to have written since, and the random part keeps
# two such restores apart.
_INDEX_LEAP = 1 << 32


Read = Callable[[Callable[[bytes], object]], BackupHeader]


class Restored(NamedTuple):
    """The backup's header, and what the new cluster starts with."""

    header: BackupHeader
    contents: BackupContents


def restore(backup: Path, data_dir: Path, owner: Identity, read: Read | None = None) -> Restored:
    """Restores `backup` into `data_dir` for the node `owner`.

    The directory must have neither a state nor a log. `read`, if given, replaces `read_backup` for a backup that is not
    a file. Raises StoreCorrupt for a bad backup, InvalidField or OSError. After a failure, the directory is unchanged.
    After an interruption, no node starts from it until it is restored again.

    The restored nodes have no logs, so each is treated like a node that may have lost its disk (raft/recovery.py).
    Their first election must therefore be unanimous, as in any new cluster.
    """
    staged = data_dir / RESTORING
    if staged.exists():
        _clear(data_dir)
    staged.mkdir(mode=0o700)
    try:
        with (staged / "data.mdb").open("xb") as file:
            header = read(file.write) if read else read_backup(backup, file.write)
            file.flush()
            system.sync_file(file.fileno())
        try:
            contents = _prepare_state(staged, header, backup)
        except lmdb.Error as error:
            raise unusable(staged, error) from error
        sync_directory(staged)
        # The identity is written first. A state without one would be adopted by any node started there, even by a node
        # of the old cluster.
        identity.write(data_dir, owner)
        staged.rename(data_dir / "state")
        sync_directory(data_dir)
    except BaseException:
        with suppress(OSError):
            if not staged.exists():
                (data_dir / "state").rename(staged)
            _clear(data_dir)
        raise
    return Restored(header, contents)


def _new_index(state: StateRow) -> int:
    """Returns the new cluster's first index, given the backup's state. Raises InvalidField."""
    if (by_time := int(time.time() * _ENTRIES_PER_S)) > _HIGHEST_INDEX:
        raise InvalidField("this machine's clock is centuries ahead; correct it, because new ids derive from it")
    newest_id = max(state.jobs, state.executions, state.sessions)
    used = max(state.applied_index, _INDEX_OF_ID_0 + newest_id // _IDS_PER_ENTRY)
    return by_time if by_time > used else used + _INDEX_LEAP + secrets.randbelow(_INDEX_LEAP)


def _clear(data_dir: Path) -> None:
    """Removes the files of an unfinished restore. Raises OSError."""
    identity.remove(data_dir)
    # The staging directory is removed last, because its presence keeps a node from starting.
    shutil.rmtree(data_dir / RESTORING)


def _prepare_state(directory: Path, header: BackupHeader, backup: Path) -> BackupContents:
    """Verifies the staged state, removes the old cluster's membership and shard assignments, and skips its ids.

    Returns what the state holds.
    """
    data = directory / "data.mdb"
    check_structure(data, max_bytes=None)
    store = Store(directory, any_level=True)
    try:
        with store.read() as view:
            state, feed, contents = view.state(), FeedHead.read(view), backup_contents(view)
        if (state.applied_index, state.applied_term, state.digest.hex()) != (header.index, header.term, header.digest):
            raise StoreCorrupt(f"{backup} is corrupt: its state does not match its header")
        for key in (meta_keys.META_MEMBERSHIP, meta_keys.META_SHARD_OWNERS):
            store.write.delete(key, db=store.tables.meta)
        state.applied_index = _new_index(state)
        with store.read() as view:
            skipping = id_gaps.skip(view, state, (state.applied_index - _INDEX_OF_ID_0) * _IDS_PER_ENTRY)
        for table, key, value in skipping:
            store.put(table, key, value)
        store.put(store.tables.meta, meta_keys.META_STATE, state.pack())
        if store.write.get(META_FEED, db=store.tables.meta) is not None:
            # Clients that read the change feed (the stream of job events) keep a position in it. They may have seen
            # events that the backup lacks, so the feed is made to start at the new index, which invalidates all old
            # positions.
            store.put(store.tables.meta, META_FEED, FeedHead(state.applied_index, feed.size_bytes).pack())
        store.commit()
    finally:
        store.close()
    (directory / "lock.mdb").unlink(missing_ok=True)
    with data.open("rb") as file:
        # The store's commit does not sync LMDB's meta page, so the file is synced here.
        system.sync_file(file.fileno())
    return contents
