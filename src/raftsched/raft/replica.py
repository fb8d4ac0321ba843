"""One node's Raft replica: accepts commands, replicates them, and applies them to the state machine.

`node/engine.py` drives it by calling `tick`; a *tick* in this file is one such call. `propose` queues a command, and
`_propose` batches the queue into an entry. pysyncobj appends the entry (consensus.py), sends it and counts the
acknowledgements (replication.py), and commits it. `_apply_one` then applies it.
"""

import itertools
import logging
import math
import random
from collections.abc import Callable

import lmdb

from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.model.errors import ImpossibleState, InvalidField, NodeDraining, OtherFormat, OtherMachine, StoreCorrupt
from raftsched.raft import guards, wire
from raftsched.raft.apply_lag import ApplyLag
from raftsched.raft.background import InlineBackground
from raftsched.raft.change_requests import Done
from raftsched.raft.command_queue import CommandQueue, Urgency
from raftsched.raft.config import RaftConfig
from raftsched.raft.consensus import Consensus
from raftsched.raft.elections import Elections
from raftsched.raft.entries import LEVEL, MEMBERSHIP, REGULAR, cause_of, to_apply
from raftsched.raft.forwarding import Forwarding
from raftsched.raft.gathering import LONGEST_HOLD_S, Gathering
from raftsched.raft.journal import LogJournal
from raftsched.raft.leadership_transfer import LeadershipTransfer
from raftsched.raft.log import RaftLog
from raftsched.raft.log_compaction import LogCompaction
from raftsched.raft.membership import Membership
from raftsched.raft.membership_changes import MembershipChanges
from raftsched.raft.ports import Background, Clock, FindRoom, PeerNode, PeerTransport, StateMachine
from raftsched.raft.progress import Mode
from raftsched.raft.read_rounds import ReadRounds
from raftsched.raft.recovery import Recovery
from raftsched.raft.replication import LEADER_CONTACT, Replication
from raftsched.raft.roster import Roster
from raftsched.raft.shared import Shared
from raftsched.raft.snapshots import Snapshots, reconcile
from raftsched.raft.state_commits import StateCommits
from raftsched.state.results import Effects

logger = logging.getLogger(__name__)

_RESPONSES = frozenset({"append_reply", "vote_reply", "snapshot_reply"})
# The errors of applying that come from this node's files, and not from the entry.
_DISK_ERRORS = (StoreCorrupt, OtherFormat, OSError, lmdb.Error)


class Replica:
    """The entry point of this package. It owns the other parts, and routes messages and ticks to them.

    Every method is called on the core thread. None waits for the network. They wait for the disk only to commit the
    state, install a snapshot, read uncached entries, or flush the log while flushes are quick (node/core.py).

    Invariant: entries are applied in order, and only once they are both committed and on this node's disk. So after a
    crash the state is never ahead of the log, unless a snapshot was being installed.

    An entry that takes long to apply is *preempted* after each time slice, so that heartbeats and replication continue.
    Invariant: the entry is half applied then, so nothing reads, commits or replaces the state during a preemption.

    Invariant: once `fatal` is set, the replica does no more work. `tick` and `receive` raise fatal errors, such as a
    corrupt disk, an entry that cannot be applied, or a broken invariant. Every later `tick` raises the error again, and
    the node must stop.
    """

    def __init__(
        self,
        config: RaftConfig,
        *,
        log: RaftLog,
        machine: StateMachine,
        transport: PeerTransport,
        clock: Clock,
        rng: random.Random,
        on_effects: Callable[[Effects], None],
        background: Background | None = None,
        find_room: FindRoom = lambda _bytes: None,
    ) -> None:
        """Builds a replica on an open log and state machine.

        Raises StoreCorrupt if the two contradict each other. `on_effects` is called after each applied entry.
        `background` does the file I/O of snapshots.
        """
        self.node_id = config.node_id
        # The error that stopped this replica. The engine also sets it when the node's state has diverged.
        self.fatal: Exception | None = None
        # Whether that error is a committed entry that cannot be applied.
        self.has_failed_entry = False
        # The number of terms with a known leader that this process has seen, including the first, and the last such
        # term.
        self.leader_changes = self._last_led_term = 0
        # The highest commit index received from a leader. This node's log may end before it.
        self.seen_commit_index = 0
        # How long the latest entry took to apply.
        self.entry_s = 0.0
        # On a follower: whether the leader could commit entries, according to its last AppendEntries.
        self._leader_has_quorum = True
        # When the time slice of the entry that is being applied ends. Infinite exactly while none is being applied.
        self._slice_end_s = math.inf
        # Whether the current tick has preempted an entry, and the error that a preemption has met.
        self._has_preempted = False
        self._preemption_error: Exception | None = None
        self._config, self._log, self._machine, self._clock = config, log, machine, clock
        self._transport, self._on_effects = transport, on_effects
        self._background: Background = background if background is not None else InlineBackground()
        self._queue = CommandQueue(max_ops=config.queue_max_ops, max_bytes=config.queue_max_bytes)
        self._gathering = Gathering()
        self._commits = StateCommits(config, machine, clock)

        reconcile(log, machine)
        self._roster = Roster(config, transport, self._on_members_changed)
        self._journal = LogJournal(config, log, self._roster, machine, clock)
        self._wire = wire.Wire(transport, log)
        self._consensus = Consensus(config, self._journal, self._wire, clock, rng)
        numbers = itertools.count(guards.first_request_number(rng))
        shared = Shared(config, clock, machine, log, self._roster, self._journal, self._wire, self._consensus, numbers)
        self._recovery = Recovery(shared)
        self._replication = Replication(shared, self._recovery)
        self._progress = self._replication.progress
        self._snapshots = Snapshots(shared, self._replication, self._commits, self._background, find_room)
        self._compaction = LogCompaction(shared, self._replication, self._commits, self._snapshots.sender)
        self._lag = ApplyLag(shared)
        self._elections = Elections(shared, self._recovery, self._lag, rng, lambda: self._snapshots.is_needed)
        self._leadership_transfer = LeadershipTransfer(shared, self._replication, self._lag)
        self._changes = MembershipChanges(shared, self._replication, self._leadership_transfer)
        self._forwarding = Forwarding(shared, self._replication, self._queue)
        self._reads = ReadRounds(shared, self._replication)

        self._consensus.set_serializer(self._snapshots)
        self._consensus.on_role_changed = self._on_role_changed
        transport.setOnMessageReceivedCallback(lambda node, message: self.receive(node.number, message))
        transport.setOnNodeConnectedCallback(self._on_connected)
        transport.setOnNodeDisconnectedCallback(self._on_disconnected)
        transport.on_refused = self._on_refused
        transport.on_receiving = self._on_receiving
        machine.set_preemption(self._preempt_if_due)
        self._roster.load(machine, log)

    # --- commands -----------------------------------------------------------------------------------------------------

    def propose(self, command: bytes, ops: int, urgency: Urgency = Urgency.ORDINARY) -> None:
        """Queues a serialized internal.v1.Command, which costs `ops` operations to apply. A follower forwards it.

        The command may be lost, so the proposer must retry. Raises TooManyRequests if the queue is full, and
        InvalidField if the command is too large.
        """
        if len(command) > self._config.command_max_bytes:
            raise InvalidField(
                f"{len(command)} bytes; at most {self._config.command_max_bytes} are allowed", field="command"
            )
        self._queue.put(command, max(1, ops), self._clock.monotonic(), urgency)

    def set_first_commands(self, commands: Callable[[], list[bytes]]) -> None:
        """If this node becomes the first leader of a new cluster, the log's first entry will have `commands()`."""
        self._journal.first_commands = commands

    def append_level(self, commands: list[bytes]) -> bool:
        """Appends one entry of serialized commands that raise the cluster's level, or that drive a conversion.

        Returns False, and appends nothing, unless this node leads with a committed membership. The caller has checked
        that every member can run the new level. The entry is never queued or forwarded, because a node with an older
        release could be added meanwhile.
        """
        if not self.is_leader or not self._changes.is_stable:
            return False
        self._append(LEVEL, command_pb2.Entry(commands=commands))
        return True

    def append_rewind(self) -> None:
        """Appends an entry that sets the replicated clock back to this leader's time."""
        self._append(REGULAR, command_pb2.Entry(rewinds=True))

    def read_barrier(self, done: Callable[[int | None], None]) -> None:
        """Calls `done(index)` once every write that was acknowledged anywhere before this call is applied here.

        Calls `done(None)` if that cannot be confirmed in time. Raises TooManyRequests if too many reads are waiting.
        """
        self._reads.barriers.add(done, self._clock.monotonic())

    def request_commit(self) -> None:
        """Asks for the state's LMDB transaction to be committed as soon as nothing is left to apply.

        Readers see applied entries only after that local commit.
        """
        self._commits.request()

    @property
    def is_commit_stale(self) -> bool:
        """Whether a reader should wait for another commit of the state. Any thread may read it."""
        return self._clock.monotonic() >= self._commits.stale_from_s

    def freshen_commit(self) -> None:
        """Makes the next tick commit the state if `is_commit_stale`."""
        if self.is_commit_stale:
            self._commits.request()

    def request_commit_notice(self) -> None:
        """Asks the leader to announce its commit index without delay, because a reader here waits for an entry."""
        if self.leader_id is not None and not self.is_leader:
            self._wire.post_body(self.leader_id, forward=peer_pb2.Forward())

    def on_low_disk(self) -> None:
        """Abandons a snapshot transfer for which the log has outgrown its limit, rather than fill this node's disk."""
        if self._log.size_bytes > self._compaction.keep_bytes:
            self._snapshots.sender.unpin(self._log.base_index)

    def set_spare_disk_bytes(self, spare_bytes: int, *, least_bytes: int | None = None) -> None:
        """Reports the free disk space of which the log may take a share. It is negative if the node lacks space.

        With `least_bytes`, even the newest entries give way, down to that size.
        """
        self._compaction.set_disk(spare_bytes, least_bytes)

    # --- members and leadership ---------------------------------------------------------------------------------------

    def add_node(self, node_id: int, address: str, done: Done, *, timeout_s: float) -> None:
        """Adds a learner, which is promoted once it has caught up.

        Calls `done` with None once the node is a member, or with the error. Raises TooManyRequests.
        """
        member = peer_pb2.AddMember(node=node_id, address=address)
        self._changes.request(peer_pb2.ChangeRequest(add=member), done, timeout_s)

    def remove_node(self, node_id: int, done: Done, *, timeout_s: float) -> None:
        """Removes a node. A leader that is to be removed transfers its leadership first.

        Calls `done` with None once the node is not a member, or with the error. Raises TooManyRequests.
        """
        self._changes.request(peer_pb2.ChangeRequest(remove=node_id), done, timeout_s)

    def request_transfer(self, target: int | None, done: Done, *, timeout_s: float) -> None:
        """Asks the leader to transfer leadership to `target`, or to any voter if None. Raises TooManyRequests."""
        self._changes.request(peer_pb2.ChangeRequest(transfer=target or 0), done, timeout_s)

    def transfer_leadership(self, target: int | None) -> bool:
        """Starts a transfer from this node to `target`, or to the most up-to-date voter if None.

        Returns False if this node does not lead, or no such voter can take over.
        """
        return self._leadership_transfer.begin(target)

    def step_down(self) -> None:
        """Gives up leadership at once, and leaves the next election to the others."""
        self._leadership_transfer.step_down()

    def yield_to(self, successor: int) -> None:
        """Steps down, asks `successor` to campaign, and leaves the next two elections to the others."""
        self._leadership_transfer.step_down(successor)
        self._elections.abstains_until_s = self._clock.monotonic() + 2 * self._config.election_timeout_max_ms / 1000

    def note_applied(self, peer: int, applied_index: int) -> None:
        """Takes a voter's applied index from its report, to prefer leaders that are current."""
        self._lag.on_report(peer, applied_index)
        self._leadership_transfer.on_report(peer, applied_index)

    def set_lossy_peers(self, peers: frozenset[int]) -> None:
        """Names the peers whose links lose packets. If the leader is one, this node votes for other candidates."""
        self._elections.lossy_peers = peers

    @property
    def may_lead(self) -> bool:
        """Whether this node may campaign. The engine clears it while the node's clock is not trusted."""
        return self._elections.may_lead

    @may_lead.setter
    def may_lead(self, may: bool) -> None:
        self._elections.may_lead = may

    @property
    def may_lead_as_last_resort(self) -> bool:
        """Whether this node may campaign even if `may_lead` is false, once an outdated candidate asks for its vote.

        That candidate's log is behind this node's. This node must refuse the vote, so it may be the only one that can
        win.
        """
        return self._elections.may_lead_as_last_resort

    @may_lead_as_last_resort.setter
    def may_lead_as_last_resort(self, may: bool) -> None:
        self._elections.may_lead_as_last_resort = may

    # --- status -------------------------------------------------------------------------------------------------------

    @property
    def term(self) -> int:
        return self._consensus.term

    @property
    def is_leader(self) -> bool:
        """Whether this node believes that it leads. It may already be deposed; `read_barrier` finds out."""
        return self._consensus.is_leader

    @property
    def leader_id(self) -> int | None:
        return self._consensus.leader_id

    @property
    def commit_index(self) -> int:
        return self._log.commit_index

    @property
    def stamped_ms(self) -> int:
        """On a leader: the replicated clock, as stamped on the last entry of its log."""
        return self._journal.stamped_ms

    @property
    def connected_ids(self) -> frozenset[int]:
        return self._wire.connected

    @property
    def membership(self) -> Membership:
        """The membership in effect on this node: the newest in its log, which may not be committed yet."""
        return self._roster.membership

    @property
    def is_member(self) -> bool:
        """False if this node knows that it has been removed, or has not been added yet."""
        return self._roster.is_member

    @property
    def has_joined(self) -> bool:
        """Whether the log on this node's current disk has at some time held all committed entries.

        False while it recovers from an empty disk. A restart does not reset it.
        """
        return self._log.joined

    @property
    def waits_for(self) -> frozenset[int]:
        """The members that must report their term before this node, with its empty disk, can count towards a quorum."""
        return self._recovery.waits_for

    @property
    def election_waits_for(self) -> frozenset[int]:
        """The absent members without which this node cannot be elected, because a voter has an empty disk."""
        return self._elections.waits_for

    @property
    def has_cluster_state(self) -> bool:
        """Whether the state will be complete, though perhaps stale, once `commit_index` is applied.

        That is so if `has_joined` is true, or if the log starts from a whole state, such as a leader's snapshot. It is
        not so while an empty disk is filled entry by entry, or while a state that `repair` removed awaits its snapshot.
        """
        return (self._log.joined or self._log.base_index > 0) and not self._snapshots.is_needed

    @property
    def snapshot_problem(self) -> str:
        """Why this node cannot send or receive a snapshot, as a phrase that follows its name; "" if it can."""
        return self._snapshots.problem

    @property
    def snapshot_advanced_s(self) -> float:
        """The monotonic time at which a snapshot that this node is sending last advanced, or minus infinity."""
        return self._snapshots.sender.advanced_s

    @property
    def unable_followers(self) -> set[int]:
        """On the leader: the followers that cannot acknowledge entries, because they lack its state."""
        return {peer for peer, progress in self._progress.items() if not progress.can_acknowledge}

    @property
    def lagging_peers(self) -> set[int]:
        """The voters that are far behind this node in applying the log."""
        return self._lag.lagging

    @property
    def first_log_index(self) -> int:
        return self._log.first_index

    @property
    def last_log_index(self) -> int:
        return self._log.last_index

    @property
    def match_indexes(self) -> dict[int, int]:
        """The last index known to be on each member's disk. A follower knows only its own."""
        known = {self.node_id: self._log.durable_index}
        return known | {peer: self._consensus.match_index[peer] for peer in self._progress}

    @property
    def round_trips_s(self) -> dict[int, float]:
        """On the leader: each peer's last time from an AppendEntries to its reply, including its flush."""
        return {peer: one.round_trip_s for peer, one in self._progress.items() if one.round_trip_s is not None}

    @property
    def has_quorum(self) -> bool:
        """Whether a command proposed now can be expected to become durable."""
        if self.is_leader:
            return self._replication.has_quorum
        since_s = self._clock.monotonic() - self._config.leader_fallback_ms / 1000
        return self.leader_id is not None and self._elections.leader_contact_s > since_s and self._leader_has_quorum

    @property
    def has_quorum_without_self(self) -> bool:
        """On the leader: whether the other voters that are in contact form a quorum without this node."""
        return self._replication.in_contact(self.membership.voters - {self.node_id}) >= self.membership.quorum

    def keeps_up(self, peer: int, since_s: float) -> bool:
        """On the leader: whether `peer` has responded after the monotonic time `since_s`, and needs no snapshot."""
        progress = self._progress.get(peer)
        return (
            progress is not None
            and self._consensus.last_contact_s[peer] > since_s
            and progress.mode is not Mode.SNAPSHOT
        )

    # --- messages -----------------------------------------------------------------------------------------------------

    def receive(self, peer: int, message: peer_pb2.PeerMessage) -> None:
        """Handles a message from another node. Responses are sent by the next `tick`. Raises fatal errors.

        Messages from leaders and candidates are handled even if this node does not know the sender as a member, because
        this node's membership may be outdated.
        """
        if self.fatal is not None:
            return
        try:
            self._receive(peer, message)
        except Exception as error:
            self._fail(error)
            raise

    def _receive(self, peer: int, message: peer_pb2.PeerMessage) -> None:
        body, term = message.WhichOneof("body"), message.term
        if body in _RESPONSES and guards.carries_later_term(term, self.term) and peer in self._roster.peers:
            self._consensus.learn_term(peer, term)
        match body:
            case "append" | "snapshot_chunk" if term >= self.term:
                self._on_leader_message(peer, term, message)
            case "append" | "snapshot_chunk":
                # The refusal carries the current term to the deposed leader.
                self._replication.refuse(peer, message.append)
            case "append_reply" if peer in self._progress and guards.is_current_response(term, self.term):
                self._replication.on_append_reply(peer, message.append_reply)
                self._snapshots.resume(peer)
                self._reads.confirm()
            case "snapshot_reply" if peer in self._progress and guards.is_current_response(term, self.term):
                self._snapshots.on_reply(peer, message.snapshot_reply)
            case "forward" if peer in self._progress:
                self._forwarding.on_forward(peer, message.forward)
            case "vote_reply" if self._recovery.is_term_reply(message.vote_reply):
                self._recovery.on_term_reply(peer, term)
            case "vote_request":
                self._elections.on_vote_request(peer, message.vote_request)
            case "vote_reply":
                self._elections.on_vote_reply(peer, message.vote_reply)
            case "timeout_now" if term == self.term:
                self._elections.on_timeout_now(peer, term)
            case "read_request":
                self._reads.on_request(peer, message.read_request.id)
            case "read_reply":
                self._reads.barriers.on_reply(message.read_reply.id, message.read_reply.index)
            case "change_request":
                self._changes.on_request(peer, message.change_request)
            case "change_reply":
                self._changes.on_reply(message.change_reply)

    def _on_leader_message(self, peer: int, term: int, message: peer_pb2.PeerMessage) -> None:
        self._elections.on_leader_contact(peer, term)
        if message.HasField("append"):
            self._recovery.check_leader(message.append.commit_index)
            self.seen_commit_index = max(self.seen_commit_index, message.append.commit_index)
            self._leader_has_quorum = not message.append.lacks_quorum
        if message.HasField("snapshot_chunk"):
            # A chunk may complete a snapshot, so it is dropped during a preemption. The leader sends it again.
            chunk = (peer, message.snapshot_chunk) if self._slice_end_s == math.inf else None
            self._consensus.receive(peer, wire.serialized(term, chunk), LEADER_CONTACT)
        elif self._snapshots.is_needed:
            self._consensus.receive(peer, wire.serialized(term, None), LEADER_CONTACT)
            self._replication.refuse(peer, message.append, needs_snapshot=True)
        else:
            self._replication.on_append(peer, term, message.append)

    # --- the tick -----------------------------------------------------------------------------------------------------

    def tick(self) -> float:
        """Does all work that is due, but applies at most one entry. Raises fatal errors.

        Returns the seconds until the next tick is due, unless a message or a proposal arrives first. 0.0 means at once.
        """
        if self.fatal is not None:
            raise self.fatal
        try:
            return self._tick()
        except Exception as error:
            self._fail(error)
            raise

    def _tick(self) -> float:
        now_s, self._has_preempted = self._clock.monotonic(), False
        self._log.poll()
        self._background.poll()
        self._snapshots.discard_state_if_due()
        has_committed = self._replicate(now_s)
        has_applied = self._apply_one()
        is_idle = not (has_applied and self._can_apply())
        self._commit_if_due(is_idle=is_idle)
        self._compaction.poll(now_s)
        self._reads.barriers.applied(self._machine.applied_index)
        self._changes.finish(now_s)
        self._transport.flush()
        may_send = has_committed and (self._progress or self._queue or self._reads.barriers)
        # Applying an entry may have freed held commands. A preemption may have consumed the next tick's wake-up.
        may_send = may_send or (has_applied and self._queue)
        return 0.0 if may_send or not is_idle or self._has_preempted else self._seconds_to_wait()

    def _replicate(self, now_s: float) -> bool:
        """Does the part of a tick that does not touch the state. Returns whether its flush has committed an entry."""
        log = self._log
        self._wire.release_flushed()
        self._recovery.poll(now_s)
        self._changes.send_requests(now_s)
        if self._elections.deferred is not None:
            self._elections.resume_deferred()
        self._tick_consensus(now_s)
        if self.is_leader:
            self._propose(now_s)
            self._reads.poll(now_s)
            self._replication.send(now_s)
            self._leadership_transfer.poll(now_s, may_lead=self._elections.may_lead)
        else:
            self._forwarding.send(now_s)
            self._reads.poll(now_s)
        self._snapshots.poll(now_s)
        # Sending comes first, so that the followers' disks work in parallel with this node's flush, and with applying.
        self._transport.flush()
        durable_index = log.durable_index
        self._wire.flush_log()
        has_committed = log.durable_index > durable_index and self.is_leader and self._tick_consensus(now_s)
        self._transport.flush()
        return has_committed

    def _tick_consensus(self, now_s: float) -> bool:
        """Ticks the library if it has work. Returns whether this node, as the leader, advanced the commit index."""
        if not self._consensus.wants_tick(now_s):
            return False
        before = self._log.commit_index
        if self._consensus.tick():
            self._elections.on_timeout()
        if self._log.commit_index == before or not self.is_leader:
            return False
        self._replication.on_committed(now_s)
        self._changes.on_committed()
        return True

    def _propose(self, now_s: float) -> None:
        """Batches queued commands into entries.

        Commands accumulate while the previous entry is in flight, so batches grow with the load.
        """
        config, log = self._config, self._log
        while (
            len(self._queue) > 0
            and self._leadership_transfer.target is None
            and log.last_index - self.commit_index < config.entries_in_flight
        ):
            first, bounds = log.last_index + 1, (config.entry_max_ops, config.entry_max_bytes)
            if not self._holds_commands():
                entries = self._queue.take_entries(*bounds)
            elif not (entries := self._queue.take_overdue(*bounds, now_s - LONGEST_HOLD_S)):
                return
            for taken in entries:
                commands = [one.command for one in taken]
                self._append(REGULAR, command_pb2.Entry(commands=commands))
                self._queue.note_appended(log.last_index, commands)
            self._forwarding.on_appended()
            proposers = {one.proposer for one in entries[-1] if one.urgency < Urgency.URGENT}
            self._gathering = Gathering(range(first, log.last_index + 1), proposers)

    def _holds_commands(self) -> bool:
        machine = self._machine
        if 2 * self._queue.ops < self._config.entry_max_ops:
            return not self._has_preempted and self._gathering.holds(self._queue.proposers, machine.applied_index)
        # A backlog stays in the queue until the leader can apply it, because nothing can overtake it in the log. A new
        # leader that is still catching up must not hold up the other nodes, though.
        return machine.applied_index < self.commit_index and machine.applied_term == self.term

    def _append(self, kind: bytes, entry: command_pb2.Entry) -> None:
        self._consensus.append(self._journal.stamp(kind, entry))

    def _can_apply(self) -> bool:
        # Only entries on this node's own disk are applied, so that after a crash the state is never ahead of the log.
        limit = min(self.commit_index, self._log.durable_index)
        return not self._snapshots.is_needed and self._machine.applied_index < limit

    def _apply_one(self) -> bool:
        """Applies the next entry, if it is ready, and returns whether it did. Any exception is fatal."""
        if not self._can_apply():
            return False
        index = self._machine.applied_index + 1
        term, command, _ = self._log.entry(index)
        began_s = self._clock.monotonic()
        self._begin_slice()
        try:
            effects = self._machine.apply_entry(index, term, to_apply(command))
        except _DISK_ERRORS:
            raise
        except Exception as error:
            raise self._entry_failed(f"entry {index} cannot be applied", error) from error
        self._slice_end_s = math.inf
        if self._preemption_error is not None:
            raise self._preemption_error
        if command[:1] == MEMBERSHIP:
            self._roster.applied(index)
        self._recovery.on_applied(command)
        self._commits.applied(now_s := self._clock.monotonic())
        self.entry_s = now_s - began_s
        self._lag.on_applied(index, self.entry_s)
        self._queue.forget_appended(index)
        self._on_effects(effects)
        return True

    def _commit_if_due(self, *, is_idle: bool) -> None:
        try:
            self._commits.poll(self._clock.monotonic(), is_idle=is_idle)
        except _DISK_ERRORS:
            raise
        except Exception as error:
            first, last = self._machine.committed_index + 1, self._machine.applied_index
            raise self._entry_failed(f"one of the entries {first} to {last} cannot be applied", error) from error

    def _entry_failed(self, problem: str, error: Exception) -> ImpossibleState:
        self.has_failed_entry = True
        return ImpossibleState(f"{problem}: {cause_of(error)}")

    def _begin_slice(self) -> None:
        self._slice_end_s = self._clock.monotonic() + self._config.apply_slice_ms / 1000

    def _preempt_if_due(self) -> None:
        """Exchanges messages with the peers if the time slice is over. The state machine calls it, and often."""
        if self._clock.monotonic() < self._slice_end_s or self.fatal is not None:
            return
        self._has_preempted = True
        try:
            self._transport.wait(0.0)
            self._log.poll()
            self._replicate(self._clock.monotonic())
        except Exception as error:  # noqa: BLE001 - `_apply_one` raises it
            # The state machine could mistake the error for its own, and reject a command that other replicas accept.
            self._fail(error)
            self._preemption_error = error
        self._begin_slice()

    def _seconds_to_wait(self) -> float:
        now_s = self._clock.monotonic()
        due_s = min(self._commits.due_s(is_idle=True), self._recovery.due_s, self._compaction.due_s)
        if self._progress or not self.is_leader:
            due_s = min(due_s, self._consensus.due_s(), self._replication.notice_at_s)
        is_waiting = self._reads.barriers or self._queue or self._changes.requests
        if is_waiting or self._snapshots.sender.is_active or self._leadership_transfer.target is not None:
            # The timeouts of reads, commands, changes and transfers are coarse, so checking once per heartbeat is
            # enough.
            due_s = min(due_s, now_s + self._config.heartbeat_ms / 1000)
        return max(0.0, due_s - now_s)

    # --- events that concern several parts ----------------------------------------------------------------------------

    def _on_role_changed(self, was_leader: bool) -> None:
        self._replication.sync_members()
        self._elections.on_role_changed()
        self._gathering = Gathering()
        if self.is_leader:
            self._leadership_transfer.on_elected()
        if was_leader:
            self._queue.forget_appended()
            self._queue.drop_forwarded()
            self._leadership_transfer.on_leadership_lost()
            self._changes.on_leadership_lost()
            self._snapshots.sender.stop_all()
            self._reads.barriers.leadership_lost()
        self._reads.barriers.leader_changed()
        if self.leader_id is not None and self.term > self._last_led_term:
            self.leader_changes, self._last_led_term = self.leader_changes + 1, self.term

    def _on_members_changed(self) -> None:
        self._consensus.set_members(self.membership)
        for gone in self._replication.sync_members():
            self._snapshots.sender.stop(gone)

    def _on_connected(self, node: PeerNode) -> None:
        self._wire.connected |= {node.number}
        self._snapshots.sender.stop(node.number)
        self._replication.forget_in_flight(node.number)
        self._elections.on_connected()

    def _on_disconnected(self, node: PeerNode) -> None:
        self._wire.connected -= {node.number}
        self._snapshots.sender.stop(node.number)
        self._replication.forget_in_flight(node.number)
        self._elections.on_disconnected(node.number)

    def _on_receiving(self, peer: int) -> None:
        """Counts a part of a long message as contact, because the peer's heartbeats or replies wait behind it."""
        if self.fatal is not None:
            return
        silent_s = self._clock.monotonic() - self._elections.leader_contact_s
        if peer in self._progress:
            self._replication.pass_response(peer, wire.next_node_idx())
        elif peer == self.leader_id and silent_s >= self._config.heartbeat_ms / 1000:
            self._elections.on_leader_contact(peer, self.term)
            self._consensus.receive(peer, wire.serialized(self.term, None), LEADER_CONTACT)
            if self._log.joined:
                # To a leader of any release, an outdated refusal shows only that this node is alive.
                self._replication.refuse(peer, peer_pb2.AppendEntries())

    def _on_refused(self, peer: int, index: int) -> None:
        # If a working leader still replicates to this node, that outweighs the peer's claim that it is not a member.
        if not self.has_quorum:
            self._roster.on_refused(peer, index)

    def _fail(self, error: Exception) -> None:
        if self.fatal is None:
            self.fatal = error
            if isinstance(error, OtherMachine):
                return
            logger.critical(
                "replica stopped: %s",
                error,
                exc_info=error,
                extra={"term": self.term, "applied_index": self._machine.applied_index},
            )

    def destroy(self) -> None:
        """Stops background work, and fails the waiting reads and change requests.

        The caller closes the log, the state machine and the transport.
        """
        self._reads.barriers.fail_all()
        self._changes.requests.fail_all(NodeDraining())
        self._background.close()
        self._snapshots.receiver.close()
        self._snapshots.sender.close()
