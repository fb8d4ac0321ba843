"""The objects that all parts of one replica share."""

from collections.abc import Iterator
from dataclasses import dataclass

from raftsched.raft.config import RaftConfig
from raftsched.raft.consensus import Consensus
from raftsched.raft.journal import LogJournal
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import Clock, StateMachine
from raftsched.raft.roster import Roster
from raftsched.raft.wire import Wire


@dataclass(frozen=True, slots=True)
class Shared:
    config: RaftConfig
    clock: Clock
    machine: StateMachine
    log: RaftLog
    roster: Roster
    journal: LogJournal
    wire: Wire
    consensus: Consensus
    # Numbers for questions to other nodes. None is used twice, in this process or in another.
    questions: Iterator[int]
