"""Bundles the objects that most parts of a replica need, so that `Replica` passes them as one argument."""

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
    """The parts that `Replica` creates once, and that all other parts use on the core thread."""

    config: RaftConfig
    clock: Clock
    machine: StateMachine
    log: RaftLog
    roster: Roster
    journal: LogJournal
    wire: Wire
    consensus: Consensus
    # The source of numbers that match responses to requests. It starts at a random value, so that a restarted process
    # does not reuse the numbers of its predecessor.
    request_numbers: Iterator[int]
