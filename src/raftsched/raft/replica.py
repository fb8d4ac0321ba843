"""One node's replica: takes commands, orders them through Raft, applies them, one bounded pass per tick.

A proposal's way: `propose` queues it, and `_propose` gathers the queue into an entry. pysyncobj appends the entry
(consensus.py), sends it and takes the answers (replication.py), and commits it in its tick. `_apply_one` applies it.
"""

import itertools
import logging
import random
from collections.abc import Callable

from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.model.errors import ImpossibleState, InvalidField, NodeDraining
from raftsched.raft import guards, wire
from raftsched.raft.background import InlineBackground
from raftsched.raft.change_requests import Done
from raftsched.raft.command_queue import CommandQueue
from raftsched.raft.config import RaftConfig
from raftsched.raft.consensus import Consensus
from raftsched.raft.elections import Elections
from raftsched.raft.entries import LEVEL, MEMBERSHIP, NO_OP, REGULAR
from raftsched.raft.forwarding import Forwarding
from raftsched.raft.handover import Handover
from raftsched.raft.journal import LogJournal
from raftsched.raft.log import RaftLog
from raftsched.raft.membership import Membership
from raftsched.raft.membership_changes import MembershipChanges
from raftsched.raft.ports import Background, Clock, PeerNode, PeerTransport, StateMachine
from raftsched.raft.progress import Mode
from raftsched.raft.read_rounds import ReadRounds
from raftsched.raft.recovery import Recovery
from raftsched.raft.replication import HEARD_FROM_LEADER, Replication
from raftsched.raft.roster import Roster
from raftsched.raft.shared import Shared
from raftsched.raft.snapshots import Snapshots, reconcile
from raftsched.raft.state_commits import StateCommits
from raftsched.state.results import Effects

logger = logging.getLogger(__name__)

_ANSWERS = frozenset({"append_reply", "vote_reply", "snapshot_reply"})


class Replica:
    """Everything is called on the core thread. Nothing here waits for a disk or the network, except state commits.

    `tick` and `receive` raise fatal errors, and so does every later `tick`: a damaged disk, an entry that cannot be
    applied, a broken invariant. The node must then stop; the error stays in `fatal`.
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
    ) -> None:
        """`background` copies and writes snapshots. Raises StoreCorrupt when log and state contradict each other."""
        self.node_id = config.node_id
        self.fatal: Exception | None = None
        # Counts the leaderships that this node has learned of since it started, the first one included.
        self.leader_changes = self._last_led_term = 0
        # The highest commit index that another node has named. This node's log may end before it.
        self.heard_commit_index = 0
        self._leader_has_quorum = True
        self._config, self._log, self._machine, self._clock = config, log, machine, clock
        self._transport, self._on_effects = transport, on_effects
        self._background: Background = background if background is not None else InlineBackground()
        self._queue = CommandQueue(max_ops=config.queue_max_ops, max_bytes=config.queue_max_bytes)
        self._commits = StateCommits(config, machine)

        reconcile(log, machine)
        self._roster = Roster(config, transport, self._on_members_changed)
        self._journal = LogJournal(config, log, self._roster, machine, clock)
        self._wire = wire.Wire(transport, log)
        self._consensus = Consensus(config, self._journal, self._wire, clock, rng)
        numbers = itertools.count(guards.first_question(rng))
        shared = Shared(config, clock, machine, log, self._roster, self._journal, self._wire, self._consensus, numbers)
        self._recovery = Recovery(shared)
        self._replication = Replication(shared, self._recovery)
        self._progress = self._replication.progress
        self._snapshots = Snapshots(shared, self._replication, self._commits, self._background)
        self._elections = Elections(shared, self._recovery, rng, lambda: self._snapshots.is_needed)
        self._handover = Handover(shared, self._replication)
        self._changes = MembershipChanges(shared, self._replication, self._handover)
        self._forwarding = Forwarding(shared, self._replication, self._queue)
        self._reads = ReadRounds(shared, self._replication)

        self._consensus.set_serializer(self._snapshots)
        self._consensus.on_role_changed = self._on_role_changed
        transport.setOnMessageReceivedCallback(lambda node, message: self.receive(node.number, message))
        transport.setOnNodeConnectedCallback(self._on_connected)
        transport.setOnNodeDisconnectedCallback(self._on_disconnected)
        transport.on_refused = self._on_refused
        self._roster.load(machine, log)

    # --- commands -------------------------------------------------------------------------------------------------

    def propose(self, command: bytes, ops: int) -> None:
        """Queues a serialized internal.v1.Command of `ops` operations for the next entry, here or at the leader.

        It may be lost: its proposer sends it again after a while. Raises TooManyRequests when too much is waiting,
        InvalidField when the command is too large.
        """
        if len(command) > self._config.command_max_bytes:
            raise InvalidField(
                f"{len(command)} bytes; at most {self._config.command_max_bytes} are allowed", field="command"
            )
        self._queue.put(command, max(1, ops), self._clock.monotonic())

    def append_level(self, command: bytes) -> bool:
        """Appends a serialized SetLevel command, unless this node cannot be sure of its leadership and the members.

        The command is never queued or forwarded: the members may be others by the time it arrived.
        """
        if not self.is_leader or not self._changes.is_settled:
            return False
        self._append(LEVEL, command_pb2.Entry(commands=[command]))
        return True

    def append_rewind(self) -> None:
        """Sets the replicated clock back to this leader's time. Needs level 2."""
        self._append(REGULAR, command_pb2.Entry(rewinds=True))

    def read_barrier(self, done: Callable[[int | None], None]) -> None:
        """Calls `done(index)` once all that was confirmed anywhere before this call is applied here.

        `done(None)`: leadership could not be confirmed in time. Raises TooManyRequests when too many wait.
        """
        self._reads.barriers.add(done, self._clock.monotonic())

    def request_commit(self) -> None:
        """Readers wait for applied entries: commit the state as soon as nothing is left to apply."""
        self._commits.request()

    def ask_what_is_committed(self) -> None:
        """Asks the leader for its commit index, since a reader here waits for more than is applied."""
        if self.leader_id is not None and not self.is_leader:
            self._wire.tell(self.leader_id, forward=peer_pb2.Forward())

    # --- members and leadership --------------------------------------------------------------------------------------

    def add_node(self, node_id: int, address: str, done: Done, *, timeout_s: float) -> None:
        """Adds a learner, which votes once it has caught up. `done(None)`: it is a member. Raises TooManyRequests."""
        member = peer_pb2.AddMember(node=node_id, address=address)
        self._changes.request(peer_pb2.ChangeRequest(add=member), done, timeout_s)

    def remove_node(self, node_id: int, done: Done, *, timeout_s: float) -> None:
        """Removes a node; a leader hands over first. `done(None)`: it is no member. Raises TooManyRequests."""
        self._changes.request(peer_pb2.ChangeRequest(remove=node_id), done, timeout_s)

    def request_transfer(self, target: int | None, done: Done, *, timeout_s: float) -> None:
        """Has leadership go to `target`, or to any other node. Raises TooManyRequests."""
        self._changes.request(peer_pb2.ChangeRequest(transfer=target or 0), done, timeout_s)

    def transfer_leadership(self, target: int | None) -> bool:
        """Asks `target`, or the most advanced follower, to take over from this node. False when nobody could."""
        return self._handover.begin(target)

    def step_down(self) -> None:
        """Gives up leadership at once, and leaves the next election to the others."""
        self._handover.step_down()

    @property
    def may_lead(self) -> bool:
        """False keeps this node from asking for votes."""
        return self._elections.may_lead

    @may_lead.setter
    def may_lead(self, may: bool) -> None:
        self._elections.may_lead = may

    @property
    def may_stand_in(self) -> bool:
        """True lets this node stand all the same after a candidate lacked its entries: perhaps nobody else can win."""
        return self._elections.may_stand_in

    @may_stand_in.setter
    def may_stand_in(self, may: bool) -> None:
        self._elections.may_stand_in = may

    # --- facts -------------------------------------------------------------------------------------------------------

    @property
    def term(self) -> int:
        return self._consensus.term

    @property
    def is_leader(self) -> bool:
        """Whether this node believes that it leads. Another may lead by now: see `read_barrier`."""
        return self._consensus.is_leader

    @property
    def leader_id(self) -> int | None:
        return self._consensus.leader_id

    @property
    def commit_index(self) -> int:
        return self._log.commit_index

    @property
    def stamped_ms(self) -> int:
        """The replicated clock at the end of a leader's log."""
        return self._journal.stamped_ms

    @property
    def connected_ids(self) -> frozenset[int]:
        return self._wire.connected

    @property
    def membership(self) -> Membership:
        """The membership that counts for this node; it may not be committed yet."""
        return self._roster.membership

    @property
    def is_member(self) -> bool:
        """False once this node knows that it has been removed, or has not been added yet."""
        return self._roster.is_member

    @property
    def has_joined(self) -> bool:
        """Whether this node's log has once held all that was committed."""
        return self._log.joined

    @property
    def waits_for(self) -> frozenset[int]:
        """The members from which this node must hear before its new disk can count."""
        return self._recovery.waits_for

    @property
    def first_log_index(self) -> int:
        return self._log.first_index

    @property
    def last_log_index(self) -> int:
        return self._log.last_index

    @property
    def match_indexes(self) -> dict[int, int]:
        """On the leader: how far each member's disk is known to hold the log. Elsewhere only this node's own."""
        known = {self.node_id: self._log.durable_index}
        return known | {peer: self._consensus.match_index[peer] for peer in self._progress}

    @property
    def round_trips_s(self) -> dict[int, float]:
        """On the leader: each peer's latest time from a message to its answer, including any flush."""
        return {peer: one.round_trip_s for peer, one in self._progress.items() if one.round_trip_s is not None}

    @property
    def has_quorum(self) -> bool:
        """Whether a command proposed now can be expected to become durable."""
        if self.is_leader:
            return self._replication.has_quorum
        since_s = self._clock.monotonic() - self._config.leader_fallback_ms / 1000
        return self.leader_id is not None and self._elections.leader_heard_s > since_s and self._leader_has_quorum

    @property
    def can_be_spared(self) -> bool:
        """On the leader: whether the others that answer are a majority by themselves."""
        return self._replication.in_contact(self.membership.voters - {self.node_id}) >= self.membership.quorum

    def keeps_up(self, peer: int, since_s: float) -> bool:
        """On the leader: whether that node has answered since then, and gets the log's entries."""
        progress = self._progress.get(peer)
        return progress is not None and self._consensus.heard_s[peer] > since_s and progress.mode is not Mode.SNAPSHOT

    # --- messages ---------------------------------------------------------------------------------------------------

    def receive(self, peer: int, message: peer_pb2.PeerMessage) -> None:
        """A message from another node. Answers leave with the next tick. Raises fatal errors.

        It need not be a member as far as this node knows: a leader is heard, and a candidate judged, all the same,
        since a node that was away knows only of earlier members.
        """
        if self.fatal is not None:
            return
        try:
            self._receive(peer, message)
        except Exception as error:
            self._stop_for_good(error)
            raise

    def _receive(self, peer: int, message: peer_pb2.PeerMessage) -> None:
        body, term = message.WhichOneof("body"), message.term
        if body in _ANSWERS and guards.tells_later_term(term, self.term) and peer in self._roster.peers:
            self._consensus.learn_term(peer, term)
        match body:
            case "append" | "snapshot_chunk" if term >= self.term:
                self._on_leader_message(peer, term, message)
            case "append" | "snapshot_chunk":
                # A deposed leader learns the term from this.
                self._replication.refuse(peer, message.append)
            case "append_reply" if peer in self._progress and guards.is_current_answer(term, self.term):
                self._replication.on_append_reply(peer, message.append_reply)
                self._snapshots.resume(peer)
                self._reads.confirm()
            case "snapshot_reply" if peer in self._progress and guards.is_current_answer(term, self.term):
                self._snapshots.on_reply(peer, message.snapshot_reply)
            case "forward" if peer in self._progress:
                self._forwarding.on_forward(peer, message.forward)
            case "vote_reply" if self._recovery.is_answer(message.vote_reply):
                self._recovery.on_answer(peer, term)
            case "vote_request":
                self._elections.on_vote_request(peer, message.vote_request)
            case "vote_reply":
                self._elections.on_vote_reply(peer, message.vote_reply)
            case "timeout_now" if term == self.term:
                self._elections.on_timeout_now(peer, term)
            case "read_request":
                self._reads.on_request(peer, message.read_request.id)
            case "read_reply":
                self._reads.barriers.answered(message.read_reply.id, message.read_reply.index)
            case "change_request":
                self._changes.on_request(peer, message.change_request)
            case "change_reply":
                self._changes.on_reply(message.change_reply)

    def _on_leader_message(self, peer: int, term: int, message: peer_pb2.PeerMessage) -> None:
        self._elections.hear_leader(peer, term)
        if message.HasField("append"):
            self.heard_commit_index = max(self.heard_commit_index, message.append.commit_index)
            self._leader_has_quorum = not message.append.lacks_quorum
        if message.HasField("snapshot_chunk"):
            self._consensus.receive(peer, wire.serialized(term, (peer, message.snapshot_chunk)), HEARD_FROM_LEADER)
        elif self._snapshots.is_needed:
            self._consensus.receive(peer, wire.serialized(term, None), HEARD_FROM_LEADER)
            self._replication.refuse(peer, message.append, needs_snapshot=True)
        else:
            self._replication.on_append(peer, term, message.append)

    # --- one pass -----------------------------------------------------------------------------------------------------

    def tick(self) -> float:
        """Does all that can be done now, and applies at most one entry. Raises fatal errors.

        Returns the seconds until the next call is due, unless something arrives before; 0.0: at once.
        """
        if self.fatal is not None:
            raise self.fatal
        try:
            return self._tick()
        except Exception as error:
            self._stop_for_good(error)
            raise

    def _tick(self) -> float:
        now_s, log = self._clock.monotonic(), self._log
        log.poll()
        self._background.poll()
        self._wire.release_flushed()
        self._recovery.step(now_s)
        self._changes.ask(now_s)
        self._tick_consensus(now_s)
        if self.is_leader:
            self._propose()
            self._reads.step(now_s)
            self._replication.send(now_s)
            self._handover.step(now_s, may_lead=self._elections.may_lead)
        else:
            self._forwarding.send(now_s)
            self._reads.step(now_s)
        self._snapshots.step(now_s)
        # The others' disks work while this one does, and all of them while this thread applies.
        self._transport.flush()
        durable_index = log.durable_index
        self._wire.flush_log()
        has_news = log.durable_index > durable_index and self.is_leader and self._tick_consensus(now_s)
        self._transport.flush()
        is_idle = not (self._apply_one() and self._can_apply())
        self._commits.step(self._clock.monotonic(), is_idle=is_idle)
        self._snapshots.compact_log()
        self._reads.barriers.applied(self._machine.applied_index)
        self._changes.finish(now_s)
        self._transport.flush()
        return 0.0 if has_news or not is_idle else self._seconds_to_wait()

    def _tick_consensus(self, now_s: float) -> bool:
        """Returns whether this node has committed more, as the leader."""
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

    def _propose(self) -> None:
        """One entry is under way while the next one gathers: that is what makes the batches large."""
        config, log = self._config, self._log
        while (
            len(self._queue) > 0
            and self._handover.target is None
            and log.last_index - self.commit_index < config.entries_in_flight
        ):
            taken = self._queue.take(config.entry_max_ops, config.entry_max_bytes)
            self._append(REGULAR, command_pb2.Entry(commands=[command for command, _ in taken]))
            self._forwarding.on_appended()

    def _append(self, kind: bytes, entry: command_pb2.Entry) -> None:
        self._consensus.append(self._journal.stamp(kind, entry))

    def _can_apply(self) -> bool:
        # Only entries on this node's own disk are applied, so that after a crash the state is never ahead of the log.
        limit = min(self.commit_index, self._log.durable_index)
        return not self._snapshots.is_needed and self._machine.applied_index < limit

    def _apply_one(self) -> bool:
        """Applies one entry, if one is ready. An exception is not caught here: there is no going on after it."""
        if not self._can_apply():
            return False
        index = self._machine.applied_index + 1
        term, command, _ = self._log.entry(index)
        kind = command[:1]
        if kind not in (REGULAR, NO_OP, MEMBERSHIP, LEVEL):
            raise ImpossibleState(f"entry {index} is of a kind that this version does not know: {kind.hex()}")
        effects = self._machine.apply_entry(index, term, b"" if kind == NO_OP else command[1:])
        if kind == MEMBERSHIP:
            self._roster.applied(index)
        self._recovery.on_applied(command)
        self._commits.applied(self._clock.monotonic())
        self._on_effects(effects)
        return True

    def _seconds_to_wait(self) -> float:
        now_s = self._clock.monotonic()
        due_s = min(self._consensus.due_s(), self._replication.notice_at_s, self._commits.due_s(is_idle=True))
        due_s = min(due_s, self._recovery.due_s)
        is_waiting = self._reads.barriers or self._queue or self._changes.requests
        if is_waiting or self._snapshots.sender.is_active or self._handover.target is not None:
            # These deadlines are coarse; a heartbeat's time is exact enough for all of them.
            due_s = min(due_s, now_s + self._config.heartbeat_ms / 1000)
        return max(0.0, due_s - now_s)

    # --- news that concerns several parts ----------------------------------------------------------------------------

    def _on_role_changed(self, was_leader: bool) -> None:
        self._replication.follow_members()
        self._elections.on_role_changed()
        if was_leader:
            self._handover.on_leadership_lost()
            self._changes.on_leadership_lost()
            self._snapshots.sender.stop_all()
            self._reads.barriers.leadership_lost()
        self._reads.barriers.leader_changed()
        if self.leader_id is not None and self.term > self._last_led_term:
            self.leader_changes, self._last_led_term = self.leader_changes + 1, self.term

    def _on_members_changed(self) -> None:
        self._consensus.set_members(self.membership)
        for gone in self._replication.follow_members():
            self._snapshots.sender.stop(gone)

    def _on_connected(self, node: PeerNode) -> None:
        self._wire.connected |= {node.number}
        self._snapshots.sender.stop(node.number)
        self._replication.forget_in_flight(node.number)

    def _on_disconnected(self, node: PeerNode) -> None:
        self._wire.connected -= {node.number}
        self._snapshots.sender.stop(node.number)
        self._replication.forget_in_flight(node.number)
        self._elections.on_disconnected(node.number)

    def _on_refused(self, peer: int, index: int) -> None:
        # A leader that counts this node in knows better than that peer.
        if not self.has_quorum:
            self._roster.refused(peer, index)

    def _stop_for_good(self, error: Exception) -> None:
        if self.fatal is None:
            self.fatal = error
            logger.critical(
                "replica stopped: %s",
                error,
                exc_info=error,
                extra={"term": self.term, "applied_index": self._machine.applied_index},
            )

    def destroy(self) -> None:
        """Ends background work and answers waiting reads. Log, machine and transport are their makers' to close."""
        self._reads.barriers.fail_all()
        self._changes.requests.fail_all(NodeDraining())
        self._background.close()
        self._snapshots.receiver.close()
        self._snapshots.sender.close()
