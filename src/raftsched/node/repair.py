"""Implements `raftsched repair`: moves a stopped node's corrupt files aside, so that its peers restore its data.

The state is always moved, because it can be rebuilt from the log or from a snapshot. The log holds this node's votes
and acknowledgements, so it stays if it is intact, and the node keeps its vote. A node without its log counts towards no
quorum until it has recovered (raft/recovery.py).
"""

import os
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import lmdb

from raftsched.model.errors import StoreCorrupt
from raftsched.node import corruption_note
from raftsched.raft.log import RaftLog
from raftsched.store.content import content_hash
from raftsched.store.environment import Store, unusable
from raftsched.store.files.durable import sync_directory
from raftsched.store.files.structure import check_structure

LOG, STATE, SNAPSHOTS = "log", "state", "snapshots"
SET_ASIDE_PREFIX = "damaged-"


@dataclass(frozen=True, slots=True)
class Findings:
    """The problems found in a stopped node's log and state. Each is "" if none was found.

    Corrupt rows without checksums cannot be detected on one node alone. `raftsched cluster verify` finds them by
    comparing the nodes. The affected node records that in a marker file, its *corruption note* (corruption_note.py).
    """

    log_problem: str
    state_problem: str


@dataclass(frozen=True, slots=True)
class Repaired:
    """The result of a repair: the moved names, their new directory (None if nothing moved), and their bytes."""

    directory: Path | None
    moved: tuple[str, ...]
    size: int
    findings: Findings


def examine(data_dir: Path) -> Findings:
    """Reads the whole log and state, and returns their problems. No process may have them open.

    Raises OSError, or OtherFormat for files of another release. Such files are not corrupt, and if every node discarded
    them, the data would be lost.
    """
    log, state = _problem(_read_log, data_dir / LOG), _problem(_read_state, data_dir / STATE)
    # If the log is corrupt, the corruption note is taken to be about the log, and not reported for the state.
    return Findings(log, state or ("" if log else _read_note(data_dir)))


def set_aside(data_dir: Path, *, everything: bool) -> Repaired:
    """Moves the state and the snapshots into a new subdirectory.

    Moves the log too if it is corrupt, or if `everything` is set. Raises the errors of `examine`.
    """
    findings = examine(data_dir)
    names = [SNAPSHOTS, STATE] + ([LOG] if everything or findings.log_problem else [])
    present = tuple(name for name in names if (data_dir / name).exists())
    if not present:
        corruption_note.remove(data_dir)
        return Repaired(None, (), 0, findings)
    prefix = time.strftime(f"{SET_ASIDE_PREFIX}%Y%m%dT%H%M%SZ-", time.gmtime())
    directory = data_dir / Path(tempfile.mkdtemp(prefix=prefix, dir=data_dir)).name
    # After a repair as root, the node's own user must be able to delete the state to gain space (snapshot_room.py).
    if os.geteuid() == 0:
        os.chown(directory, data_dir.stat().st_uid, data_dir.stat().st_gid)
    for name in present:
        # A rename within one file system is atomic.
        (data_dir / name).rename(directory / name)
    for changed in (directory, data_dir):
        sync_directory(changed)
    # The note is removed last, so that a crash cannot leave a corrupt state without it.
    corruption_note.remove(data_dir)
    size = sum(path.stat().st_blocks * 512 for path in directory.rglob("*") if path.is_file())
    return Repaired(directory, present, size, findings)


def _problem(read: Callable[[Path], None], directory: Path) -> str:
    if not (directory / "data.mdb").exists():
        return ""
    try:
        with checked_files(directory):
            read(directory)
    except StoreCorrupt as error:
        return error.message
    return ""


@contextmanager
def checked_files(directory: Path) -> Iterator[None]:
    """Checks the structure of a stopped node's log or state, which the block may then open. Raises StoreCorrupt."""
    lock = directory / "lock.mdb"
    had_lock = lock.exists()
    check_structure(directory / "data.mdb", max_bytes=None)
    try:
        yield
    finally:
        if not had_lock:
            # Reading the database may have created LMDB's lock file, which is absent after a restore, for example. If
            # this command runs as root, that file would keep the node's own user from opening the database.
            lock.unlink(missing_ok=True)


def _read_note(data_dir: Path) -> str:
    """Returns the message of the corruption note, or "" if there is no note."""
    try:
        corruption_note.raise_if_present(data_dir)
    except StoreCorrupt as error:
        return error.message
    return ""


def _read_log(directory: Path) -> None:
    log = RaftLog(directory)
    try:
        log.check()
    finally:
        log.close()


def _read_state(directory: Path) -> None:
    with open_state(directory) as store, store.read() as view, store.readahead.scanning():
        content_hash(view)


@contextmanager
def open_state(directory: Path) -> Iterator[Store]:
    """Opens a store for the block, and converts LMDB's errors into StoreCorrupt or OSError."""
    store = Store(directory, any_level=True)
    try:
        yield store
    except lmdb.Error as error:
        raise unusable(directory, error) from error
    finally:
        store.close()
