"""Reads the entries of a stopped node's log that follow its state, without changing the log's files."""

from contextlib import ExitStack
from pathlib import Path

import lmdb

from raftsched.model.errors import NodeNotReady, StoreCorrupt
from raftsched.raft import log_records as records
from raftsched.raft.log import LMDB_MAJOR
from raftsched.store.environment import unusable
from raftsched.store.files.structure import check_structure


class LogTail:
    """The entries after the state's last one, which has this `index` and `term`.

    A log that is missing or cannot be opened has an empty tail, and `problem` then says why. Raises NodeNotReady if the
    state is older than the log's start, OtherFormat and OSError.
    """

    def __init__(self, directory: Path, index: int, term: int) -> None:
        self._directory, self._closes = directory, ExitStack()
        self.first_index, self.last_index, self.last_term = index + 1, index, term
        # Later entries may be committed too: a node learns of a commit late, and stores that only with its next write.
        self.commit_index = index
        self.problem = ""
        if not (directory / "data.mdb").exists():
            self.problem = "the node has no log"
            return
        try:
            self._open(index, term)
        except (StoreCorrupt, lmdb.Error) as error:
            self.problem = f"the log cannot be read: {error}"
        except BaseException:
            self.close()
            raise

    def _open(self, index: int, term: int) -> None:
        check_structure(self._directory / "data.mdb", max_bytes=None)
        environment = lmdb.open(str(self._directory), readonly=True, lock=False, max_dbs=2, lib_version=LMDB_MAJOR)
        self._closes.enter_context(environment)
        self._entries, states = (environment.open_db(name, create=False) for name in (b"entries", b"state"))
        self._txn = self._closes.enter_context(environment.begin())
        state, cursor = records.read_state(self._txn, states), self._txn.cursor(self._entries)
        if index < state.base_index:
            raise NodeNotReady("the node was waiting for a snapshot, so it does not have the cluster's data")
        if not state.joined:
            self.problem = "the node had not caught up since it got an empty disk"
        # After a crash amid the installation of a snapshot, the log does not continue the state.
        is_continued = index == state.base_index or (
            cursor.set_key(records.key(index)) and records.term_of(index, cursor.value()) == term
        )
        if is_continued and cursor.last():
            last = records.index_of(cursor.key())
            self.last_index, self.last_term = last, records.term_of(last, cursor.value())
            self.commit_index = max(index, state.commit_index)

    def entry(self, index: int) -> records.LogEntry:
        """Returns a verified entry. Raises StoreCorrupt or OSError."""
        try:
            return records.read_entry(self._txn, self._entries, index)
        except lmdb.Error as error:
            raise unusable(self._directory, error) from error

    def close(self) -> None:
        self._closes.close()
