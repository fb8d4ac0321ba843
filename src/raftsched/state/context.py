"""Defines ApplyContext, the argument through which every command reads and changes the state.

The context bundles the store's writer, the in-memory indexes, and facts about the log entry being applied. The module
also has the helpers with which commands validate columns: byte strings of 8-byte big-endian numbers.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from typing import Any, Protocol, TypeVar

import numpy as np

from raftsched.internal.v1.command_pb2 import CircuitSettings
from raftsched.model import circuit_settings
from raftsched.model.errors import InvalidField
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.suspicion import is_queued_apart
from raftsched.model.transitions import ExecutionState
from raftsched.state.memory.access import AccessState
from raftsched.state.memory.alerts import AlertIndex
from raftsched.state.memory.catalog import Catalog, Profile
from raftsched.state.memory.dependency_queue import DependencyQueue
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.memory.feed import Feed
from raftsched.state.memory.job_metrics import JobMetrics
from raftsched.state.memory.refusals import Refusals
from raftsched.state.memory.schedule_interning import ScheduleInterner
from raftsched.state.memory.ticks import TickTables
from raftsched.state.results import Effects
from raftsched.state.scheduler.blocks import ReadyBlocks
from raftsched.state.scheduler.cursors import Cursors
from raftsched.state.scheduler.limits import Limits
from raftsched.state.scheduler.occupancy import Occupancy
from raftsched.state.scheduler.queues import Queues
from raftsched.state.scheduler.ready import ReadyQueue
from raftsched.state.scheduler.shares.accounts import FEW_LEASES, Accounts
from raftsched.state.scheduler.shares.worker_pools import WorkerPools
from raftsched.state.scheduler.suspects import Suspects
from raftsched.state.scheduler.worker_circuits import WorkerCircuits
from raftsched.state.scheduler.worker_groups import WorkerGroups
from raftsched.store import keys, rows
from raftsched.store.arrays import Ints, Mask
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.due.writing import DueIndex
from raftsched.store.environment import Store, level_of
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.store.meta.rewind_rows import META_REWIND, RewindRow
from raftsched.store.queues.circuit_rows import HandlerPool
from raftsched.store.queues.history_writer import HistoryWriter
from raftsched.store.records.expiry_writer import ExpiryWriter
from raftsched.store.unmigrated.migration import open_executions
from raftsched.store.writer import Writer
from raftsched.v1 import audit_pb2

T = TypeVar("T")
L = TypeVar("L", bound=Hashable)


class CircuitRules(Protocol):
    """What commands tell the circuits (rules/circuits/). The lists of slots are for `ApplyContext.limits_eased`."""

    def on_successes(self, context: ApplyContext, succeeded: ExecutionBatch, /) -> None: ...

    def on_snoozes(self, context: ApplyContext, snoozed: ExecutionBatch, /) -> None: ...

    def on_failures(
        self, context: ApplyContext, ended: ExecutionBatch, details: Sequence[Any], /
    ) -> Iterator[tuple[int, int]]:
        """Yields the position and the backoff of each failure that an open breaker spares."""

    def least_slot_ms(self, context: ApplyContext, failed: ExecutionBatch, /) -> Ints | int:
        """Returns the least slot time for which each failure counts in the fair shares."""

    def on_heartbeat(self, context: ApplyContext, session: int, previous_ms: int, /) -> None: ...

    def on_session_end(self, context: ApplyContext, session: int, /) -> None: ...

    def on_limits_changed(self, context: ApplyContext, /) -> list[int]: ...

    def on_names_freed(self, context: ApplyContext, slots: set[int], /) -> list[int]: ...

    def take_probe(
        self,
        context: ApplyContext,
        session: int,
        pool: HandlerPool,
        queue: int,
        handlers: HandlerSet,
        fitting: Callable[[ExecutionBatch], int],
        /,
    ) -> ExecutionBatch | None:
        """Removes what an ejected worker gets now from the ready queue. `fitting` says how much of a batch fits."""


class ApplyContext:
    """Everything that a command can read or change. Machine builds a new context whenever it loads a store.

    Only the core thread changes the context.

    Invariant: the in-memory indexes are derived from the store alone, so a replica that has restarted decides exactly
    as one that has not. The exception is the node's metric counters, which no decision reads.
    """

    def __init__(self, store: Store, node_id: int, job_metrics: JobMetrics | None = None) -> None:
        self.job_metrics = job_metrics or JobMetrics()
        self.node_id = node_id
        self.writer = Writer(store)
        self.prefetcher = self.writer.prefetcher
        self.tables = store.tables
        value = self.writer.get(self.tables.meta, meta_keys.META_STATE)
        # The id counters, the totals, and the applied index with its digest. Machine.commit stores this row.
        self.state = meta_rows.StateRow.unpack(value) if value is not None else meta_rows.StateRow()
        # The latest rewind (a backward correction of the replicated clock), and the progress of the repair after it.
        self.rewind = RewindRow.unpack(self.writer.get(self.tables.meta, META_REWIND))
        # The interned names, schedules and profiles. A profile is a set of job settings that is stored only once.
        self.catalog = Catalog(self.writer, self.state)
        # The precomputed ticks of each cron schedule.
        self.ticks = TickTables(self.writer, self.catalog)
        # Code whose behaviour differs between levels checks this field; see model/levels.py.
        self.level = level_of(self.writer)
        self.feed = Feed(self.writer, self.catalog)
        self.due = DueIndex(self.writer)
        self.executions = open_executions(self.writer, self.feed)
        self.schedules = ScheduleInterner(self.catalog, self.ticks)
        self.expiry = ExpiryWriter(self.writer)
        self.history = HistoryWriter(self.writer)
        self.graph = DependencyQueue(self.writer)
        # The open worker sessions, by id.
        self.sessions = self._load_sessions()
        self.worker_groups = WorkerGroups(self.writer, self.sessions)
        self.occupancy = Occupancy(self.writer, self.catalog)
        self.limits = Limits(self.writer, self.catalog)
        self.worker_circuits = WorkerCircuits(self.writer)
        stored = self.writer.get(self.tables.meta, meta_keys.META_CIRCUIT_SETTINGS)
        self.circuit_settings = CircuitSettings.FromString(stored) if stored else circuit_settings.INITIAL
        # The successes of the current entry, which weigh against its failures. Empty between entries.
        self.succeeded: list[ExecutionBatch] = []
        self.queues: Queues = Queues(self.writer, self.catalog, self.worker_groups, self.limits, self)
        self._ready_blocks, self._cursors = ReadyBlocks(self.writer, self.queues), Cursors(self.writer)
        pools = WorkerPools(self.sessions, self.worker_groups, self.occupancy)
        # The slots and the slot time that queues, priorities, tenants and handlers have had.
        self.accounts = Accounts(self.writer, self.catalog, pools, self._read_executions)
        # The ready queue: PENDING executions that wait for a lease.
        self.ready: ReadyQueue = self._new_ready(0)
        # Separate ready queues for suspects: executions whose workers have crashed repeatedly.
        self.suspects = Suspects(self.writer, self._new_ready, self.queues, self.sessions, self.executions)
        self._load_ready()
        self.alerts = AlertIndex(self.writer)
        self.access = AccessState.load(self.writer)
        self.refusals = Refusals(self.writer)
        # Keys of cancelled or deleted jobs whose history was too long for one command to search for unfinished
        # executions. Lease cancels any execution of these jobs instead of granting it.
        self.cancelling = self._load_jobs(meta_keys.META_CANCELLING)
        # Keys of jobs whose unfinished executions are listed in the store although their overlap policy does not
        # normally need that, for example after a replay; see rules/executions/unfinished.py.
        self.tracked = self._load_jobs(meta_keys.META_TRACKED)
        # Packed ids of the jobs whose starts may have to wait, because they have deferred executions or stopping
        # handlers; see rules/occurrences/deferral.py. `to_admit` has those of which the current entry may have freed a
        # place, and is empty between entries.
        self.deferring = self._load_jobs(meta_keys.META_DEFERRING)
        self.to_admit: set[bytes] = set()
        # Packed ids of successors: jobs that replaced another job of the same name, and whose overlap policy also
        # counts the runs of that predecessor.
        self.successors = self._load_jobs(meta_keys.META_SUCCESSOR)
        owners = self.writer.get(self.tables.meta, meta_keys.META_SHARD_OWNERS)
        self.shard_owners: tuple[int, ...] = meta_rows.SHARD_OWNERS.unpack(owners) if owners else (0,) * keys.SHARDS
        membership = self.writer.get(self.tables.meta, meta_keys.META_MEMBERSHIP)
        # The index of the last entry that changed the cluster's members, and its serialized internal.v1.Membership.
        self.membership = meta_rows.unpack_membership(membership) if membership is not None else (0, b"")
        # A number unique to the current command; see Machine.apply_entry. Lease uses it as the fencing token.
        self.token = 0
        # How many tokens the current entry has left, beyond one for each of its commands.
        self.spare_tokens = 0
        # The index of the entry that is being applied.
        self.index = 0
        # The index of the last InternProfiles that this process has applied. Only the sweep loop reads it.
        self.interned_ahead_index = 0
        self.now_ms = self.state.now_ms
        self.effects = Effects()
        # The latest entry in which a create has fired older jobs. Only that entry reads it, so it is not stored.
        self.fired_older_index = 0
        # The trace context of the command that is being applied; see rules/traces.py.
        self.trace = ""
        # Whether this node proposed the current command and waits for its result. For merged commands, this is about
        # the first one, although the proposers of the others need their results too.
        self.is_own = False
        # The identity of the API caller behind the current command; empty for commands from nodes and workers.
        self.caller = audit_pb2.Caller()
        # Callbacks that are notified when executions finish. Machine sets them, because the rules that report a
        # finished execution cannot import the commands that react to it.
        self.completion_listeners: Sequence[Callable[[ApplyContext, EndedExecutions, ExecutionState], None]] = ()
        # Machine sets this too.
        self.circuit_rules: CircuitRules

    def trim(self) -> None:
        """Drops the in-memory structures that are no longer needed. Call it only between entries."""
        self.suspects.trim()
        self.succeeded.clear()
        self.executions.fit_cache(self.queues.total_ready + self.state.leased, self.state.executions)

    def use_tokens(self, count: int) -> None:
        """Records that the current command has also used the `count` tokens after its own; at most `spare_tokens`."""
        self.token += count
        self.spare_tokens -= count

    def flush(self) -> None:
        """Writes, as batches, the changes that rules have staged one at a time. Machine calls it after each command."""
        self.executions.flush()
        self.due.flush()
        if self.limits.circuits.switched:
            self._follow_circuits()
        self._flush_ready()
        self._ready_blocks.flush(self.executions.statuses)
        if self.accounts.table:
            self.accounts.trim(self.now_ms, ready=self.queues.total_ready, leased=self.state.leased)
        elif self.state.leased > FEW_LEASES:
            # With fewer executions, there cannot be that many lease blocks.
            self.accounts.count_if_many()

    def _follow_circuits(self) -> None:
        """Lets the throttles and the concurrency keys follow the circuits that have opened or closed."""
        circuits, key_queues = self.limits.circuits, [ready.key_queues for ready in self.ready_queues()]
        self.limits_eased(circuits.displaced())
        shared = [key for one in key_queues if one for key in one.affected(circuits.are_switched)]
        for one in key_queues:
            one.review(shared)
        circuits.switched.clear()

    def _flush_ready(self) -> None:
        for ready in (ready_queues := self.ready_queues()):
            ready.flush()
        # A later ready queue may have changed what a concurrency key admits in an earlier one.
        for ready in ready_queues[:-1]:
            if ready.key_queues.has_changed:
                ready.flush()

    def _load_ready(self) -> None:
        self.accounts.start()
        with self._cursors.preserved():
            for suspicion, records, blocks in self._ready_blocks.load(self.executions.statuses):
                self.ready_for(suspicion).restore(records, blocks)
                self.writer.allow_preemption()
            self._flush_ready()

    def _new_ready(self, suspicion: int) -> ReadyQueue:
        shared = self.writer, self.catalog, self.queues, self._ready_blocks, self._cursors, self.accounts, suspicion
        ready = ReadyQueue(*shared)
        ready.statuses, ready.are_spared = self._read_statuses, self._are_spared
        ready.key_queues.peers = lambda: [
            other.key_queues for other in (self.ready, *self.suspects.ready_queues()) if other.suspicion != suspicion
        ]
        return ready

    def _read_statuses(self, ids: Ints) -> Ints:
        return self.executions.statuses(ids)

    def is_spared(self, profile: Profile, opened_ms: int) -> bool:
        """Whether a retryable failure costs no attempt under a breaker that has been open since that time."""
        return not profile.at_most_once_grace_ms and self.now_ms - opened_ms < self.circuit_settings.sparing_ms

    def _are_spared(self, profiles: Ints, opened_ms: int) -> Mask:
        return np.array([self.is_spared(one, opened_ms) for one in self.catalog.columns(profiles).settings()], np.bool_)

    def _read_executions(self, ids: Ints) -> ExecutionBatch:
        return self.executions.read(ids)

    def ready_queues(self) -> Sequence[ReadyQueue]:
        """Returns the main ready queue, and then those of the suspects in order of suspicion."""
        return (self.ready, *self.suspects.all_ready()) if self.suspects else (self.ready,)

    def ready_for(self, suspicion: int) -> ReadyQueue:
        """Returns the ready queue for executions with this suspicion.

        An execution's suspicion grows each time that its worker crashes; see model/suspicion.py. Suspects have separate
        ready queues.
        """
        return self.suspects.ready(suspicion) if is_queued_apart(suspicion) else self.ready

    def limits_eased(self, slots: Sequence[int]) -> None:
        """Notifies the ready queues that these limits may have capacity again.

        `slots` are the numbers that identify the limits.
        """
        if slots:
            self.ready.limits_eased(slots)
            self.suspects.limits_eased(slots)

    def _load_jobs(self, prefix: bytes) -> set[bytes]:
        """Returns the packed job ids that are stored under this prefix in the `meta` table."""
        return {key.removeprefix(prefix) for key in keys_with_prefix(self.writer.cursor(self.tables.meta), prefix)}

    def _load_sessions(self) -> dict[int, rows.SessionRow]:
        """Loads the open sessions. They are found through `deadlines`, where every open session has an expiry row."""
        sessions = {}
        for key in keys_with_prefix(self.writer.cursor(self.tables.deadlines), bytes((keys.SESSION_EXPIRY,))):
            _, _, session, _ = keys.unpack_deadline(key)
            value = self.writer.get_all(self.tables.sessions, [keys.pack_id(session)])[0]
            sessions[session] = rows.SessionRow.unpack(value)
        return sessions


def grouped(labels: Sequence[L], items: Sequence[T]) -> Iterable[tuple[L, Sequence[T]]]:
    """Groups `items` by their parallel `labels`, in order of first appearance. Copies nothing if all are equal."""
    if not labels:
        return ()
    if labels[0] == labels[-1] and labels.count(labels[0]) == len(labels):
        return ((labels[0], items),)
    groups: defaultdict[L, list[T]] = defaultdict(list)
    for label, item in zip(labels, items, strict=True):
        groups[label].append(item)
    return groups.items()


def check_column(column: bytes, field: str, *, count: int | None = None) -> None:
    """Raises InvalidField unless the column holds whole 8-byte numbers, `count` of them if that is given."""
    if len(column) % keys.ID_BYTES:
        raise InvalidField("must be a sequence of 8-byte numbers, but its length is not a multiple of 8", field=field)
    if count is not None and len(column) != count * keys.ID_BYTES:
        raise InvalidField(f"has {len(column) // keys.ID_BYTES} numbers; expected {count}", field=field)


def check_time_column(column: bytes, field: str, count: int) -> None:
    """Raises InvalidField unless the column holds `count` valid timestamps of 8 bytes each."""
    if len(column) != count * keys.ID_BYTES:
        check_column(column, field, count=count)
    # A valid timestamp is below 2**48, so its two leading bytes are zero.
    if not column[:: keys.ID_BYTES] == column[1 :: keys.ID_BYTES] == bytes(count):
        raise InvalidField(f"must contain only times of 0–{keys.MAX_MS - 1:,} ms since 1970", field=field)


def check_time(value_ms: int, field: str) -> None:
    """Raises InvalidField unless the number is a timestamp that the store's keys can hold."""
    if not 0 <= value_ms < keys.MAX_MS:
        raise InvalidField(f"must be 0–{keys.MAX_MS - 1:,} ms since 1970", field=field)
