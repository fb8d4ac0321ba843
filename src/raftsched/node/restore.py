"""Makes the state of a new cluster's node from a backup file; its log begins where that state ends."""

import os
import shutil
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import lmdb

from raftsched.model.errors import StoreCorrupt
from raftsched.node import identity
from raftsched.node.identity import RESTORING, Identity
from raftsched.store.environment import Store, unusable
from raftsched.store.files.backup_file import BackupHeader, read_backup
from raftsched.store.files.durable import sync_directory
from raftsched.store.files.structure import check_structure
from raftsched.store.meta import meta_keys
from raftsched.store.records.feed_rows import META_FEED, FeedHead

# Callers still ask for the index that an earlier cluster told them last, and fencing tokens are made of the index, so a
# guarded resource refuses smaller ones. That cluster need not be the backup's: another one may have been restored from
# the same file. So indexes begin with the time, with room for 4,096 entries a second, more than any cluster writes.
# Nodes restored in different periods have different ones, and the last one fills the others.
_PERIOD_S = 256
_ENTRIES_A_PERIOD = 1 << 20
# For a clock that is behind the backup: room for the entries that the old cluster may have written since.
_INDEX_LEAP = 1 << 32


Read = Callable[[Callable[[bytes], object]], BackupHeader]


def restore(backup: Path, data_dir: Path, owner: Identity, read: Read | None = None) -> BackupHeader:
    """Makes the directory, which must hold neither state nor log, that node's.

    `read` takes the place of `read_backup` for a backup that is no file.

    Raises StoreCorrupt for a bad backup, OSError. A failure leaves the directory as it was. An interruption leaves a
    directory that no node starts with: restore it again. Without a log the node takes the state's index for the log's
    start when it opens, and does not count as one that has held all that was committed; nor do the others of the new
    cluster, so they elect each other as at any cluster's first start.
    """
    staged = data_dir / RESTORING
    if staged.exists():
        _clear(data_dir)
    staged.mkdir(mode=0o700)
    try:
        with (staged / "data.mdb").open("xb") as file:
            header = read(file.write) if read else read_backup(backup, file.write)
            file.flush()
            os.fsync(file.fileno())
        try:
            _make_new(staged, header, backup)
        except lmdb.Error as error:
            raise unusable(staged, error) from error
        sync_directory(staged)
        # The owner is written first. A state without one would go to any node started there, even one of the old
        # cluster.
        identity.write(data_dir, owner)
        staged.rename(data_dir / "state")
        sync_directory(data_dir)
    except BaseException:
        with suppress(OSError):
            if not staged.exists():
                (data_dir / "state").rename(staged)
            _clear(data_dir)
        raise
    return header


def _new_index(old: int) -> int:
    """The new cluster's first index."""
    by_time = int(time.time()) // _PERIOD_S * _ENTRIES_A_PERIOD
    return by_time if by_time > old else old + _INDEX_LEAP


def _clear(data_dir: Path) -> None:
    """Removes the files of a restore. Raises OSError."""
    identity.remove(data_dir)
    # The staging directory goes last: no node starts while it is there.
    shutil.rmtree(data_dir / RESTORING)


def _make_new(directory: Path, header: BackupHeader, backup: Path) -> None:
    """Checks the state, removes the old cluster's members and duties, and moves the index beyond the old ones."""
    data = directory / "data.mdb"
    check_structure(data, max_bytes=None)
    store = Store(directory)
    try:
        with store.read() as view:
            state, feed = view.state(), FeedHead.read(view)
        if (state.applied_index, state.applied_term, state.digest.hex()) != (header.index, header.term, header.digest):
            raise StoreCorrupt(f"{backup} is damaged: its state is not the one that its header tells of")
        for key in (meta_keys.META_MEMBERSHIP, meta_keys.META_SHARD_OWNERS):
            store.write.delete(key, db=store.tables.meta)
        state.applied_index = _new_index(state.applied_index)
        store.write.put(meta_keys.META_STATE, state.pack(), db=store.tables.meta)
        if store.write.get(META_FEED, db=store.tables.meta) is not None:
            # Readers of the old feed may have seen changes that the backup lacks, so their positions are lost.
            store.write.put(META_FEED, FeedHead(state.applied_index, feed.size_bytes).pack(), db=store.tables.meta)
        store.commit()
    finally:
        store.close()
    (directory / "lock.mdb").unlink(missing_ok=True)
    with data.open("rb") as file:
        # The store's commits leave their root page to the next one.
        os.fsync(file.fileno())
