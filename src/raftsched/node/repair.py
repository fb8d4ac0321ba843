"""Sets damaged files of a stopped node aside, so that it starts empty where it must and is filled by the others.

The log holds this node's promises to the others: as long as it is whole it stays, and the node goes on voting. The
state can always be had again. A node without its log counts for nothing until it has recovered (raft/recovery.py).
"""

import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import lmdb

from raftsched.model.errors import StoreCorrupt
from raftsched.node import damage_note
from raftsched.raft.log import RaftLog
from raftsched.store.content import content_hash
from raftsched.store.environment import Store, unusable
from raftsched.store.files.durable import sync_directory
from raftsched.store.files.structure import check_structure

LOG, STATE, SNAPSHOTS = "log", "state", "snapshots"


@dataclass(frozen=True, slots=True)
class Findings:
    """The problems of a stopped node's files; empty where nothing was found.

    Damage inside of the state's values cannot be seen from one node alone: `raftsched cluster verify` finds it, and the
    node notes it.
    """

    log_problem: str
    state_problem: str


@dataclass(frozen=True, slots=True)
class Repaired:
    """The files that were moved, their new directory and their bytes; `directory` is None if nothing was moved."""

    directory: Path | None
    moved: tuple[str, ...]
    size: int
    findings: Findings


def examine(data_dir: Path) -> Findings:
    """Reads all of the log and the state. Nothing may have them open.

    Raises OtherFormat: those files are whole, and if all nodes gave them up, nobody could fill them again. OSError.
    """
    log, state = _problem(_read_log, data_dir / LOG), _problem(_read_state, data_dir / STATE)
    # If the log is damaged, the note is about the log.
    return Findings(log, state or ("" if log else _noted(data_dir)))


def set_aside(data_dir: Path, *, everything: bool) -> Repaired:
    """Moves the state away, and the log when it is damaged or `everything` is to go. Raises as `examine`."""
    findings = examine(data_dir)
    names = [SNAPSHOTS, STATE] + ([LOG] if everything or findings.log_problem else [])
    present = tuple(name for name in names if (data_dir / name).exists())
    if not present:
        damage_note.remove(data_dir)
        return Repaired(None, (), 0, findings)
    prefix = time.strftime("damaged-%Y%m%dT%H%M%SZ-", time.gmtime())
    directory = data_dir / Path(tempfile.mkdtemp(prefix=prefix, dir=data_dir)).name
    for name in present:
        # A rename within one file system is atomic.
        (data_dir / name).rename(directory / name)
    for changed in (directory, data_dir):
        sync_directory(changed)
    # The note goes last: a damaged state must not be served without it.
    damage_note.remove(data_dir)
    size = sum(path.stat().st_blocks * 512 for path in directory.rglob("*") if path.is_file())
    return Repaired(directory, present, size, findings)


def _problem(read: Callable[[Path], None], directory: Path) -> str:
    if not (directory / "data.mdb").exists():
        return ""
    lock = directory / "lock.mdb"
    had_lock = lock.exists()
    try:
        check_structure(directory / "data.mdb", max_bytes=None)
        read(directory)
    except StoreCorrupt as error:
        return error.message
    finally:
        if not had_lock:
            # Made by root, as after a restore, it would keep the node's own user from opening the files.
            lock.unlink(missing_ok=True)
    return ""


def _noted(data_dir: Path) -> str:
    try:
        damage_note.refuse_if_there(data_dir)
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
    store = Store(directory)
    try:
        with store.read() as view:
            content_hash(view)
    except lmdb.Error as error:
        raise unusable(directory, error) from error
    finally:
        store.close()
