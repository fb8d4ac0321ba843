"""Implements `raftsched erase`: removes from a stopped node's files all data that its state no longer has.

The node keeps its rows, its vote, and the log entries that it has not applied yet. It starts after any interruption.
"""

import shutil
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import lmdb

from raftsched.common import system
from raftsched.model.errors import NodeNotReady
from raftsched.node import corruption_note
from raftsched.node.repair import LOG, SET_ASIDE_PREFIX, SNAPSHOTS, STATE, checked_files, open_state
from raftsched.raft.log import RaftLog
from raftsched.state.rules import search_texts
from raftsched.store.environment import unusable
from raftsched.store.files.durable import sync_directory
from raftsched.store.files.scrub import scrub
from raftsched.store.meta.meta_rows import StateRow

_NOT_CAUGHT_UP = "the node does not have the cluster's data yet, so files that `repair` set aside may still be needed"


@dataclass(frozen=True, slots=True)
class Erased:
    """What had left the state by the entry `index`, of the time `now_ms`, is erased. `removed` names directories."""

    index: int
    now_ms: int
    removed: list[str]
    # Whether the state may still have a text that a bulk action has searched for.
    keeps_search_texts: bool


def erase(data_dir: Path) -> Erased:
    """Erases deleted data. Raises StoreCorrupt, OtherFormat, OSError, and NodeNotReady if the node awaits its data."""
    corruption_note.raise_if_present(data_dir)
    state_file, log_file = data_dir / STATE / "data.mdb", data_dir / LOG / "data.mdb"
    if not state_file.exists() or not log_file.exists():
        raise NodeNotReady(_NOT_CAUGHT_UP)
    # Opening the store also deletes the copy that an interrupted snapshot or `shrink` has left.
    with checked_files(data_dir / STATE), open_state(data_dir / STATE) as store, store.read() as view:
        state, keeps_search_texts = view.state(), search_texts.may_remain(view)
    with state_file.open("rb") as file:
        # The last commit's meta page may not be on the disk yet, and the log could no longer make up for its loss.
        system.sync_file(file.fileno())
    _compact_log(data_dir / LOG, state)
    for snapshot in (data_dir / SNAPSHOTS).glob("*.snapshot"):
        snapshot.unlink()
        sync_directory(snapshot.parent)
    set_aside = sorted(data_dir.glob(f"{SET_ASIDE_PREFIX}*/"))
    for directory in set_aside:
        shutil.rmtree(directory)
    for directory in (data_dir, data_dir / STATE):
        sync_directory(directory)
    scrub(log_file)
    scrub(state_file)
    return Erased(state.applied_index, state.now_ms, [one.name for one in set_aside], keeps_search_texts)


def _compact_log(directory: Path, state: StateRow) -> None:
    with checked_files(directory), closing(RaftLog(directory)) as log:
        if not log.joined or not state.applied_index or log.term_at(state.applied_index) != state.applied_term:
            raise NodeNotReady(_NOT_CAUGHT_UP)
        log.set_commit_index(max(log.commit_index, state.applied_index))
        log.compact_to(state.applied_index)
        log.request_flush()
        try:
            log.flush()
        except lmdb.Error as error:
            raise unusable(directory, error) from error
