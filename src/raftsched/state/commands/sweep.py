"""Applies Sweep, an incremental mark-and-sweep garbage collector for interned rows.

Profiles (shared job settings), schedules and names are interned: stored once and referred to by id. Reference counting
would cost a write at every firing. Instead, a sweep scans all rows that can refer to an interned row, marks the ids
that it finds, and then removes the unmarked rows. Other commands run between its slices, which is safe because:

* Interning marks the id that it returns (catalog.py), so a reference in a part that was already scanned is not missed.
* A profile's id is copied only into tables that are scanned later, where the sweep still finds it: from jobs and
  backfills to overlap queues, and from there to executions. Replaying a dead letter copies an id in the other
  direction, and therefore marks it (`start` in overlap.py).
* A late command that refers to a removed schedule finds nothing, even if its id is reused (`Catalog.schedule_for`).
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace

import lmdb

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands import declare_tasks
from raftsched.state.context import ApplyContext
from raftsched.state.results import Reclaimed
from raftsched.state.scheduler.limits import handler_slot, key_slot, queue_slot, tenant_slot
from raftsched.store import keys, rows
from raftsched.store.cursors import seek_before
from raftsched.store.files import large_values
from raftsched.store.jobs import job_table, profile_rows
from raftsched.store.jobs.backfill_rows import BackfillRow, backfill_key
from raftsched.store.meta import meta_keys, sweep_rows
from raftsched.store.meta.sweep_rows import PROFILE, SCHEDULE, SweepRow
from raftsched.store.queues import lane_keys

# The most work that one command does. The unit is the read of one short row, about a microsecond.
MAX_WORK = 20_000
_BYTES_PER_UNIT = 2_048
# The units of work that checking and removing one interned row costs.
_REMOVAL = 10
_ANY_KEY = (b"\x00", b"\xff" * keys.ID_BYTES)
_LIMIT_SLOTS = {
    keys.QUEUE: queue_slot,
    keys.TENANT: tenant_slot,
    keys.HANDLER: handler_slot,
    keys.CONCURRENCY_KEY: key_slot,
}
# List calls filter by these kinds of name. Removed names are remembered, so that a call can distinguish a name that is
# no longer used from a typo.
_FILTER_KINDS = (keys.NAMESPACE, keys.QUEUE, keys.HANDLER)

_Row = tuple[bytes, bytes]


@dataclass(slots=True)
class _Slice:
    """The remaining budget and the progress of one Sweep command."""

    work_left: int
    removed: int = 0
    # The key at which the current phase resumes; None if the phase is complete.
    following: bytes | None = None

    def take(self, found: Iterable[_Row], last: bytes, work_per_row: int) -> list[_Row]:
        """Returns rows of `found` up to the key `last`, until the budget is spent. Sets `following`."""
        taken, work_left, self.following = [], self.work_left, None
        for key, value in found:
            if key > last:
                break
            if work_left <= 0:
                self.following = key
                break
            work_left -= work_per_row + len(value) // _BYTES_PER_UNIT
            taken.append((key, value))
        self.work_left = work_left
        return taken


@dataclass(frozen=True, slots=True)
class _Phase:
    """One phase of a sweep: `visit` gets the rows of `table` whose keys are in the half-open range `key_range`."""

    table: str
    visit: Callable[[ApplyContext, list[_Row], _Slice], None]
    key_range: tuple[bytes, bytes] = _ANY_KEY
    removes: bool = False


def apply_sweep(context: ApplyContext, command: command_pb2.Sweep) -> Reclaimed:
    """Continues the current sweep, or starts a new one if there may be garbage.

    That is the case if a reference to an interned row has been dropped since the previous sweep began.
    """
    marks = context.catalog.marks
    work = _Slice(min(command.limit, MAX_WORK))
    if marks.position is None and marks.is_empty and not marks.is_swept:
        marks.set_swept()
        marks.move_to(_beginning(context, 0))
        # A stopping handler may outlast its execution. One that is added during the sweep marks its own profile.
        marks.keep_profiles(context.limits.stopping_profiles)
    while marks.position is not None and work.work_left > 0:
        marks.move_to(_advance(context, marks.position, work))
    if marks.position is None:
        marks.clear_some(work.work_left)
    return Reclaimed(work.removed, done=marks.position is None and marks.is_empty)


def is_due(context: ApplyContext) -> bool:
    """Whether Sweep has something to do."""
    marks = context.catalog.marks
    if marks.position is not None or not marks.is_empty:
        return True
    return not marks.is_swept and context.writer.has_rows(context.tables.interned)


def _advance(context: ApplyContext, position: SweepRow, work: _Slice) -> SweepRow | None:
    phase = _PHASES[position.phase]
    if phase.removes or not _is_all_marked(context):
        found = _scan(context, getattr(context.tables, phase.table), position.first)
        phase.visit(context, work.take(found, position.last, _REMOVAL if phase.removes else 1), work)
        if work.following is not None:
            return replace(position, first=work.following)
    return _beginning(context, position.phase + 1) if position.phase + 1 < len(_PHASES) else None


def _beginning(context: ApplyContext, number: int) -> SweepRow:
    """Returns the initial position of a phase, with the key at which the phase will end.

    That is the table's current last key, so the phase ends however fast the table grows.
    """
    phase = _PHASES[number]
    table = getattr(context.tables, phase.table)
    if table is context.tables.executions:
        return SweepRow(number, keys.NO_EXECUTION, keys.pack_id(context.state.executions))
    first, end = phase.key_range
    cursor = context.writer.cursor(table)
    has_rows = seek_before(cursor, end)
    return SweepRow(number, first, cursor.key() if has_rows else b"")


def _scan(context: ApplyContext, table: lmdb._Database, first: bytes) -> Iterator[_Row]:
    if table is context.tables.executions:
        return context.executions.scan(first, needs_tails=False)
    if table is context.tables.jobs:
        return job_table.scan(context.writer, first)
    cursor = context.writer.cursor(table)
    if table is context.tables.extras:
        return _without_payloads(cursor, first)
    return cursor.iternext() if cursor.set_range(first) else iter(())


def _without_payloads(cursor: "lmdb.Cursor[bytes]", first: bytes) -> Iterator[_Row]:
    """Yields the rows of `extras` with only what `_mark_overlap_queues` needs of their values."""
    part = large_values.of(cursor).part
    for key in cursor.iternext(values=False) if cursor.set_range(first) else ():
        yield key, part(0, rows.WAITING.size) if key[keys.ID_BYTES] == keys.EXTRA_WAITING else b""


def _is_all_marked(context: ApplyContext) -> bool:
    """Whether every profile and schedule is marked, so that the remaining marking phases can be skipped.

    Millions of jobs often share a few profiles, which the first rows already refer to.
    """
    marks, entries, tables = context.catalog.marks, context.writer.entries, context.tables
    return (marks.count(PROFILE), marks.count(SCHEDULE)) == (entries(tables.profiles), entries(tables.schedules))


# --- marking ---


def _mark_jobs(context: ApplyContext, found: list[_Row], _work: _Slice) -> None:
    for kind, column in ((PROFILE, rows.JOB_PROFILE), (SCHEDULE, rows.JOB_SCHEDULE)):
        context.catalog.marks.keep(kind, map(keys.unpack_small_id, {job_row[column] for _, job_row in found}))


def _mark_backfills(context: ApplyContext, found: list[_Row], _work: _Slice) -> None:
    context.catalog.marks.keep(PROFILE, [BackfillRow.unpack(value).profile for _, value in found])


def _mark_overlap_queues(context: ApplyContext, found: list[_Row], _work: _Slice) -> None:
    waiting = (rows.WAITING.unpack_from(value) for key, value in found if key[keys.ID_BYTES] == keys.EXTRA_WAITING)
    context.catalog.marks.keep(PROFILE, [profile for _, _, profile in waiting])


def _mark_executions(context: ApplyContext, found: list[_Row], _work: _Slice) -> None:
    profile_keys = {execution_row[rows.EXECUTION_PROFILE] for _, execution_row in found}
    context.catalog.marks.keep(PROFILE, map(keys.unpack_small_id, profile_keys))


def _mark_leases(context: ApplyContext, found: list[_Row], _work: _Slice) -> None:
    context.catalog.marks.keep(PROFILE, [one for _, value in found for one in rows.LeaseRow.unpack(value).profiles])


# --- removing ---


def _remove_profiles(context: ApplyContext, found: list[_Row], work: _Slice) -> None:
    """Removes the unmarked profiles, and marks the names and settings that the remaining profiles use."""
    catalog = context.catalog
    names = []
    for key, value in found:
        if catalog.marks.has(PROFILE, keys.unpack_small_id(key)):
            names.append(profile_rows.references(context.writer, value))
        else:
            catalog.remove_profile(key, value)
            work.removed += 1
    for column, kind in enumerate(profile_rows.REFERENCE_KINDS):
        catalog.marks.keep(kind, {numbers[column] for numbers in names})


def _remove_schedules(context: ApplyContext, found: list[_Row], work: _Slice) -> None:
    """Removes the unmarked schedules with their ticks. A long list of ticks takes several slices.

    A new job may use the schedule between two slices, when some ticks are already gone. That is safe, because the
    command that creates the job supplies a fresh list of ticks.
    """
    ticks_left = max(0, work.work_left) + _REMOVAL * len(found)
    for key, value in found:
        number = keys.unpack_small_id(key)
        if context.catalog.marks.has(SCHEDULE, number):
            continue
        removed = context.ticks.remove_some(number, ticks_left)
        work.removed += removed
        work.work_left -= removed
        ticks_left -= removed
        if not ticks_left:
            work.following = key
            return
        context.catalog.remove_schedule(key, value)
        work.removed += 1


def _remove_names(context: ApplyContext, found: list[_Row], work: _Slice) -> None:
    removed_names, queues, slots = [], [], set()
    for key, value in found:
        kind, number = keys.unpack_interned_text(key)
        slot = _LIMIT_SLOTS[kind](number) if kind in _LIMIT_SLOTS else 0
        if context.limits.refers_to(slot) or context.catalog.marks.has(kind, number):
            continue
        if slot in context.limits.tenant_buckets or slot in context.limits.key_buckets:
            # Under a new id, the name would start with a full bucket.
            context.writer.put(context.tables.meta, sweep_rows.META_AWAITS_BUCKET, b"")
            continue
        context.catalog.remove_name(kind, number, value)
        slots.add(slot)
        work.removed += 1
        if kind in _FILTER_KINDS:
            removed_names.append(keys.interned(kind, value.decode()))
        if kind == keys.QUEUE:
            queues.append(value.decode())
        elif kind == keys.NAMESPACE:
            declare_tasks.forget_if_unused(context, value.decode())
    if slots:
        context.limits_eased(context.circuit_rules.on_names_freed(context, slots))
    if queues:
        context.queues.forget(queues)
        context.ready.forget_queues(queues)
        context.suspects.forget_queues(queues)
    if removed_names:
        before = context.writer.get(context.tables.meta, sweep_rows.META_RETIRED)
        context.writer.put(context.tables.meta, sweep_rows.META_RETIRED, sweep_rows.with_retired(before, removed_names))


def _remove_round_robin_cursors(context: ApplyContext, found: list[_Row], work: _Slice) -> None:
    """Removes the stored round-robin positions of queues and tenants that no longer exist."""
    for key, _ in found:
        prefix = key.removeprefix(meta_keys.meta_cursor(b""))
        names = [keys.interned_text(keys.QUEUE, lane_keys.lane_queue(prefix))]
        if tenant := prefix[lane_keys.PRIORITY_PREFIX_BYTES : lane_keys.TENANT_QUEUE_BYTES]:
            names.append(keys.interned_text(keys.TENANT, keys.unpack_small_id(tenant)))
        if len(context.writer.get_many(context.tables.interned, names)) < len(names):
            context.writer.delete(context.tables.meta, key)
            work.removed += 1


# The stored position refers to a phase by its index in this tuple, so the order must not change.
_PHASES = (
    _Phase("jobs", _mark_jobs),
    _Phase("backfills", _mark_backfills, (backfill_key(0), backfill_key(keys.MAX_ID))),
    _Phase("extras", _mark_overlap_queues),
    _Phase("executions", _mark_executions),
    _Phase("leases", _mark_leases),
    _Phase("profiles", _remove_profiles, removes=True),
    _Phase("schedules", _remove_schedules, removes=True),
    _Phase("interned", _remove_names, (keys.interned_text(0, 0), keys.LAST_ID), removes=True),
    _Phase(
        "meta",
        _remove_round_robin_cursors,
        (meta_keys.meta_cursor(b""), meta_keys.meta_cursor(keys.LAST_ID)),
        removes=True,
    ),
)
