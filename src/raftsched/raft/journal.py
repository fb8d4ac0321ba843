"""Adapts `RaftLog` to pysyncobj's journal interface.

The leader also stamps each new entry here with the replicated clock: the time that the state machine uses as "now" on
every node.
"""

import logging
from collections.abc import Callable

from pysyncobj.journal import Journal

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.raft.config import RaftConfig
from raftsched.raft.entries import MEMBERSHIP, NO_OP, content_of
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import Clock, StateMachine
from raftsched.raft.roster import Roster

logger = logging.getLogger(__name__)

# The library's (command, index, term), extended by the entry's checksum, which the library passes along unread.
JournalEntry = tuple[bytes, int, int, int]


class LogJournal(Journal):  # type: ignore[misc]
    """The log as the library sees it. Only the core thread uses it.

    Appends and truncations are reported to `Roster`, which tracks the membership.

    The library addresses entries by position, and needs a journal that is never empty. So position 0 is the log's base:
    the last compacted entry, of which only the index and term remain.

    Invariant: on a leader, `stamped_ms` is the timestamp of the log's last entry. Timestamps never decrease along the
    log, except at a rewind entry, which sets the replicated clock back on purpose.
    """

    def __init__(self, config: RaftConfig, log: RaftLog, roster: Roster, machine: StateMachine, clock: Clock) -> None:
        self.log = log
        self._config, self._roster, self._machine, self._clock = config, roster, machine, clock
        # On a leader: the replicated clock at the end of the log, and the index of the first entry of its term.
        self.stamped_ms = 0
        self.opening_index = 0
        # Returns the serialized commands for the first entry of a new cluster.
        self.first_commands: Callable[[], list[bytes]] = list

    @property
    def has_committed_in_term(self) -> bool:
        """Whether this leader has committed an entry of its own term. Only then is its commit index up to date."""
        return self.log.commit_index >= self.opening_index

    def stamp(self, kind: bytes, entry: command_pb2.Entry) -> bytes:
        """Sets the timestamp of the leader's next entry, and returns the entry as bytes for the log."""
        self.stamped_ms = entry.now_ms = max(self._clock.wall_ms(), 0 if entry.rewinds else self.stamped_ms)
        return kind + entry.SerializeToString()

    def _open_term(self) -> bytes:
        """Returns the first entry of a new leader's term, in place of the library's empty no-op."""
        log = self.log
        self.opening_index = log.last_index + 1
        self.stamped_ms = content_of(log.entry(log.last_index).command).now_ms if len(log) else self._machine.now_ms
        if self._roster.history.index == 0:
            # The log has no membership yet, so the first leader's `peers` setting becomes the cluster's membership.
            entry = command_pb2.Entry(membership=self._roster.membership.pack())
            # The log of a restored cluster also lacks a membership, but continues from the backup's index.
            if log.last_index == 0:
                entry.commands.extend(self.first_commands())
            return self.stamp(MEMBERSHIP, entry)
        return self.stamp(NO_OP, command_pb2.Entry())

    def heads(self, first: int, count: int) -> list[JournalEntry]:
        """Returns up to `count` entries from index `first`, with empty commands, so that the disk is not read."""
        found = []
        for index in range(first, first + count):
            if (term := self.log.term_at(index)) is None:
                break
            found.append((b"", index, term, 0))
        return found

    def batch(self, first: int, last: int) -> list[JournalEntry]:
        """Returns the entries from `first` to `last` that fit into one message, and at least one if there is any."""
        entries = self.log.entries(first, self._config.append_max_bytes, last)
        return [(command, index, term, checksum) for index, (term, command, checksum) in enumerate(entries, first)]

    # --- called by the library ----------------------------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self.log) + 1

    def __getitem__(self, position: int) -> JournalEntry:
        """Returns the entry at a position, with an empty command. Negative positions count from the end."""
        index = position + (self.log.base_index if position >= 0 else self.log.last_index + 1)
        if (term := self.log.term_at(index)) is None:
            raise IndexError(position)
        return b"", index, term, 0

    def add(self, command: bytes, idx: int, term: int, checksum: int | None = None) -> None:
        """Appends an entry. `checksum` is None for the leader's own entries, and set for entries from another node."""
        if checksum is None and command == NO_OP:
            command = self._open_term()
        self.log.append(idx, term, command, checksum)
        self._roster.appended(idx, command)

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        index = self.log.base_index + entryFrom
        if index <= self.log.commit_index:
            raise ImpossibleState(f"the leader's entry {index} differs from the one committed here")
        logger.info("truncated log", extra={"from_index": index, "last_index": self.log.last_index})
        self.log.truncate_from(index)
        self._roster.truncated(index)

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        if raftCommitIndex != self.log.commit_index:
            self.log.set_commit_index(raftCommitIndex)

    def getRaftCommitIndex(self) -> int:
        return self.log.commit_index

    def setCurrentTerm(self, term: int, votedForNodeId: int | None) -> None:
        self.log.set_term(term, votedForNodeId or 0)

    def getCurrentTerm(self) -> int:
        return self.log.term

    def getVotedForNodeId(self) -> int | None:
        return self.log.vote or None
