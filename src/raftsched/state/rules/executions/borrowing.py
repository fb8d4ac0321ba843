"""Lets a ready parent *borrow* the place of a running descendant under a full concurrency limit.

Otherwise hung children could fill their tenant's limit, and the parent could never run to cancel them. A
concurrency key is never borrowed, because applications use it as a lock.

A parent that becomes ready while it has unfinished children waits in its lane like any execution, and gets a timer. If
the timer finds a full limit, and a leased descendant under each full limit, it moves the parent to a ready queue that
ignores concurrency limits (model/suspicion.py). A lease from that queue checks again, because other executions may have
taken the descendants' places since. Ordinary leases know nothing of this.
"""

from collections.abc import Iterator, Mapping, Sequence, Set

import numpy as np

from raftsched.model.suspicion import BORROWS, is_suspect
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.scheduler.limits import lendable_slots
from raftsched.store import arrays, keys, rows
from raftsched.store.executions import families
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import key_holders

# The most timers that one command handles. They share one scan of the lease blocks.
TIMERS_AT_ONCE = 200
# A timer's period doubles from the first value to the second.
_FIRST_PERIOD_MS, _LONGEST_PERIOD_MS = 1_000, 64_000
# A leased parent keeps its timer, because its worker may release it.
_WATCHED = (ExecutionState.PENDING, ExecutionState.LEASED)


def watch(context: ApplyContext, executions: Sequence[int]) -> None:
    """Sets a timer for each of these newly ready executions that has unfinished children."""
    if context.writer.has_rows(context.tables.families):
        for execution, family in families.among_executions(context.writer, executions):
            if family.replaying or any(spawn.unfinished for spawn in families.spawns(context.writer, family.id)):
                _set_timer(context, execution, _FIRST_PERIOD_MS)


def _set_timer(context: ApplyContext, execution: int, period_ms: int) -> None:
    """Timers expire at multiples of their periods, so those of many parents share a command."""
    timer_key = keys.deadline(keys.BORROWING, (context.now_ms // period_ms + 1) * period_ms, execution)
    context.writer.put(context.tables.deadlines, timer_key, keys.pack_id(period_ms))


def on_timers(context: ApplyContext, timer_keys: Sequence[bytes]) -> None:
    """Moves the timers' parents into or out of the ready queue of borrowers, and sets their next timers."""
    writer, table = context.writer, context.tables.deadlines
    ready: dict[int, bytes] = {}
    for timer_key, period in zip(timer_keys, writer.get_all(table, timer_keys), strict=True):
        writer.delete(table, timer_key)
        _, _, execution, _ = keys.unpack_deadline(timer_key)
        execution_row = context.executions.get(keys.pack_id(execution))
        if execution_row is None or (status := execution_row[rows.EXECUTION_STATUS]) not in _WATCHED:
            continue
        _set_timer(context, execution, min(2 * keys.unpack_id(period), _LONGEST_PERIOD_MS))
        if status == ExecutionState.PENDING and not is_suspect(execution_row[rows.EXECUTION_SUSPICION]):
            ready[execution] = execution_row
    profiles = {execution: context.catalog.profile(row[rows.EXECUTION_PROFILE]) for execution, row in ready.items()}
    full = {
        one: context.limits.full_slots(profile) for one, profile in profiles.items() if _is_served(context, profile)
    }
    admitted = _admitted(context, {execution: slots for execution, slots in full.items() if slots})
    for execution, execution_row in ready.items():
        before = execution_row[rows.EXECUTION_SUSPICION]
        if (after := before | BORROWS if execution in admitted else before & ~BORROWS) != before:
            moved = rows.changed_execution(execution_row, suspicion=after)
            context.executions.put(keys.pack_id(execution), moved, same_state=True)
            context.ready_for(before).remove(execution, profiles[execution])
            context.ready_for(after).add_each({execution: profiles[execution]})


def confirm(context: ApplyContext, execution: int) -> bool:
    """Returns whether a borrower that a lease has taken may still start. If not, it goes back to its lane."""
    (execution_row,) = context.executions.get_all([execution_key := keys.pack_id(execution)])
    plain = rows.changed_execution(execution_row, suspicion=execution_row[rows.EXECUTION_SUSPICION] & ~BORROWS)
    context.executions.put(execution_key, plain, same_state=True)
    profile = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
    if _admitted(context, {execution: context.limits.full_slots(profile)}):
        return True
    context.ready.add_each({execution: profile})
    return False


def _is_served(context: ApplyContext, profile: Profile) -> bool:
    """Whether a worker could lease it. Leases cost more while any borrower is ready, so none should stay for long."""
    settings = profile.message
    groups = () if settings.queue in context.queues.pauses else context.worker_groups.serving(settings.queue)
    return any(handlers.takes(settings.handler, settings.namespace) for handlers in groups)


def _admitted(context: ApplyContext, full: Mapping[int, Set[int]]) -> set[int]:
    """Takes the slots of each parent's full limits. Returns the parents with a leased descendant under all of them."""
    lacking = {execution: set(slots) for execution, slots in full.items()}
    wanted = {slot for slots in full.values() for slot in slots}
    for slot, jobs in (*_leased_jobs(context, wanted), *_stopping_jobs(context, wanted)):
        for ancestor in _ancestors(context, jobs):
            if ancestor in lacking:
                lacking[ancestor].discard(slot)
    return {execution for execution, slots in lacking.items() if not slots}


def _leased_jobs(context: ApplyContext, slots: Set[int]) -> Iterator[tuple[int, list[int]]]:
    """Yields each slot with the ascending jobs of its leased executions. Reads only the lease blocks that have any."""
    if not (slots and context.state.leased):
        return
    writer, wanted = context.writer, arrays.ints(sorted(slots))
    blocks = [rows.LeaseRow.unpack(value) for _, value in writer.cursor(context.tables.leases)]
    profiles = arrays.ints(sorted({profile for block in blocks for profile in block.profiles}))
    matches = np.isin(lendable_slots(context.catalog.columns(profiles)), wanted).any(axis=0)
    relevant = set(profiles[matches].tolist())
    ids = arrays.unpack(b"".join(block.executions for block in blocks if not relevant.isdisjoint(block.profiles)))
    writer.written_rows += len(blocks)
    if not len(ids):
        return
    leased = context.executions.read(np.sort(ids))
    yield from _jobs_by_slot(context, leased, slots)


def _stopping_jobs(context: ApplyContext, slots: Set[int]) -> Iterator[tuple[int, list[int]]]:
    """Like `_leased_jobs`, for the handlers that still run after a cancel or a run timeout."""
    if slots and context.limits.stopping_profiles:
        ids = sorted({one.execution for one in key_holders.handlers(context.writer) if one.profile})
        context.writer.written_rows += len(ids)
        if stopping := context.executions.find(arrays.ints(ids))[0]:
            yield from _jobs_by_slot(context, stopping, slots)


def _jobs_by_slot(context: ApplyContext, batch: ExecutionBatch, slots: Set[int]) -> Iterator[tuple[int, list[int]]]:
    for column in lendable_slots(context.catalog.columns(batch["profile"])):
        for slot in slots & set(column.tolist()):
            yield slot, np.sort(batch["job"][column == slot]).tolist()


def _ancestors(context: ApplyContext, jobs: Sequence[int]) -> Iterator[int]:
    """Yields the executions from which these ascending jobs descend."""
    writer = context.writer
    while jobs:
        ids = {children.family for children, _ in families.ranges_among(writer, jobs)}
        parents = [families.get(writer, family) for family in ids]
        writer.written_rows += len(parents)
        yield from (parent.execution for parent in parents)
        jobs = sorted(parent.job for parent in parents)
