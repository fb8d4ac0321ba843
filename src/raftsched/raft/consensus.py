"""Subclasses pysyncobj, which decides terms, votes, leadership, log matching, what to send, and the commit index.

Only this file uses the library's private names. The rest of the package calls `Consensus`, and corrects the library's
known hazards with the functions in guards.py. docs/consensus.md lists each Raft rule with its guard.
"""

import logging
import math
import random
import sys
from collections.abc import Callable
from contextvars import ContextVar
from types import SimpleNamespace
from typing import Any, NoReturn

from pysyncobj import SyncObj, SyncObjConf, syncobj
from pysyncobj.monotonic import monotonic

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.raft import guards
from raftsched.raft.config import RaftConfig
from raftsched.raft.journal import JournalEntry, LogJournal
from raftsched.raft.membership import Membership
from raftsched.raft.ports import Clock, PeerNode, Serializer
from raftsched.raft.wire import Message, Wire, later_term

logger = logging.getLogger(__name__)

_Role = syncobj._RAFT_STATE
# The library's timers fire only once their deadline is in the past, so wake-ups are scheduled this much later.
_INSTANT_S = 1e-6

# The library reads the time and random numbers from module globals, but a simulation runs many nodes in one process. So
# `Consensus._call` injects its node's time and random generator for the duration of each call. The injected time does
# not advance during the call. Any other SyncObj in the process gets the real clock and generator.
_injected: ContextVar[tuple[float, random.Random] | None] = ContextVar("injected", default=None)
_real_random = syncobj.random
syncobj.monotonicTime = lambda: injected[0] if (injected := _injected.get()) else monotonic()
syncobj.random = SimpleNamespace(
    random=lambda: (injected[1] if (injected := _injected.get()) else _real_random).random()
)


class Consensus(SyncObj):  # type: ignore[misc]
    """A SyncObj that runs on this project's journal, transport and serializer, and only when it is called.

    The library never sends anything itself. A method that makes it produce a message returns that message. The caller
    adds the fields that the library lacks, and sends the message through `Wire` (wire.py). A *tick* here is one
    iteration of the library's main loop. Only the core thread calls this class.

    Invariant: between calls, `term`, `leader_id`, `is_leader` and `is_candidate` equal the library's private state.
    `_sync_role` copies it after every message, tick and election.

    Invariant: `next_index`, `match_index` and `last_contact_s` have one key for each other member. The library changes
    their values, and `Replication` corrects them where a guard demands it.
    """

    _SyncObj__raftElectionDeadline: float
    _SyncObj__newAppendEntriesTime: float
    _SyncObj__votedForNodeId: int | None
    _SyncObj__raftLeader: PeerNode | None

    def __init__(self, config: RaftConfig, journal: LogJournal, wire: Wire, clock: Clock, rng: random.Random) -> None:
        self._journal, self._log, self._wire = journal, journal.log, wire
        self._clock, self._rng = clock, rng
        # During a call, the library sees the log as ending at this index. That limits what it sends or commits.
        self._horizon = sys.maxsize
        # Flags shared with the overridden library methods at the end of this class:
        # * `_is_campaigning`: `campaign` is running, so the library may start an election.
        # * `_has_timed_out`: the election timer expired during the current `tick`.
        # * `_may_truncate`: the message being received carries entries that the log lacks, so it may truncate the log.
        # * `_is_heartbeat_due`: the library wanted to send to all peers, and `take_heartbeat` has not reported that
        #   yet.
        self._is_campaigning = self._has_timed_out = self._may_truncate = self._is_heartbeat_due = False
        conf = SyncObjConf(
            autoTick=False,
            raftMinTimeout=config.election_timeout_min_ms / 1000,
            raftMaxTimeout=config.election_timeout_max_ms / 1000,
            connectionTimeout=config.election_timeout_max_ms / 1000,
            appendEntriesPeriod=config.heartbeat_ms / 1000,
            leaderFallbackTimeout=config.leader_fallback_ms / 1000,
            # The library would pickle and split an entry above this size, so the limit is disabled. `LogJournal.batch`
            # limits the size of a message instead.
            appendEntriesBatchSizeBytes=sys.maxsize,
            dynamicMembershipChange=False,
            useFork=False,
        )
        self._call(lambda: SyncObj.__init__(self, PeerNode(config.node_id), [], conf, transport=wire))
        # The library must not poll: the core thread waits on the sockets itself.
        self._poller = SimpleNamespace(poll=lambda _seconds: None)
        self._SyncObj__raftLog = journal
        self._SyncObj__raftLastApplied = 0
        self.read_journal()

        # The library's own dicts, by peer id: Raft's nextIndex and matchIndex, and the monotonic time of the last
        # response. They are meaningful only on a leader.
        self.next_index: dict[int, int] = self._SyncObj__raftNextIndex
        self.match_index: dict[int, int] = self._SyncObj__raftMatchIndex
        self.last_contact_s: dict[int, float] = self._SyncObj__lastResponseTime
        # A copy of the library's term and role, as of the end of the last call.
        self.term = self._log.term
        self.leader_id: int | None = None
        self.is_leader = self.is_candidate = False
        # The library's (state, term, leader) as `_sync_role` last saw them, for detecting a change.
        self._role = self._read_role()
        # Called after the term, the role or the leader has changed. The argument is whether this node was the leader
        # before.
        self.on_role_changed: Callable[[bool], None] = lambda _was_leader: None

    def set_serializer(self, serializer: Serializer) -> None:
        self._SyncObj__serializer = serializer

    def read_journal(self) -> None:
        """Loads term, vote and commit index from the journal into the library, at start and after a snapshot."""
        self._SyncObj__raftCurrentTerm = self._journal.getCurrentTerm()
        self._SyncObj__votedForNodeId = self._journal.getVotedForNodeId()
        self._SyncObj__raftCommitIndex = self._journal.getRaftCommitIndex()

    def set_members(self, membership: Membership) -> None:
        """Sets the library's peers: voters become its partner nodes, and learners its read-only nodes."""
        peers = {PeerNode(number) for number in membership.members} - {self.selfNode}
        self._quorum = membership.quorum
        self._SyncObj__otherNodes = {peer for peer in peers if peer in membership.voters}
        self._SyncObj__readonlyNodes = peers - self._SyncObj__otherNodes
        for gone in self.next_index.keys() - peers:
            del self.next_index[gone], self.match_index[gone], self.last_contact_s[gone]
        for new in peers - self.next_index.keys():
            self.next_index[new], self.match_index[new], self.last_contact_s[new] = (
                self._log.last_index + 1,
                0,
                -math.inf,
            )

    # --- replication --------------------------------------------------------------------------------------------------

    def append(self, command: bytes) -> None:
        """Appends an entry to the leader's log. The library assigns its index and term."""
        if not self.is_leader:
            raise ImpossibleState("only a leader appends entries of its own")
        self._applyCommand(command, None)
        self._call(self._checkCommandsToApply)

    def message_for(self, peer: int, up_to: int) -> peer_pb2.PeerMessage:
        """Returns the leader's next message for a peer: entries up to index `up_to`, a heartbeat or a snapshot chunk.

        With `up_to` 0, the message has no entries.
        """
        # The library restarts its heartbeat timer on every send. A message to one peer must not delay the others'
        # heartbeats.
        heartbeat_s = self._SyncObj__newAppendEntriesTime
        self._wire.connect_for_one_message(peer)
        self._call(super()._SyncObj__sendAppendEntries, horizon=up_to)
        self._SyncObj__newAppendEntriesTime = heartbeat_s
        drafts = self._wire.take_drafts()
        if len(drafts) != 1:
            raise ImpossibleState(f"pysyncobj wrote {len(drafts)} messages for node {peer} instead of one")
        return drafts[0]

    def receive(self, peer: int, message: Message, reason: str = "") -> peer_pb2.PeerMessage | None:
        """Passes a peer's message to the library, and returns the library's response, if any.

        `reason` is logged if the message makes this node a follower.
        """
        self._may_truncate = guards.proves_conflict(message)
        self._call(self._SyncObj__onMessageReceived, self._wire.nodes[peer], message)
        responses = self._wire.take_drafts()
        self._sync_role(reason)
        return responses[0] if responses else None

    def wants_tick(self, now_s: float) -> bool:
        """Whether `tick` has work to do: a timer has expired, or this leader may be able to commit an entry."""
        if not self.is_leader:
            return now_s > self._SyncObj__raftElectionDeadline
        if self._quorum == 1:
            return self._log.durable_index > self._log.commit_index or bool(self.match_index)
        return (
            max(self.match_index.values()) > self._log.commit_index
            or now_s > self._SyncObj__newAppendEntriesTime
            or now_s >= min(self.last_contact_s.values()) + self.conf.leaderFallbackTimeout
        )

    def tick(self) -> bool:
        """Runs the library's tick, and returns whether the election timer has expired.

        On a leader, the tick advances the commit index, or steps down if contact with the majority is lost.
        """
        horizon = self._log.last_index
        if self.is_leader and self._log.durable_index < horizon:
            matches = [self.match_index[voter] for voter in self._SyncObj__otherNodes]
            horizon = guards.flushed_end(self._log, matches, self._quorum)
        self._has_timed_out = False
        self._call(self._onTick, horizon=horizon)
        self._sync_role("no contact with a majority")
        return self._has_timed_out

    def take_heartbeat(self) -> bool:
        """Whether a heartbeat to all peers has become due since the last call."""
        is_due, self._is_heartbeat_due = self._is_heartbeat_due, False
        return is_due

    def due_s(self) -> float:
        """Returns the monotonic time at which the election or heartbeat timer expires."""
        if not self.is_leader:
            return self._SyncObj__raftElectionDeadline + _INSTANT_S
        return -math.inf if self._is_heartbeat_due else self._SyncObj__newAppendEntriesTime + _INSTANT_S

    # --- elections ----------------------------------------------------------------------------------------------------

    def campaign(self) -> peer_pb2.VoteRequest | None:
        """Starts an election. Returns the vote request for the other voters, or None if there are no other voters.

        The node's own vote is not counted yet. A node that has lost its disk may lack committed entries, so its vote
        for itself must pass the same check as any other vote (`guards.trusted_votes`). The caller does that.
        """
        self._SyncObj__raftElectionDeadline = -math.inf
        self._is_campaigning = True
        self._call(self._onTick)
        self._is_campaigning = False
        self._SyncObj__votesCount = 0
        requests = self._wire.take_drafts()
        self._sync_role()
        return requests[0].vote_request if requests else None

    def vote(self, candidate: int, request: Message) -> bool:
        """Passes a vote request to the library, and returns whether it grants the vote.

        A candidate that already has this node's vote gets it again, which the library alone would refuse.
        """
        if self._SyncObj__votedForNodeId == candidate:
            self._SyncObj__votedForNodeId = None
        response = self.receive(candidate, request, f"node {candidate} asks for votes")
        self._SyncObj__votedForNodeId = self._journal.getVotedForNodeId()
        return response is not None

    def learn_term(self, peer: int, term: int) -> None:
        """Advances to the later `term` that `peer` has reported, as a follower."""
        self.receive(peer, later_term(term), f"node {peer} is in a later term")

    def make_timeout_now(self, peer: int) -> peer_pb2.PeerMessage | None:
        """Returns the TimeoutNow that transfers leadership to `peer`, or None while that voter lacks entries."""
        self._call(self.transferLeadership, self._wire.nodes[peer])
        return next(iter(self._wire.take_drafts()), None)

    def has_accepted_timeout_now(self) -> bool:
        """Whether the library has accepted a TimeoutNow from the leader."""
        return bool(self._SyncObj__transferInProgress)

    def forget_leader(self, reason: str) -> None:
        """Makes this node a follower without a leader, in the same term. That is safe at any time."""
        self._SyncObj__setState(_Role.FOLLOWER)
        self._SyncObj__raftLeader = None
        self._sync_role(reason)

    def restart_election_timer(self, extra_s: float = 0.0) -> None:
        timeout_s = self._call(self._SyncObj__generateRaftTimeout)
        self._SyncObj__raftElectionDeadline = self._clock.monotonic() + timeout_s + extra_s

    def hasten_election(self, latest_s: float) -> None:
        """Makes the election timer expire no later than the monotonic time `latest_s`."""
        self._SyncObj__raftElectionDeadline = min(self._SyncObj__raftElectionDeadline, latest_s)

    # --- calling the library ------------------------------------------------------------------------------------------

    def _call(self, function: Callable[..., Any], *args: Any, horizon: int = sys.maxsize) -> Any:
        """Calls the library with this node's clock and random generator, and with the log cut off at `horizon`."""
        token = _injected.set((self._clock.monotonic(), self._rng))
        self._horizon = horizon
        try:
            return function(*args)
        finally:
            _injected.reset(token)

    def _read_role(self) -> tuple[int, int, PeerNode | None]:
        return self._SyncObj__raftState, self._SyncObj__raftCurrentTerm, self._SyncObj__raftLeader

    def _sync_role(self, reason: str = "") -> None:
        """Copies any change of the library's term, role or leader, logs it, and calls `on_role_changed`."""
        if (role := self._read_role()) == self._role:
            return
        was_leader, before = self.is_leader, (self.term, self.leader_id)
        state, self.term, leader = self._role = role
        self.leader_id = None if leader is None else leader.number
        self.is_leader, self.is_candidate = state == _Role.LEADER, state == _Role.CANDIDATE
        if self.is_leader:
            logger.info("became leader", extra={"term": self.term, "index": self._log.last_index})
        elif self.is_candidate:
            logger.info("asking for votes", extra={"term": self.term, "last_index": self._log.last_index})
        elif (self.term, self.leader_id) != before:
            facts = {"reason": reason, "term": self.term, "leader": self.leader_id}
            logger.info("stepped down" if was_leader else "following", extra=facts)
            self.restart_election_timer()
        self.on_role_changed(was_leader)

    # --- overrides that restrict the library --------------------------------------------------------------------------

    def _SyncObj__connectedToAnyone(self) -> bool:
        """Stops the library from starting an election by itself, so that the pre-vote can run first.

        This is the library's last check when its election timer has expired.
        """
        self._has_timed_out = True
        return self._is_campaigning

    def _SyncObj__onBecomeLeader(self) -> None:
        """Keeps a sole voter from becoming leader inside `campaign`, before `guards.trusted_votes` checks its vote."""
        if not self._is_campaigning:
            super()._SyncObj__onBecomeLeader()

    def _SyncObj__sendAppendEntries(self) -> None:
        """Only records that a heartbeat is due.

        The library would send all missing entries to all peers at once, so `message_for` runs the original for one
        message at a time.
        """
        self._is_heartbeat_due = True
        self._SyncObj__newAppendEntriesTime = self._clock.monotonic() + self.conf.appendEntriesPeriod

    def _SyncObj__deleteEntriesFrom(self, index: int) -> None:
        if self._may_truncate:
            super()._SyncObj__deleteEntriesFrom(index)

    def _SyncObj__getCurrentLogIndex(self) -> int:
        last = self._log.last_index
        return last if last < self._horizon else self._horizon

    def _SyncObj__getEntries(self, first: int, count: int | None = None, size: int | None = None) -> list[JournalEntry]:
        """Returns a bounded number of entries, where the library would read to the end of the log.

        The library passes `size` only when it sends entries, and only then needs their commands. Otherwise it checks
        one entry's term, and whether another entry follows.
        """
        return self._journal.heads(first, count or 2) if size is None else self._journal.batch(first, self._horizon)

    # --- overrides of the parts that use pickle -----------------------------------------------------------------------

    def _SyncObj__applyLogEntries(self) -> bool:
        """Does nothing: `Replica` applies the entries, one in each call of its `tick`."""
        return False

    def _SyncObj__tryLogCompaction(self) -> None:
        """Does nothing: the state is durable without a dump file, and log_compaction.py compacts the log."""

    def _forbidden(self, *_args: Any, **_kwargs: Any) -> NoReturn:
        raise ImpossibleState("this part of pysyncobj unpickles, so it is replaced and must not run")

    _SyncObj__doApplyCommand = _SyncObj__loadDumpFile = _SyncObj__parseChangeClusterRequest = _forbidden
