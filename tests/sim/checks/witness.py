"""The global observer of a simulation.

It sees every applied entry, Raft message and step of every node, and checks the safety invariants.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.model.transitions import EXECUTION_TRANSITIONS, ExecutionState
from raftsched.node.engine import Engine
from raftsched.raft.replica import Replica
from raftsched.state.context import ApplyContext
from raftsched.state.machine import Machine
from raftsched.state.memory.catalog import Schedule
from raftsched.state.merging import Merged
from raftsched.state.results import Effects
from raftsched.store import keys, rows
from raftsched.store.content import content_hash
from raftsched.store.environment import Store
from raftsched.store.executions import families
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.image import Image
from raftsched.store.meta import meta_rows
from raftsched.store.writer import Writer
from tests.sim.checks import dedup_watch
from tests.sim.checks.archive import Archive
from tests.sim.checks.audit_watch import AuditWatch
from tests.sim.checks.bulk_watch import BulkWatch
from tests.sim.checks.due_times import DueTimes
from tests.sim.checks.feed_watch import FeedWatch
from tests.sim.checks.history import History
from tests.sim.checks.lasting_failures import FailureWatch
from tests.sim.checks.lease_watch import LeaseWatch
from tests.sim.checks.limit_watch import LimitWatch
from tests.sim.checks.message_watch import check_refusal
from tests.sim.checks.overlap_watch import OverlapWatch
from tests.sim.checks.worker_group_watch import WorkerGroupWatch
from tests.sim.world.cpu import Cpu
from tests.sim.world.disk import Disk
from tests.sim.world.timeline import Timeline, Violation

_OVER = (ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED)

# The status changes that one command may make: the transition table, and some shortcuts across two transitions.
_ALLOWED = {(int(before), int(after)) for (before, _), after in EXECUTION_TRANSITIONS.items()} | {
    (int(ExecutionState.LEASED), int(ExecutionState.SUCCEEDED)),
    (int(ExecutionState.LEASED), int(ExecutionState.FAILED)),
    (int(ExecutionState.LEASED), int(ExecutionState.SNOOZED)),
    (int(ExecutionState.LEASED), int(ExecutionState.DEAD_LETTER)),
    (int(ExecutionState.RUNNING), int(ExecutionState.DEAD_LETTER)),
}
# Only a parent that has returned ends while it is SNOOZED.
_ALLOWED_FOR_PARENTS = {(ExecutionState.SNOOZED, end) for end in _OVER}
# How many of the newest committed entries a new leader's log is compared with.
LOOK_BACK = 1_000
# While a leader searches for the point where the logs agree, a heartbeat response may make it repeat its probe.
MOST_REPEATS = 2
# How far the replicated clock may be ahead of true time: the clock error that a leader may have, plus some drift.
AHEAD_MS = 3_000


class Node(Protocol):
    """The part of SimNode that the witness needs."""

    number: int
    # The index and term of the last entries on the node's lost disks. Their acknowledgements may still be in flight.
    lost_terms: set[tuple[int, int]]

    @property
    def replica(self) -> Replica: ...

    def term_on_disk(self, index: int) -> int | None:
        """Returns the term of the entry on the node's disk: 0 if it was compacted, or None if it is missing."""
        ...


@dataclass(slots=True)
class Seen:
    """A node's last observed position. After a crash, this is the position that its disk must have kept."""

    term: int = 0
    commit_index: int = 0
    applied_index: int = 0
    was_leader: bool = False


@dataclass(slots=True)
class Counts:
    """Event counts for the seed's summary line."""

    entries: int = 0
    elections: int = 0
    snapshots: int = 0
    lost_entries: int = 0
    # Executions that were fired ahead of an older backlog.
    ahead: int = 0
    by_kind: dict[str, int] = field(default_factory=dict)

    def add(self, kind: str) -> None:
        self.by_kind[kind] = self.by_kind.get(kind, 0) + 1


class Witness:
    """Checks the safety invariants across all nodes of one simulation. Raises Violation."""

    def __init__(self, timeline: Timeline) -> None:
        self._timeline = timeline
        self.nodes: Sequence[Node] = ()
        # The index and the content hash of each state when a snapshot of it began.
        self.snapshot_contents: set[tuple[int, tuple[bytes, int]]] = set()
        self.counts = Counts()
        # Called once for each entry, with the machine that applied it first.
        self.on_new_entry: Callable[[Machine, bytes], None] = lambda _machine, _entry: None
        # Called once for each change of an execution, with its id and its new row.
        self.on_execution_changed: Callable[[ApplyContext, int, bytes], None] = lambda _context, _execution, _row: None
        self.archive = Archive()
        self.audit = AuditWatch()
        self.bulk = BulkWatch()
        self.history = History()
        self.failures = FailureWatch()
        self.leases = LeaseWatch()
        self.limits = LimitWatch()
        self.overlaps = OverlapWatch()
        self.worker_groups = WorkerGroupWatch()
        self.feed = FeedWatch()
        self.due_times = DueTimes()
        # The replicated clock, as far as any node has applied it.
        self.cluster_ms = 0
        # How far all clocks may be ahead together. The replicated clock may be rewound only if this is not 0.
        self.all_ahead_ms = 0
        self.applied_index = 0
        # By index: the entry's term and content hash, and the state's digest after the entry.
        self.entries: dict[int, tuple[int, bytes]] = {}
        self._digests: dict[int, bytes] = {}
        self._leaders: dict[int, int] = {}
        # By term: the term and index of the leader's last entry before its election.
        self._elected_with: dict[int, tuple[int, int]] = {}
        # By node and read request id: the index that was confirmed when the request was last sent.
        self._asked_at: dict[tuple[int, int], int] = {}
        # How far each term's leader has committed.
        self._committed_in: dict[int, int] = {}
        self._seen: dict[int, Seen] = {}
        # The candidate of each (voter, term), and the nodes that granted a pre-vote to each (candidate, term).
        self._votes: dict[tuple[int, int], int] = {}
        self._pre_votes: dict[tuple[int, int], set[int]] = {}
        # The newest fencing token of each execution.
        self._tokens: dict[bytes, int] = {}
        # By (from, to, term): the highest index sent and the number of resends, since the last rejection or
        # reconnection.
        self._sent: dict[tuple[int, int, int], tuple[int, int]] = {}

    # --- node lifecycle ---------------------------------------------------------------------------------------------

    def node_started(self, node: int, *, term: int, applied_index: int) -> None:
        """Checks that a starting node has kept its durable term and applied index."""
        before = self._seen.get(node)
        if before is not None and applied_index < before.applied_index:
            raise Violation(f"node {node} came back at {applied_index}, its disk had {before.applied_index}")
        if before is not None and term < before.term:
            raise Violation(f"node {node} came back in term {term}, its disk had {before.term}")
        self._seen[node] = Seen(term=term, applied_index=applied_index)

    def node_stopped(self, node: int, *, durable_term: int, durable_index: int) -> None:
        """Records the term and index that a stopped node's disk must keep."""
        self._seen[node] = Seen(term=durable_term, applied_index=durable_index)

    def emptied(self, node: int) -> None:
        """Records that a node has lost its disk. It may then have forgotten everything, including its votes."""
        self._seen.pop(node, None)
        for vote in [vote for vote in self._votes if vote[0] == node]:
            del self._votes[vote]

    # --- entries ----------------------------------------------------------------------------------------------------

    def applied(self, node: int, machine: Machine, index: int, term: int, entry: bytes, effects: Effects) -> None:
        """Checks an entry that a node has just applied."""
        content = hashlib.blake2b(entry, digest_size=8).digest()
        if self.entries.setdefault(index, (term, content)) != (term, content):
            raise Violation(f"node {node} applied another entry {index} than the others")
        if self._digests.setdefault(index, machine.digest) != machine.digest:
            raise Violation(f"node {node} has another state at {index} than the others")
        if index > self.applied_index:
            if machine.now_ms < self.cluster_ms and not (self.all_ahead_ms and machine.now_ms == machine.rewind.to_ms):
                raise Violation(f"the replicated clock went back at {index}")
            if machine.now_ms > self._timeline.true_ms + self.all_ahead_ms + AHEAD_MS:
                raise Violation(
                    f"the replicated clock is {machine.now_ms - self._timeline.true_ms} ms ahead at {index}"
                )
            self.applied_index, self.cluster_ms = index, machine.now_ms
            self.counts.entries += 1
            self.on_new_entry(machine, entry)
            self.feed.entry_applied(machine)
            self.history.entry_applied(machine._context)
            self._timeline.note("applied", node, (index, term, machine.digest.hex()), show=False)
        for ended in effects.leases_ended:
            self.counts.add(f"lease ended {ended.reason}")

    def state_discarded(self, node: int) -> None:
        self._seen[node].applied_index = 0
        self.counts.add("states discarded")

    def has_state_at(self, index: int, digest: bytes) -> bool:
        """Whether `digest` agrees with the digest that other nodes had at `index`."""
        return self._digests.get(index) in (None, digest)

    # --- every step -------------------------------------------------------------------------------------------------

    def stepped(self, at: Node, engine: Engine) -> None:
        """Checks a node after each round of its engine."""
        node, replica, machine = at.number, engine.replica, engine.machine
        seen = self._seen[node]
        term, commit_index, applied_index = replica.term, replica.commit_index, machine.applied_index
        if term < seen.term:
            raise Violation(f"node {node} went back from term {seen.term} to {term}")
        if commit_index < seen.commit_index:
            raise Violation(f"node {node} went back from commit index {seen.commit_index} to {commit_index}")
        if applied_index < seen.applied_index:
            raise Violation(f"node {node} went back from applied index {seen.applied_index} to {applied_index}")
        if applied_index > seen.applied_index and not self.has_state_at(applied_index, machine.digest):
            raise Violation(f"node {node} has another state at {applied_index} than the others")
        if commit_index > replica.last_log_index:
            raise Violation(
                f"node {node} has commit index {commit_index}, but its log ends at {replica.last_log_index}"
            )
        is_leader = replica.is_leader
        if is_leader and (not seen.was_leader or term != seen.term):
            self._elected(node, replica)
        elif is_leader and commit_index > seen.commit_index:
            self._committed_in[term] = commit_index
            self._committed(replica, commit_index)
        seen.term, seen.commit_index, seen.applied_index, seen.was_leader = term, commit_index, applied_index, is_leader

    def _elected(self, node: int, replica: Replica) -> None:
        term, log = replica.term, replica._log
        if self._leaders.setdefault(term, node) != node:
            raise Violation(f"nodes {self._leaders[term]} and {node} both lead term {term}")
        before = replica._journal.opening_index - 1
        self._elected_with[term] = (log.term_at(before) or 0, before)
        self.counts.elections += 1
        self._timeline.note("leads", node, term)
        # A sole voter sends no vote request, so its vote is recorded here.
        self._vote(node, term, log.vote)
        voters = {voter for (voter, of), candidate in self._votes.items() if of == term and candidate == node}
        if len(voters & replica.membership.voters) < replica.membership.quorum:
            raise Violation(f"node {node} leads term {term} with the votes of {sorted(voters)}")
        # The log may lack entries that a later leader has committed, since this node may have been paused between
        # receiving its last vote and this step.
        committed = max((index for earlier, index in self._committed_in.items() if earlier < term), default=0)
        if log.last_index < committed:
            raise Violation(f"leader {node} of term {term} lacks committed entry {committed}")
        first = max(log.base_index + 1, committed - LOOK_BACK)
        for index in range(first, committed + 1):
            if index in self.entries and log.term_at(index) != self.entries[index][0]:
                raise Violation(f"leader {node} of term {term} has another entry {index} than was committed")

    def _committed(self, replica: Replica, index: int) -> None:
        """Checks that an entry which a leader commits really is on a majority's disks."""
        node, term, membership = replica.node_id, replica.term, replica.membership
        for later, end in self._elected_with.items():
            if later > term and end < (term, index):
                raise Violation(f"deposed leader {node} commits {index}, which the leader of term {later} lacks")
        voters = [one for one in self.nodes if one.number in membership.voters]
        holders = [
            one.number for one in voters if one.term_on_disk(index) in (0, term) or (index, term) in one.lost_terms
        ]
        if len(holders) < membership.quorum:
            raise Violation(f"leader {node} of term {term} commits {index}, which is only on the disks of {holders}")

    def check_logs(self, replicas: Iterable[Replica]) -> None:
        """Checks log matching over the newest entries: two entries with the same index and term must be equal."""
        found: dict[tuple[int, int], tuple[int, int]] = {}
        for replica in replicas:
            log = replica._log
            for index in range(max(log.base_index + 1, log.last_index - 200), log.last_index + 1):
                entry = log.entry(index)
                node, checksum = found.setdefault((index, entry.term), (replica.node_id, entry.checksum))
                if checksum != entry.checksum:
                    raise Violation(f"nodes {node} and {replica.node_id} differ in entry {index} of term {entry.term}")

    # --- messages ---------------------------------------------------------------------------------------------------

    def sent(self, source: int, to: int, message: peer_pb2.PeerMessage) -> None:
        """Checks an outgoing message. It records votes and read requests, and detects endless resending of entries."""
        body, term = message.WhichOneof("body"), message.term
        if body == "vote_request" and not message.vote_request.pre_vote:
            self._vote(source, term, source)
            self._check_pre_votes(source, message.vote_request)
        elif body == "vote_reply" and message.vote_reply.granted and not message.vote_reply.pre_vote:
            self._vote(source, message.vote_reply.for_term, to)
        elif body == "append_reply" and not message.append_reply.success:
            check_refusal(self.nodes[source - 1].replica, message.append_reply)
        elif body == "read_request":
            self._asked_at[source, message.read_request.id] = self.applied_index
        elif body == "append" and message.append.entries:
            way = (source, to, message.term)
            first = message.append.prev_index + 1
            last = message.append.prev_index + len(message.append.entries)
            highest, again = self._sent.get(way, (0, 0))
            again += first <= highest
            if again > MOST_REPEATS:
                raise Violation(f"leader {source} sends entries to node {to} repeatedly, though none was lost")
            self._sent[way] = max(last, highest), again

    def taken(self, source: int, to: int, message: peer_pb2.PeerMessage) -> None:
        """Checks an incoming message before the replica handles it."""
        body = message.WhichOneof("body")
        if body == "vote_reply" and message.vote_reply.granted and message.vote_reply.pre_vote:
            self._pre_votes.setdefault((to, message.vote_reply.for_term), set()).add(source)
        elif body == "read_reply" and 0 < message.read_reply.index < self._asked_at.get((to, message.read_reply.id), 0):
            raise Violation(f"a stale read: node {to} gets an index from before its request, from node {source}")
        elif body == "snapshot_reply" or (body == "append_reply" and not message.append_reply.success):
            self._sent.pop((to, source, message.term), None)

    def _vote(self, voter: int, term: int, candidate: int) -> None:
        """Records a vote, and checks that it is the voter's only vote in the term. A candidate votes for itself."""
        before = self._votes.setdefault((voter, term), candidate)
        if before != candidate:
            raise Violation(f"node {voter} votes in term {term} for {candidate}, after it voted for {before}")

    def _check_pre_votes(self, node: int, request: peer_pb2.VoteRequest) -> None:
        """Checks that a majority granted pre-votes before a node raises the term, which may depose a leader."""
        asked = self._pre_votes.get((node, request.for_term), set())
        if not request.transfer and 1 + len(asked) < self.nodes[node - 1].replica.membership.quorum:
            raise Violation(f"node {node} begins term {request.for_term}, with pre-votes only from {sorted(asked)}")

    def reconnected(self, source: int, to: int) -> None:
        """Allows resends between two nodes, because messages in flight between them may have been lost."""
        for way in [way for way in self._sent if way[:2] in ((source, to), (to, source))]:
            del self._sent[way]

    # --- rows -------------------------------------------------------------------------------------------------------

    def executions_written(self, machine: "SimMachine", batch: ExecutionBatch) -> None:
        """Checks executions that are about to be written by the first node that applies an entry."""
        now_ms = machine._context.now_ms
        numbers = batch.execution_keys()
        before = dict(machine._context.executions.get_many(numbers))
        for number, value in batch.items():
            status, old = value[rows.EXECUTION_STATUS], before.get(number)
            execution = keys.unpack_id(number)
            self.feed.execution_written(execution, old, value)
            self.limits.changed(machine._context, execution, old, value)
            self.overlaps.changed(machine._context, execution, value)
            if old is None:
                row = rows.ExecutionRow.unpack(value)
                if status != ExecutionState.PENDING:
                    raise Violation(f"execution {execution} began as {status}")
                self.due_times.began(machine._context, execution, row, is_updated=machine.applies == "update_job")
                self.failures.began(machine._context, row)
                self.archive.began(row.job, execution)
                self.history.fired(machine._context, execution, row)
                continue
            self.on_execution_changed(machine._context, execution, value)
            if status == ExecutionState.SNOOZED:
                self.leases.snoozed(machine._context, execution, value)
            self.worker_groups.changed(machine._context, execution, old, value)
            if status in _OVER:
                self.history.ended_ms.setdefault(execution, now_ms)
            change = old[rows.EXECUTION_STATUS], status
            is_parents = change in _ALLOWED_FOR_PARENTS and families.of_execution(machine._context.writer, execution)
            if status != change[0] and change not in _ALLOWED and not is_parents:
                raise Violation(f"execution {execution} went from {old[rows.EXECUTION_STATUS]} to {status}")
            token = int.from_bytes(value[rows.EXECUTION_TOKEN], "big")
            if status == ExecutionState.LEASED and old[rows.EXECUTION_STATUS] == ExecutionState.PENDING:
                if token <= self._tokens.get(number, 0):
                    raise Violation(f"execution {execution} was leased under {token}, not beyond its earlier tokens")
                self._tokens[number] = token
                self.leases.granted(machine._context, execution, value)
            elif token != int.from_bytes(old[rows.EXECUTION_TOKEN], "big"):
                raise Violation(f"execution {execution} got another token without a lease")


class SimMachine(Machine):
    """The real state machine, instrumented to report its commands and writes to the witness and to the CPU."""

    def __init__(self, store: Store, *, node_id: int, witness: Witness, disk: Disk, cpu: Cpu) -> None:
        self.cpu = cpu
        self._witness = witness
        self._disk = disk
        self._command = b""
        disk.has_state = lambda: self.applied_index > 0
        super().__init__(store, node_id=node_id)

    def _load(self) -> None:
        super()._load()
        _watch_writes(self, self._context.writer, self._witness)
        _watch_removals(self, self._context.writer, self._witness)
        _watch_ticks(self, self._witness)

    def apply_entry(self, index: int, term: int, entry: bytes) -> Effects:
        effects = super().apply_entry(index, term, entry)
        self._witness.applied(self._node_id, self, index, term, entry, effects)
        return effects

    def _apply_merged(self, merged: Merged, effects: Effects) -> None:
        self._command = merged.commands[0].SerializeToString()
        # Each LeaseMany still makes its own selection.
        self.cpu.charge(commands=len(merged.commands) if merged.operation == "lease_many" else 1)
        super()._apply_merged(merged, effects)

    def _apply_command(self, data: bytes, effects: Effects) -> None:
        self._command = data
        self.cpu.charge(commands=1)
        command = command_pb2.Command.FromString(data)
        history, is_first = self._witness.history, self.applied_index >= self._witness.applied_index
        is_watched = is_first and (command.HasField("update_job") or command.HasField("once"))
        before = history.target_rows(self._context, command) if is_watched else ()
        executions = self._context.state.executions
        if is_first and (command.HasField("audit") or command.HasField("bulk_slice")):
            witness, context = self._witness, self._context
            with witness.audit.applying(context, command), witness.bulk.applying(context, command):
                super()._apply_command(data, effects)
        else:
            super()._apply_command(data, effects)
        if is_first and command.fire.ahead:
            self._witness.counts.ahead += self._context.state.executions - executions
        if not is_watched:
            return
        if command.HasField("update_job"):
            history.updated(self._context, command, before)
            after = history.target_rows(self._context, command)
            self._witness.due_times.changed(self._context, command.update_job.job, before[0], after[0])
        if command.HasField("once") and history.target_rows(self._context, command) != before:
            history.carried_out(self._context, command.once)

    @property
    def applies(self) -> str:
        """The kind of the command that is being applied."""
        return command_pb2.Command.FromString(self._command).WhichOneof("op") or ""

    def commit(self) -> None:
        super().commit()
        self._disk.committed(self.committed_index)

    @contextmanager
    def open_snapshot(self) -> Iterator[Image]:
        with super().open_snapshot() as image:
            with self._store.read() as view:
                self._witness.snapshot_contents.add((image.index, content_hash(view)))
            yield image

    def discard(self) -> None:
        super().discard()
        self._disk.synced(0)
        self._witness.state_discarded(self._node_id)

    def install_snapshot(self, path: Path) -> None:
        super().install_snapshot(path)
        with self._store.read() as view:
            if (self.applied_index, content_hash(view)) not in self._witness.snapshot_contents:
                raise Violation(f"node {self._node_id} installs rows that no leader had at {self.applied_index}")
        self._disk.synced(self.committed_index)
        self._witness.counts.snapshots += 1


def _watch_writes(machine: SimMachine, writer: Writer, witness: Witness) -> None:
    """Patches the writer to report writes to the witness, if this node is the first to apply the entry."""
    put, put_many = writer.put, writer.put_many

    def is_first() -> bool:
        return machine.applied_index >= witness.applied_index

    def watched_put(to: object, key: bytes, value: bytes) -> None:
        if to is writer.tables.dedup and value and is_first():
            dedup_watch.check_row(machine._context, key, value)
        elif to is writer.tables.calendars and is_first():
            witness.history.calendars.put(key, value)
        put(to, key, value)  # type: ignore[arg-type]

    def watched_put_many(to: Any, row_keys: Sequence[bytes], values: Sequence[bytes], **options: Any) -> None:
        if to is writer.tables.dedup and is_first():
            for key, value in zip(row_keys, values, strict=True):
                dedup_watch.check_row(machine._context, key, value)
        put_many(to, row_keys, values, **options)

    writer.put_many = watched_put_many  # type: ignore[method-assign, assignment]
    writer.put = watched_put  # type: ignore[method-assign, assignment]
    _watch_executions(machine, witness)


def _watch_executions(machine: SimMachine, witness: Witness) -> None:
    """Like `_watch_writes`, for the execution table."""
    executions = machine._context.executions
    delete = executions.delete

    def watch(name: str, batch_of: Callable[..., ExecutionBatch]) -> None:
        original = getattr(executions, name)

        def watched(*arguments: Any, **options: Any) -> None:
            batch = batch_of(*arguments)
            machine.cpu.charge(executions=len(batch))
            if machine.applied_index >= witness.applied_index:
                witness.executions_written(machine, batch)
            original(*arguments, **options)

        setattr(executions, name, watched)

    def watched_delete(numbers: list[bytes]) -> None:
        _show_removal(machine, witness, machine._context.tables.executions, numbers)
        delete(numbers)

    for name in ("append", "write"):
        watch(name, lambda batch, *_results: batch)
    for name in ("add", "put"):
        watch(name, lambda key, row: ExecutionBatch.of_rows([key], [row]))
    executions.delete = watched_delete  # type: ignore[method-assign, assignment]


def _show_removal(machine: SimMachine, witness: Witness, table: object, numbers: list[bytes]) -> None:
    """Reports an imminent removal to the archive, if this node is the first to apply the entry."""
    context, tables = machine._context, machine._context.tables
    if machine.applied_index < witness.applied_index:
        return
    if machine.applies in ("reclaim", "evict") and table in (tables.executions, tables.jobs, tables.skipped):
        witness.archive.reclaimed(context, table, numbers, is_eviction=machine.applies == "evict")
    elif table is tables.executions:
        witness.archive.deleted(dict(context.executions.get_many(numbers)))


def _watch_removals(machine: SimMachine, writer: Writer, witness: Witness) -> None:
    for name in ("delete_many", "delete_adjacent"):
        original = getattr(writer, name)

        def watched(to: object, numbers: list[bytes], original: Callable[..., None] = original) -> None:
            # `_watch_executions` reports the removal of executions. Their rows also go when they change their form.
            if to is not writer.tables.executions:
                _show_removal(machine, witness, to, list(numbers))
            original(to, numbers)

        setattr(writer, name, watched)


def _watch_ticks(machine: SimMachine, witness: Witness) -> None:
    """Reports new tick tables to the history, if this node is the first to apply the entry."""
    ticks, history = machine._context.ticks, witness.history
    begin, replace, replace_after = ticks.begin, ticks.replace, ticks.replace_after

    def watched_begin(tables: list[tuple[Schedule, list[int], meta_rows.TickTableRow]]) -> None:
        if machine.applied_index >= witness.applied_index:
            for schedule, _, rules in tables:
                history.table_begun(machine._context, schedule, rules)
        begin(tables)

    def watched_replace(schedule: Schedule, ticks_ms: list[int], rules: meta_rows.TickTableRow | None = None) -> None:
        if machine.applied_index >= witness.applied_index:
            history.table_begun(machine._context, schedule, rules or meta_rows.TickTableRow())
        replace(schedule, ticks_ms, rules)

    def watched_after(schedule: Schedule, after_ms: int, ticks_ms: list[int], rules: meta_rows.TickTableRow) -> None:
        if machine.applied_index >= witness.applied_index:
            history.table_replaced(schedule, after_ms, rules)
        replace_after(schedule, after_ms, ticks_ms, rules)

    ticks.begin = watched_begin  # type: ignore[method-assign]
    ticks.replace = watched_replace  # type: ignore[method-assign]
    ticks.replace_after = watched_after  # type: ignore[method-assign]
