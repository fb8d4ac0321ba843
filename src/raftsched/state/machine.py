"""The state machine: applies committed Raft entries to the store, with the same result on every replica.

Applying is a pure function of the store and the entry. It reads no clock, uses no randomness and evaluates no cron
expression. An invalid command changes nothing and yields Rejected. A violated invariant or a corrupt store raises
ImpossibleState or StoreCorrupt: the node must then stop, because its state can no longer be trusted.

Machine also offers the reads from which the background loops in `dispatch/` decide what to propose.
"""

from __future__ import annotations

import struct
from collections import ChainMap
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TypeVar

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import (
    FATAL,
    ClockUnsure,
    ImpossibleState,
    InvalidField,
    RaftschedError,
    StoreCorrupt,
)
from raftsched.model.handler_sets import ANY_HANDLER, HandlerSet
from raftsched.model.retention import RetentionSettings
from raftsched.state import merging
from raftsched.state.commands import (
    announce,
    conditional,
    dead_letters,
    deadlines,
    family_work,
    retention,
    set_level,
    sweep,
    workflow_operations,
)
from raftsched.state.commands.leadership import apply_membership
from raftsched.state.commands.lease import leasable_from_ms
from raftsched.state.commands.rewind.slices import begin_rewind
from raftsched.state.commands.table import APPLY, COMPLETION_LISTENERS, FIRST_LEVELS, TIMESTAMPED
from raftsched.state.context import ApplyContext
from raftsched.state.memory.access import AccessState
from raftsched.state.memory.catalog import read_namespace
from raftsched.state.memory.feed import Change
from raftsched.state.memory.job_metrics import JobMetrics
from raftsched.state.memory.refusals import is_refusal
from raftsched.state.memory.ticks import ScheduleNeed
from raftsched.state.results import Effects, Rejected, Result
from raftsched.state.rules import audit
from raftsched.state.rules.alerts.immediate import raise_and_resolve
from raftsched.state.rules.circuits import events as circuit_events
from raftsched.state.rules.dependencies import work_queue
from raftsched.state.rules.due_index import due_lanes
from raftsched.state.rules.executions import own_leases
from raftsched.state.rules.metrics import queue_history, stored_counts
from raftsched.state.rules.occurrences import deferral
from raftsched.state.rules.requests import answers, pinned_names, request_ids
from raftsched.state.scheduler.occupancy import Occupancy
from raftsched.store import keys, rows
from raftsched.store.due import reading
from raftsched.store.environment import CORRUPTION_ERRORS, Store, View
from raftsched.store.executions import families
from raftsched.store.executions.dedup_rows import Named
from raftsched.store.image import Image, open_image
from raftsched.store.jobs import bulk_rows, job_table
from raftsched.store.jobs.dependency_rows import WorkKind
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.store.meta.rewind_rows import RewindRow
from raftsched.store.placeholder import install_placeholder
from raftsched.store.queues.circuit_rows import Circuit, HandlerPool
from raftsched.store.queues.ready_blocks import LOWEST_RANK
from raftsched.store.settled import require_settled

T = TypeVar("T")

# Reading a malformed row raises one of these errors. The cause is corruption or a bug.
_UNREADABLE = (struct.error, UnicodeDecodeError, DecodeError, LookupError)
# A fencing token has the entry's index in its high bits, and a counter in its low bits. Each command of the entry uses
# one value of that counter, LeaseMany one for each lease, and CreateMany one more for each audit record.
TOKEN_POSITION_BITS = 16
MAX_COMMANDS = 1 << TOKEN_POSITION_BITS
_DEPENDENCY_WORK_HANDLERS = {int(WorkKind.WORKFLOW_OPERATION): workflow_operations.advance}
_POSITION = struct.Struct(">QQ")


class Machine:
    """Applies log entries to one store. Only the core thread calls it, unless a method says "Thread-safe".

    Any thread may read the plain attributes:

    * `applied_index`, `applied_term` and `now_ms` (the replicated clock) describe the last applied entry.
    * `digest` is a 16-byte hash over every write so far. Invariant: replicas at the same index have the same digest.
    * `committed_index` is the last index in a committed LMDB transaction, which is what readers on other threads see.
      It is not Raft's commit index. A power loss can undo the latest commit, but no earlier one.
    * `dirty_ops` counts the rows written since the last commit, and `dirty_executions` the executions in batches.
    """

    # The cluster level, which selects behaviour and formats. A command or field may be proposed only once the cluster
    # has reached the level that introduced it.
    level: int
    # The latest rewind: a backward correction of the replicated clock.
    rewind: RewindRow
    # The number of ready (PENDING) executions in each queue, and in all.
    ready_by_queue: Mapping[str, int]
    total_ready: int
    # For each shard of the due index, the node that fires its jobs; 0 if none is assigned yet.
    shard_owners: tuple[int, ...]
    # The open worker sessions, by id. Other threads may look up a session, but must not iterate.
    sessions: Mapping[int, rows.SessionRow]
    # The ejected workers, by session and pool. Only the core thread may read it.
    ejections: Mapping[int, Mapping[HandlerPool, Circuit]]
    # The slots and leases of the open sessions. Other threads may look up a session, but must not iterate.
    occupancy: Occupancy
    # The running totals of jobs, executions, dead letters and so on.
    counters: meta_rows.StateRow
    # The index of the last entry that changed the cluster's members, and its serialized Membership; (0, b"") if the
    # members have never changed.
    membership: tuple[int, bytes]
    # The grants, and the access mode, which says how strictly they are enforced.
    access: AccessState

    def __init__(self, store: Store, *, node_id: int) -> None:
        self._store = store
        self._node_id = node_id
        self.job_metrics = JobMetrics()
        # Called on the core thread when `access` has changed.
        self.access_watchers: list[Callable[[], None]] = []
        # Called on the core thread with each entry's index and events, or with None when a snapshot replaces the state.
        self.change_watcher: Callable[[int, Sequence[Change] | None], None] | None = None
        # Likewise, with the entry's `Effects.named_keys`.
        self.key_watcher: Callable[[int, Sequence[Iterable[Named]] | None], None] | None = None
        self.dirty_ops = self.dirty_executions = 0
        self._load()

    def _load(self) -> None:
        try:
            with self._store.readahead.scanning():
                require_settled(View(self._store.write, self._store.tables))
                self._context = ApplyContext(self._store, self._node_id, self.job_metrics)
            # The first use of a large store's log takes seconds, which no command could afford.
            job_table.log_of(self._context.writer)
        except (*CORRUPTION_ERRORS, *_UNREADABLE, ImpossibleState, StoreCorrupt) as error:
            raise StoreCorrupt(f"{self._store.path / 'data.mdb'} is corrupt: {error}") from error
        self._context.completion_listeners, self._context.circuit_rules = COMPLETION_LISTENERS, circuit_events
        state = self._context.state
        self.applied_index = self.committed_index = state.applied_index
        self.applied_term = state.applied_term
        self.now_ms = state.now_ms
        self.digest = state.digest
        self.counters = state
        self._publish()

    def _publish(self) -> None:
        """Refreshes the public attributes from the context, after a load or an applied entry."""
        context = self._context
        self.level = context.level
        self.rewind = context.rewind
        ready = context.ready.by_queue
        context.trim()
        if suspects := context.suspects.by_queue():
            self.ready_by_queue = ChainMap({one: count + ready.get(one, 0) for one, count in suspects.items()}, ready)
        else:
            self.ready_by_queue = ready
        self.shard_owners = context.shard_owners
        self.queues, self.total_ready = context.queues, context.queues.total_ready
        self.alerts, self.catalog = context.alerts, context.catalog
        self.sessions, self.occupancy = context.sessions, context.occupancy
        self.ejections = context.worker_circuits.ejections.by_session
        self.membership = context.membership
        if self.access_watchers and self.access is not context.access:
            self.access = context.access
            for notify in tuple(self.access_watchers):
                notify()
        self.access = context.access

    # --- changing ---

    def set_preemption(self, preempt: Callable[[], None]) -> None:
        """Has `preempt` called at each access to the store. It runs amid commands, so it must not touch the state."""
        self._store.preempt = preempt

    def apply_entry(self, index: int, term: int, entry: bytes) -> Effects:
        """Applies the next log entry, and returns its effects. An empty `entry` has no commands.

        Raises ImpossibleState if the index has been applied already, or if the store violates an invariant.
        """
        if index <= self.applied_index:
            raise ImpossibleState(f"entry {index} comes after entry {self.applied_index}")
        context = self._context
        if context.level == levels.FIRST:
            set_level.begin_cluster(context, entry)
        effects = context.effects = Effects()
        context.index = index
        commands = self._decode(entry)
        context.spare_tokens = MAX_COMMANDS - (count := len(commands))
        planned = merging.plan(context, commands) if count > 1 else commands
        self._apply_in_turn(planned, index << TOKEN_POSITION_BITS, effects)
        if context.writer.has_rows(context.tables.families) and families.has_work(context.writer):
            self._run(family_work.advance, "the table of families")
        if not context.graph.is_empty:
            self._run(lambda one: work_queue.advance(one, _DEPENDENCY_WORK_HANDLERS), "the dependency graph")
        if context.to_admit:
            self._run(deferral.advance, "the deferred executions")
        if context.queues.outcomes:
            queue_history.count_outcomes(context)
        if context.feed.changes:
            stored_counts.apply_changes(context)
            raise_and_resolve(context)
            self.dirty_executions += context.feed.batched_executions
            if watcher := self.change_watcher:
                watcher(index, context.feed.changes)
            context.feed.append(index, context.now_ms)
        if effects.named_keys and (key_watcher := self.key_watcher):
            key_watcher(index, effects.named_keys)
        writer = context.writer
        state = context.state
        state.applied_index, state.applied_term, state.now_ms = index, term, context.now_ms
        state.digest = writer.take_digest(state.digest, _POSITION.pack(index, context.now_ms))
        self.applied_index, self.applied_term, self.now_ms, self.digest = index, term, state.now_ms, state.digest
        self.dirty_ops += writer.written_rows
        writer.written_rows = writer.read_bytes = 0
        self._publish()
        return effects

    def _decode(self, entry: bytes) -> Sequence[bytes]:
        """Returns the entry's commands.

        Also updates the replicated clock, and stores the cluster's new members if the entry changes them.
        """
        if not entry:
            return ()
        try:
            decoded = command_pb2.Entry.FromString(entry)
        except DecodeError:
            self._context.state.unintelligible += 1
            return ()
        if self._context.now_ms < decoded.now_ms < keys.MAX_MS:
            self._context.now_ms = decoded.now_ms
        elif decoded.rewinds and 0 < decoded.now_ms < self._context.now_ms:
            begin_rewind(self._context, decoded.now_ms)
        if decoded.membership:
            apply_membership(self._context, decoded.membership)
            announce.record_fulfilled(self._context, self._context.index << TOKEN_POSITION_BITS)
        # No leader builds an entry this large. Excess commands are ignored, because they would lack a unique token.
        if excess := decoded.commands[MAX_COMMANDS:]:
            self._context.state.unintelligible += len(excess)
        return decoded.commands[:MAX_COMMANDS]

    def _apply_in_turn(self, commands: Sequence[bytes | merging.Merged], token: int, effects: Effects) -> None:
        context = self._context
        for command in commands:
            context.token = token
            if isinstance(command, bytes):
                self._apply_command(command, effects)
            else:
                self._apply_merged(command, effects)
            token = context.token + 1

    def _apply_merged(self, merged: merging.Merged, effects: Effects) -> None:
        context = self._context
        results = self._run(partial(merging.apply_merged, merged, APPLY[merged.operation]), merged.operation)
        if results is None:
            self._apply_in_turn([command.SerializeToString() for command in merged.commands], context.token, effects)
            return
        for command, result in zip(merged.commands, results, strict=True):
            if is_refusal(result):
                context.refusals.remember(context.now_ms, command.origin, command.request)
            if command.origin == self._node_id:
                effects.results.append((command.request, result))

    def _apply_command(self, data: bytes, effects: Effects) -> None:
        context = self._context
        try:
            command = command_pb2.Command.FromString(data)
        except DecodeError:
            context.state.unintelligible += 1
            return
        name = command.WhichOneof("op")
        context.trace = command.trace
        origin, request = command.origin, command.request
        context.is_own = origin == self._node_id and request != 0
        context.caller = (recorded := command.audit).caller
        if request and (origin, request) in context.refusals:
            # A node may propose a command twice. The first copy of this one was rejected, or returned
            # CancelNeedsWorker. Its proposer has seen that it was not carried out, so this copy must not succeed.
            return
        result: Result
        try:
            if name is None or (name in FIRST_LEVELS and context.level < FIRST_LEVELS[name]):
                context.state.unintelligible += 1
                raise InvalidField("names no operation that exists in this release", field="op")
            apply = APPLY[name]
            if name in TIMESTAMPED and command.clock_epoch < context.rewind.epoch:
                raise ClockUnsure("The cluster's clock was set back while the request was on its way; try again.")
            if name in conditional.OPERATIONS and command.etags:
                apply = partial(conditional.apply_if_unchanged, name, command.etags, apply)
            if recorded.action:
                apply = partial(audit.apply_recorded, command, apply)
            if command.session:
                apply = partial(own_leases.apply_for_session, command.session, apply)
            if command.HasField("naming"):
                apply = partial(pinned_names.apply_named, command, apply)
            if command.call:
                apply = partial(answers.apply_unless_answered, command.call, apply)
            if command.HasField("once"):
                result = request_ids.apply_once(command.once, apply, context, getattr(command, name))
            else:
                result = apply(context, getattr(command, name))
            context.flush()
        except FATAL:
            raise
        except CORRUPTION_ERRORS as error:
            raise StoreCorrupt(f"{self._store.path / 'data.mdb'} is corrupt: {error} in {name}") from error
        except _UNREADABLE as error:
            raise ImpossibleState(f"{name} found a row in {self._store.path} that it cannot read: {error!r}") from error
        except RaftschedError as error:
            result = Rejected(error)
            context.flush()
        if request and is_refusal(result):
            context.refusals.remember(context.now_ms, origin, request)
        if context.is_own:
            effects.results.append((request, result))

    def _run(self, work: Callable[[ApplyContext], T], subject: str) -> T:
        """Applies merged commands, or one entry's share of deferred work. `subject` names it in fatal errors."""
        try:
            result = work(self._context)
            self._context.flush()
        except CORRUPTION_ERRORS as error:
            raise StoreCorrupt(f"{self._store.path / 'data.mdb'} is corrupt: {error} in {subject}") from error
        except _UNREADABLE as error:
            raise ImpossibleState(f"{subject} has an unreadable row in {self._store.path}: {error!r}") from error
        return result

    @property
    def migrated_bytes(self) -> int:
        """The bytes that migrations have rewritten since the last commit."""
        return self._context.writer.migrated_bytes

    def commit(self) -> None:
        """Writes everything applied since the last commit to disk, with its index and digest, in one transaction.

        Raises StoreCorrupt. I/O errors, such as a full disk, propagate unchanged.
        """
        context = self._context
        try:
            # This row bypasses the digest, because it holds the digest.
            self._store.put(context.tables.meta, meta_keys.META_STATE, context.state.pack())
            self._store.commit()
        except CORRUPTION_ERRORS as error:
            raise StoreCorrupt(f"{self._store.path / 'data.mdb'} is corrupt: {error} in a commit") from error
        self.committed_index = self.applied_index
        self.dirty_ops = self.dirty_executions = context.writer.migrated_bytes = 0
        context.catalog.trim()

    def install_snapshot(self, path: Path) -> None:
        """Replaces the whole state with a file from `open_snapshot`, consuming the file.

        Raises StoreCorrupt if the file is corrupt. The state then reverts to the last commit.
        """
        self._replace_state(partial(self._store.install, path))

    def discard(self) -> None:
        """Frees the state's disk space. No entry may be applied until `install_snapshot`."""
        self.commit()
        self._replace_state(partial(install_placeholder, self._store))

    def _replace_state(self, replace: Callable[[], None]) -> None:
        try:
            replace()
        finally:
            self._store.abort()
            self.dirty_ops = self.dirty_executions = 0
            self._load()
        for watcher in (self.change_watcher, self.key_watcher):
            if watcher:
                watcher(self.applied_index, None)

    def close(self) -> None:
        """Closes the store; uncommitted entries are applied again from the log at the next start."""
        self._store.close()

    # --- reading ---

    def view(self) -> View:
        """Returns a short-lived view of all applied entries, including those not yet committed to disk."""
        return self._context.writer.view()

    def open_snapshot(self) -> AbstractContextManager[Image]:
        """Opens the committed state as a file that can be read once. Thread-safe."""
        return open_image(self._store, passes=1)

    def next_due_ms(self, shards: Sequence[int]) -> int | None:
        """Returns the earliest due time in these shards of the due index; None if they are empty."""
        return self._context.due.next_due_ms(shards)

    def only_retries_before_ms(self, shards: Sequence[int], until_ms: int) -> int:
        """Returns a time, at most `until_ms`, before which no job of these shards is due."""
        return reading.only_retries_before_ms(self._context.writer, shards, until_ms)

    def scan_due(self, shards: Sequence[int], start: bytes, until_ms: int, limit: int) -> due_lanes.DueLanes:
        """Returns up to `limit` entries of the due index, with the lanes that their executions will join.

        The scan runs from the position `start` to the due time `until_ms`, regardless of the current time.
        """
        return due_lanes.scan(self._context, shards, start, until_ms, limit)

    def lane_heads(self, queue: str, suspicion: int, most: int) -> list[tuple[int, bytes]]:
        """Returns (oldest execution id, lane) for up to `most` lanes, by priority. Thread-safe."""
        ready_queues = self._context.ready, *self._context.suspects.ready_queues()
        return [head for ready in ready_queues if ready.suspicion == suspicion for head in ready.heads(queue, most)]

    def first_of_key(self, priority: int, concurrency_key: int) -> int:
        """Returns the oldest ready execution of a key and priority if others wait behind it, or 0. Thread-safe."""
        return self._context.ready.key_queues.first_before_blocked(LOWEST_RANK - priority, concurrency_key)

    def ready_handlers(self, queue: str, namespace: str = "") -> Collection[str]:
        """Returns the handlers that have ready executions in a queue; see `ReadyQueue.handlers`. Thread-safe."""
        return self._context.ready.handlers(queue, namespace)

    def ready_by_namespace(self, queue: str) -> Mapping[tuple[str, int], int]:
        """Counts a queue's ready executions by their handler and the id of their namespace. Thread-safe."""
        return self._context.ready.by_namespace(queue)

    def ready_namespaces(self, view: View, queue: str) -> list[str]:
        """Returns the sorted namespaces of a queue's ready executions. Thread-safe."""
        numbers = {number for (_, number), count in self.ready_by_namespace(queue).items() if count}
        return sorted(filter(None, (read_namespace(view, (keys.NAMESPACE, number)) for number in numbers)))

    def ready_large(self, queue: str) -> list[tuple[str, str, int]]:
        """Returns (handler, namespace, count) for the large payloads that a worker could not accept. Thread-safe."""
        return [(one.handler, one.namespace, one.count) for one in self._context.ready.large_groups(queue)]

    def lane_counts(self, queues: Collection[str]) -> Iterator[tuple[bytes, int]]:
        """Returns a snapshot of the queues' ready executions, suspects included, as (lane, count). Thread-safe."""
        ready_queues = self._context.ready, *self._context.suspects.ready_queues()
        return chain(*[ready.lane_counts(queues) for ready in ready_queues])

    def ready_since_ms(self, queue: str) -> int | None:
        """Returns the second in which the queue's oldest ready execution became ready."""
        return self.queues.ready_since_ms.get(queue)

    def ready_in(self, lane: bytes) -> int:
        """Returns the number of ready executions in a lane."""
        return self._context.ready.count(lane)

    def full_lanes(self) -> set[bytes]:
        """Returns the lanes that have at least `lanes.FULL` ready executions."""
        return self._context.ready.full_lanes()

    @property
    def has_full_lane(self) -> bool:
        """Whether some lane has a backlog so large that due jobs of other lanes should fire ahead of that lane's."""
        return self._context.ready.has_full_lane

    def served_queues(self) -> Collection[str]:
        """Returns the queues that at least one open session serves."""
        return self._context.worker_groups.queues

    def take_filled_queues(self) -> Collection[str]:
        """Returns the queues that have become non-empty since the last call."""
        return self.queues.take_filled()

    def worker_groups_of(self, queue: str) -> Sequence[HandlerSet]:
        """Returns the distinct sets of handlers that open sessions offer for a queue. Thread-safe."""
        return self._context.worker_groups.serving(queue)

    def sessions_with(self, queue: str, handlers: HandlerSet) -> Collection[int]:
        """Returns the sessions that serve a queue with exactly these handlers."""
        return self._context.worker_groups.members(queue, handlers)

    def handlers_of(self, session: int) -> HandlerSet:
        """Returns the handlers whose executions the session may lease. Thread-safe."""
        return self._context.worker_groups.handlers_of(session)

    def leasable(self, queue: str, handlers: HandlerSet = ANY_HANDLER) -> int:
        """Counts a queue's ready executions for these handlers, except suspects and those known to be throttled."""
        return self._context.ready.leasable(queue, handlers)

    def highest_priority(self, queue: str, handlers: HandlerSet) -> int | None:
        """Returns the highest priority among the executions that `leasable` counts, if there are any."""
        return self._context.ready.highest_priority(queue, handlers)

    def has_leases_of(self, command: command_pb2.Command) -> bool:
        """Whether `command.session` holds all leases that the command reports on."""
        return own_leases.holds_all(self._context, command.session, getattr(command, command.WhichOneof("op") or ""))

    def leased_under(self, slot: int) -> int:
        """Counts the leased executions that use up a limit's concurrency. `slot` identifies the limit. Thread-safe."""
        return self._context.limits.leased(slot)

    def has_work_behind_outcomes(self) -> bool:
        """Whether the end of an execution might free a key or limit, or release a dependent, parent or queued job."""
        context, tables = self._context, self._context.tables
        if context.ready.key_queues or (self.total_ready and (context.limits.limited or context.limits.default)):
            return True
        is_listed = any(map(context.writer.has_rows, (tables.families, tables.unfinished, tables.job_keys)))
        return is_listed or context.graph.has_edges or bool(context.deferring)

    def has_bulk_actions(self) -> bool:
        """Whether any bulk action is running."""
        return self._context.writer.has_rows(self._context.tables.bulk_actions, bulk_rows.RUNNING)

    def has_limits(self) -> bool:
        """Whether any queue, tenant or handler has a limit."""
        return bool(self._context.limits.slots)

    def has_suspects(self) -> bool:
        """Whether any suspect (an execution that may crash its worker) is ready or leased.

        If so, sessions with the same queue and handlers are not interchangeable, because suspects run in isolation.
        """
        return bool(self._context.suspects)

    def suspects_for(self, queue: str, handlers: HandlerSet) -> int:
        """Counts a queue's ready suspects that workers with these handlers may lease."""
        return self._context.suspects.wanted_by(queue, handlers)

    def leasable_from_ms(self, session: int, queue: str) -> int | None:
        """Returns the time from which a Lease for this session and queue could get an execution.

        The result is 0 for now, and None if the state must change first.
        """
        return leasable_from_ms(self._context, session, queue)

    def is_shared(self, queue: str) -> bool:
        """Whether the queue may have had jobs of more than one lane, for example of two tenants.

        Always false until the queue has had a ready execution.
        """
        return self._context.ready.is_shared(queue)

    def refill_ms(self, queue: str, handlers: HandlerSet = ANY_HANDLER) -> int | None:
        """Returns when a rate limit next admits a throttled execution of the queue; None if no rate throttles it."""
        return self._context.ready.refill_ms(queue, handlers)

    def next_deadline_ms(self, grace_ms: int = 0, deferred: deadlines.Deferred = deadlines.NONE_DEFERRED) -> int | None:
        """Returns when the next timer expires, such as a session's expiry or a run timeout; None if there is none.

        The leader then proposes the Tick command, which processes the timers. The arguments are its fields.
        """
        return deadlines.next_deadline_ms(self._context, grace_ms, deferred)

    def schedules_to_extend(self, now_ms: int, limit: int | None = None) -> list[ScheduleNeed]:
        """Returns up to `limit` schedules in use that are running out of precomputed ticks, the most urgent first."""
        return self._context.ticks.needs(now_ms, limit)

    def schedules_to_replace(self, database: str, limit: int) -> list[ScheduleNeed]:
        """Returns up to `limit` schedules in use whose precomputed ticks are outdated.

        Ticks are outdated if they came from an older tz database release than `database`, or from an older version of a
        calendar.
        """
        return [self._context.ticks.need(number) for number in self._context.ticks.rules.outdated(database, limit)]

    def outdated_schedules(self, database: str) -> int:
        """Returns an upper bound on the number of schedules that `schedules_to_replace` can return."""
        return self._context.ticks.rules.outdated_count(database)

    def count_jobs(self) -> int:
        """Returns the number of stored jobs. In contrast, `counters.jobs` is the newest job's id."""
        return job_table.count(self._context.writer)

    def find_calendar(self, namespace: str, name: str) -> bytes | None:
        """Returns the stored row of a calendar, or None."""
        return self._context.writer.get(self._context.tables.calendars, keys.calendar(namespace, name))

    def reclaim_is_due(self, settings: RetentionSettings, now_ms: int) -> bool:
        """Whether a cheap check suggests that the Reclaim command would find expired rows."""
        return retention.is_due(self._context, settings, now_ms)

    def old_dead_letters(self, until_ms: int, start: bytes, limit: int) -> tuple[list[int], bytes]:
        """Finds unresolved dead letters that failed by `until_ms`; see `dead_letters.find_old`."""
        return dead_letters.find_old(self._context, until_ms, start, limit)

    def unverified_since_ms(self) -> int:
        """Returns when the last verification began, in which all nodes hash their whole state for comparison.

        Before the first verification, returns when the cluster was created or converted.
        """
        return int.from_bytes(
            self._context.writer.get(self._context.tables.meta, meta_keys.META_UNVERIFIED_SINCE) or b""
        )

    def interned_ahead_index(self) -> int:
        """Returns the index of the last entry that interned profiles for a coming batch, or 0."""
        return self._context.interned_ahead_index

    def sweep_is_due(self) -> bool:
        """Whether the Sweep command has work: some interned profile, schedule or name may have become unused."""
        return sweep.is_due(self._context)

    def profile(self, profile_id: int) -> command_pb2.Profile:
        """Returns the interned job settings with this id. Raises ImpossibleState if there are none."""
        return self._context.catalog.by_id([profile_id])[0].message
