"""The state machine: applies log entries to the store, the same on every replica.

It is a pure function of the store and the entry: no clock, no randomness, no evaluation of schedules. A command that
cannot be carried out changes nothing and yields Rejected. ImpossibleState and StoreCorrupt are raised: the node must
stop, since its state can no longer be trusted.
"""

from __future__ import annotations

import struct
from collections import ChainMap
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import ClockUnsure, ImpossibleState, InvalidField, OtherFormat, RaftschedError, StoreCorrupt
from raftsched.model.handler_sets import ANY_HANDLER, HandlerSet
from raftsched.model.retention import RetentionSettings
from raftsched.state.commands import announce, deadlines, pause_migration, retention, sweep, workflow_operations
from raftsched.state.commands.leadership import apply_membership
from raftsched.state.commands.lease import leasable_from_ms
from raftsched.state.commands.rewind.steps import begin_rewind
from raftsched.state.commands.table import COMPLETION_LISTENERS, TIMESTAMPED, function_of
from raftsched.state.context import ApplyContext
from raftsched.state.memory.access import AccessState
from raftsched.state.memory.catalog import decode_profile
from raftsched.state.memory.job_metrics import JobMetrics
from raftsched.state.memory.refusals import is_refusal
from raftsched.state.memory.ticks import ScheduleNeed
from raftsched.state.results import Effects, Rejected, Result
from raftsched.state.rules import audit
from raftsched.state.rules.alerts.immediate import raise_and_resolve
from raftsched.state.rules.dependencies import work_queue
from raftsched.state.rules.due_index import due, due_lanes
from raftsched.state.rules.executions import own_leases
from raftsched.state.rules.metrics import queue_history, stored_counts
from raftsched.state.rules.requests import pinned_names, request_ids
from raftsched.store import keys, rows
from raftsched.store.environment import CORRUPTION_ERRORS, Store, View
from raftsched.store.jobs.dependency_rows import WorkKind
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.store.meta.rewind_rows import RewindRow

_FATAL = (ImpossibleState, OtherFormat, StoreCorrupt)
# Reading a malformed row raises one of these. The cause is damage, or a fault of this program.
_UNREADABLE = (struct.error, UnicodeDecodeError, DecodeError, LookupError)
# A fencing token is the entry's index and, in its last bits, the command's position in the entry.
TOKEN_POSITION_BITS = 16
MAX_COMMANDS = 1 << TOKEN_POSITION_BITS
_DEPENDENCY_WORK_HANDLERS = {
    int(WorkKind.WORKFLOW_OPERATION): workflow_operations.advance,
    int(WorkKind.EARLIER_PAUSES): pause_migration.advance,
}
_POSITION = struct.Struct(">QQ")


class Machine:
    """Used on the core thread. Plain attributes, `profile` and `snapshot_to` may be used from any thread.

    `applied_index`, `applied_term`, `now_ms` (the replicated clock) and `digest` (16 bytes over all that was ever
    written, equal on all replicas at equal index) are as of the last entry applied, `committed_index` is the index that
    readers see; a power loss may undo the latest commit alone. `dirty_ops` counts the rows written since the last
    commit.
    """

    # The level of the state. Proposers use a new command or field only from its level on.
    level: int
    # The latest rewind of the replicated clock.
    rewind: RewindRow
    # PENDING executions in the ready queue, by queue.
    ready_by_queue: Mapping[str, int]
    # The node that dispatches each shard; 0: none yet.
    shard_owners: tuple[int, ...]
    # The open sessions. Other threads may look one up, but not walk through them.
    sessions: Mapping[int, rows.SessionRow]
    # How many jobs, executions, dead letters… there are.
    counters: meta_rows.StateRow
    # The index of the last entry that held a membership, and that membership; (0, b"") when there was none.
    membership: tuple[int, bytes]
    # The grants and the access mode.
    access: AccessState

    def __init__(self, store: Store, *, node_id: int) -> None:
        self._store = store
        self._node_id = node_id
        self.tally = JobMetrics()
        # Called on the core thread when `access` has changed.
        self.access_watchers: list[Callable[[], None]] = []
        self.dirty_ops = 0
        self._load()

    def _load(self) -> None:
        try:
            self._context = ApplyContext(self._store, self._node_id, self.tally)
        except (*CORRUPTION_ERRORS, *_UNREADABLE, ImpossibleState, StoreCorrupt) as error:
            raise StoreCorrupt(f"{self._store.path / 'data.mdb'} is damaged: {error}") from error
        state = self._context.state
        self.applied_index = self.committed_index = state.applied_index
        self.applied_term = state.applied_term
        self.now_ms = state.now_ms
        self.digest = state.digest
        self.counters = state
        self._publish()

    def _publish(self) -> None:
        """Flushes the changes that are kept in memory, so that reads see them."""
        context = self._context
        context.completion_listeners = COMPLETION_LISTENERS
        self.level = context.level
        self.rewind = context.rewind
        ready = context.ready.by_queue
        context.suspects.trim()
        with_suspects = {queue: count + ready.get(queue, 0) for queue, count in context.suspects.by_queue().items()}
        self.ready_by_queue = ChainMap(with_suspects, ready) if with_suspects else ready
        self.shard_owners = context.shard_owners
        self.queues = context.queues
        self.alerts, self.catalog = context.alerts, context.catalog
        self.sessions = context.sessions
        self.membership = context.membership
        if self.access_watchers and self.access is not context.access:
            self.access = context.access
            for notify in tuple(self.access_watchers):
                notify()
        self.access = context.access

    # --- changing ---

    def apply_entry(self, index: int, term: int, entry: bytes) -> Effects:
        """Applies the entry after the last one; b"" is one without commands.

        Raises ImpossibleState when the index is not the next one, or the store breaks the rules.
        """
        if index <= self.applied_index:
            raise ImpossibleState(f"entry {index} comes after entry {self.applied_index}")
        context = self._context
        effects = context.effects = Effects()
        context.index = index
        for position, command in enumerate(self._decode(entry)):
            # Larger than that of any earlier command, and its own: a session may get several blocks in one entry.
            context.token = index << TOKEN_POSITION_BITS | position
            self._apply_command(command, effects)
        if not context.graph.is_empty:
            self._advance_dependency_queue()
        if context.queues.outcomes:
            queue_history.count_outcomes(context)
        if context.feed.changes:
            stored_counts.apply_changes(context)
            raise_and_resolve(context)
            context.feed.append(index, context.now_ms)
        writer = context.writer
        state = context.state
        state.applied_index, state.applied_term, state.now_ms = index, term, context.now_ms
        state.digest = writer.take_digest(state.digest, _POSITION.pack(index, context.now_ms))
        self.applied_index, self.applied_term, self.now_ms, self.digest = index, term, state.now_ms, state.digest
        self.dirty_ops += writer.written_rows
        writer.written_rows = 0
        self._publish()
        return effects

    def _decode(self, entry: bytes) -> Sequence[bytes]:
        """The entry's commands; moves the clock, keeps a membership."""
        if not entry:
            return ()
        try:
            decoded = command_pb2.Entry.FromString(entry)
        except DecodeError:
            self._context.state.unintelligible += 1
            return ()
        if self._context.now_ms < decoded.now_ms < keys.MAX_MS:
            self._context.now_ms = decoded.now_ms
        elif decoded.rewinds and 0 < decoded.now_ms < self._context.now_ms and self._context.level >= levels.LEVEL_2:
            begin_rewind(self._context, decoded.now_ms)
        if decoded.membership:
            apply_membership(self._context, decoded.membership)
            announce.record_fulfilled(self._context, self._context.index << TOKEN_POSITION_BITS)
        # No leader makes such an entry; a command without a token of its own is not carried out.
        self._context.state.unintelligible += max(0, len(decoded.commands) - MAX_COMMANDS)
        return decoded.commands[:MAX_COMMANDS]

    def _apply_command(self, data: bytes, effects: Effects) -> None:
        context = self._context
        try:
            command = command_pb2.Command.FromString(data)
        except DecodeError:
            context.state.unintelligible += 1
            return
        name = command.WhichOneof("op")
        context.trace = command.trace
        context.is_own = command.origin == self._node_id and command.request != 0
        context.caller = command.audit.caller
        if command.request and (command.origin, command.request) in context.refusals:
            # This is a refused command's second copy: its caller has been told.
            return
        result: Result
        try:
            if name is None or (apply := function_of(name, context.level)) is None:
                context.state.unintelligible += 1
                raise InvalidField("names no operation of this level", field="op")
            if name in TIMESTAMPED and command.clock_epoch < context.rewind.epoch:
                raise ClockUnsure("The cluster's clock was set back while the request was on its way; try again.")
            if command.audit.action and context.level >= levels.LEVEL_2:
                apply = partial(audit.apply_recorded, command, apply)
            if command.session and context.level >= levels.LEVEL_3:
                apply = partial(own_leases.apply_for_session, command.session, apply)
            if command.HasField("naming") and context.level >= levels.LEVEL_2:
                apply = partial(pinned_names.apply_named, command.naming, apply)
            if command.HasField("once"):
                result = request_ids.apply_once(command.once, apply, context, getattr(command, name))
            else:
                result = apply(context, getattr(command, name))
        except _FATAL:
            raise
        except CORRUPTION_ERRORS as error:
            raise StoreCorrupt(f"{self._store.path / 'data.mdb'} is damaged: {error} in {name}") from error
        except _UNREADABLE as error:
            raise ImpossibleState(f"{name} met a row in {self._store.path} that it cannot read: {error!r}") from error
        except RaftschedError as error:
            result = Rejected(error)
        if command.request and is_refusal(result):
            context.refusals.remember(context.now_ms, command.origin, command.request)
        if context.is_own:
            effects.results.append((command.request, result))

    def _advance_dependency_queue(self) -> None:
        try:
            work_queue.advance(self._context, _DEPENDENCY_WORK_HANDLERS)
        except CORRUPTION_ERRORS as error:
            raise StoreCorrupt(f"{self._store.path / 'data.mdb'} is damaged: {error} in a graph") from error
        except _UNREADABLE as error:
            raise ImpossibleState(f"a graph met a row in {self._store.path} that cannot be read: {error!r}") from error

    def commit(self) -> None:
        """Writes everything applied since the last commit to disk, with its index and digest, in one transaction.

        Raises StoreCorrupt; a disk's error, such as a full disk, passes through.
        """
        context = self._context
        try:
            # This row bypasses the digest, because it holds the digest.
            self._store.write.put(meta_keys.META_STATE, context.state.pack(), db=context.tables.meta)
            self._store.commit()
        except CORRUPTION_ERRORS as error:
            raise StoreCorrupt(f"{self._store.path / 'data.mdb'} is damaged: {error} in a commit") from error
        self.committed_index = self.applied_index
        self.dirty_ops = 0
        context.catalog.trim()

    def install_snapshot(self, path: Path) -> None:
        """Replaces the whole state by a file that `snapshot_to` made; the file is used up.

        Raises StoreCorrupt when the file is damaged, and the state is then that of the last commit.
        """
        try:
            self._store.install(path)
        finally:
            self._store.abort()
            self.dirty_ops = 0
            self._load()

    def close(self) -> None:
        """Closes the store; uncommitted entries are applied again from the log at the next start."""
        self._store.close()

    # --- reading ---

    def view(self) -> View:
        """A short-lived view of all applied entries, committed or not. Only for the core thread."""
        return self._context.writer.view()

    def snapshot_to(self, path: Path) -> tuple[int, int, bytes]:
        """Writes a copy of the committed state to a new file, and returns its (index, term, digest). Any thread."""
        state = self._store.copy_to(path)
        return state.applied_index, state.applied_term, state.digest

    def next_due_ms(self, shards: Sequence[int]) -> int | None:
        """When the earliest due row of these shards is due; None when there is none."""
        return due.next_due_ms(self._context, shards)

    def scan_due(self, start: bytes, until_ms: int, limit: int) -> due_lanes.DueLanes:
        """The due rows of one shard from the key `start` on, up to that time, and the lanes that they will be ready in.

        The clock does not matter. Costs about a microsecond a row.
        """
        return due_lanes.scan(self._context, start, until_ms, limit)

    def mixed_heads(self, queue: bytes, most: int) -> list[tuple[int, bytes]]:
        """See MixedLanes.heads."""
        return self._context.ready.mixed_heads(queue, most)

    def ready_lanes(self, queue: str) -> Mapping[str, Collection[bytes]]:
        """See WorkerGroupLanes.by_handler."""
        return self._context.ready.lanes_by_handler(queue)

    def ready_in(self, lane: bytes) -> int:
        """Executions that are ready in a lane."""
        return self._context.ready.count(lane)

    @property
    def has_full_lane(self) -> bool:
        """Whether in some lane so much is ready that others should not wait until all of it that is due is."""
        return self._context.ready.has_full_lane

    def served_queues(self) -> Collection[str]:
        """The queues that some open session serves."""
        return self._context.worker_groups.queues

    def take_filled_queues(self) -> Collection[str]:
        return self.queues.take_filled()

    def worker_groups_of(self, queue: str) -> Sequence[HandlerSet]:
        """The different sets of handlers with which open sessions serve a queue. Any thread."""
        return self._context.worker_groups.serving(queue)

    def handlers_of(self, session: int) -> HandlerSet:
        """The handlers whose executions a session is leased. Any thread."""
        return self._context.worker_groups.handlers_of(session)

    def leasable(self, queue: str, handlers: HandlerSet = ANY_HANDLER) -> int:
        """Ready executions of these handlers that no limit is known to hold back, without suspects."""
        return self._context.ready.leasable(queue, handlers)

    def leased_under(self, slot: int) -> int:
        """The executions that count against a limit's concurrency now. Any thread."""
        return self._context.limits.leased(slot)

    def has_suspects(self) -> bool:
        """Whether executions that may kill their workers are ready or leased; sessions of a crew then differ."""
        return bool(self._context.suspects)

    def suspects_for(self, queue: str, handlers: HandlerSet) -> int:
        """Ready suspects that workers with these handlers may ask for."""
        return self._context.suspects.wanted_by(queue, handlers)

    def leasable_from_ms(self, session: int, queue: str) -> int | None:
        """When to ask for a queue's executions for one session; None: not before something is applied."""
        return leasable_from_ms(self._context, session, queue)

    def is_shared(self, queue: str) -> bool:
        """Whether a queue in which something became ready ever had jobs of more than one lane."""
        return self._context.ready.is_shared(queue)

    def refill_ms(self, queue: str, handlers: HandlerSet = ANY_HANDLER) -> int | None:
        """When a rate that holds executions of the queue back lets the next one through; None: none does."""
        return self._context.ready.refill_ms(queue, handlers)

    def next_deadline_ms(self) -> int | None:
        """When Tick has something to do: a session's expiry or a run timeout (not before the floor), starved jobs."""
        return deadlines.next_deadline_ms(self._context)

    def schedules_to_extend(self, now_ms: int, limit: int | None = None) -> list[ScheduleNeed]:
        """Up to `limit` schedules in use whose tick tables have little future left, the most urgent first."""
        return self._context.ticks.needs(now_ms, limit)

    def schedules_to_replace(self, database: str, limit: int) -> list[ScheduleNeed]:
        """Up to `limit` schedules in use whose ticks another release of the tz database or older calendars gave."""
        return [self._context.ticks.need(number) for number in self._context.ticks.rules.outdated(database, limit)]

    def outdated_schedules(self, database: str) -> int:
        """How many schedules_to_replace has in all, at most."""
        return self._context.ticks.rules.outdated_count(database)

    def count_jobs(self) -> int:
        """The present number of jobs; `counters` says how many there ever were."""
        return self._context.writer.entries(self._context.tables.jobs)

    def find_calendar(self, namespace: str, name: str) -> bytes | None:
        """The row of a calendar."""
        return self._context.writer.get(self._context.tables.calendars, keys.calendar(namespace, name))

    def reclaim_is_due(self, settings: RetentionSettings, now_ms: int) -> bool:
        """Whether Reclaim has something to do, as far as a quick look tells."""
        return retention.is_due(self._context, settings, now_ms)

    def unverified_since_ms(self) -> int:
        """The time of the last verification, or else of the rise to level 2; 0 at level 1."""
        return int.from_bytes(
            self._context.writer.get(self._context.tables.meta, meta_keys.META_UNVERIFIED_SINCE) or b""
        )

    def sweep_is_due(self) -> bool:
        """Whether profiles, schedules or names may have lost their last user."""
        return sweep.is_due(self._context)

    def profile(self, profile_id: int) -> command_pb2.Profile:
        """An interned profile. Any thread. Raises ImpossibleState when there is none."""
        cached = self._context.catalog.cached_profile(profile_id)
        if cached is not None:
            return cached.message
        with self._store.read() as view:
            value = view.get(view.tables.profiles, keys.pack_small_id(profile_id))
        if value is None:
            raise ImpossibleState(f"there is no profile {profile_id}")
        return decode_profile(profile_id, value).message
