"""Keeps keys taken while work continues after its execution has ended.

There are two kinds of *holders* (store/jobs/key_holders.py). A waiting job is deferred while its key has a holder,
except that a replay does not wait for the children that it takes over.

A *stopping handler* holds its places in limits, its job's overlap policy, its concurrency key and the job key of its
tree. It is added at a cancel or a run timeout (executions/stopping_handlers.py). It ends when the worker reports an
outcome or a release, when a heartbeat no longer lists its lease, with the session, or at the first heartbeat after
`until_ms`. A session without heartbeats ends, so that bound needs no timer.

A *family* holds the job key of its tree if its parent has ended, until no child is unfinished. That covers every
descendant: an unfinished job is the root, or the child of an unfinished parent, or the child of a holder.
"""

from collections.abc import Callable, Container, Sequence
from itertools import filterfalse, islice

import numpy as np

from raftsched.model.limits import STOP_WAIT_MAX_MS
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.rules.executions import retries
from raftsched.state.rules.executions.reports import ReportedLeaseBlock
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.job_keys import places
from raftsched.state.rules.occurrences import deferral
from raftsched.state.rules.row_budget import Budget
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.executions import families, winding_down
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.families import Family
from raftsched.store.jobs import key_holders
from raftsched.store.jobs.key_holders import StoppingHandler

# The most families that one cancel reaches in a tree whose root retention has removed.
_MAX_ROOTLESS_FAMILIES = 100


# --- stopping handlers ---


def on_reports(
    context: ApplyContext, blocks: Sequence[ReportedLeaseBlock], accepted: ExecutionBatch, stale: Sequence[int]
) -> None:
    """Ends the stopping handlers in an Ack, a Fail or a Release. Their reports are stale, or look like repeats."""
    if not context.writer.has_rows(context.tables.key_holders):
        return
    ids = arrays.unpack(b"".join([block.executions for block in blocks]))
    if not (others := dict.fromkeys([*stale, *id_columns.unpack_ids(arrays.pack(ids[~np.isin(ids, accepted.ids)]))])):
        return
    reported = {(block.token, one) for block in blocks for one in id_columns.unpack_ids(block.executions)}
    found = [one for execution in others for one in key_holders.handlers_of(context.writer, execution)]
    _end_handlers(context, [one for one in found if (one.token, one.execution) in reported])


def on_heartbeat(context: ApplyContext, session: int, tokens: bytes, leased_before_ms: int, budget: Budget) -> None:
    """`tokens` are those that the worker holds. A lease from `leased_before_ms` on may still be on its way."""
    if not context.writer.has_rows(context.tables.key_holders):
        return
    listed, now_ms = set(id_columns.unpack_ids(tokens)), context.now_ms
    for one in list(key_holders.handlers(context.writer, session)):
        if budget.is_spent:
            return
        if one.until_ms <= now_ms or (one.token not in listed and one.leased_ms < leased_before_ms):
            _end_handlers(context, [one])
        elif one.until_ms > now_ms + STOP_WAIT_MAX_MS:
            # The clock was rewound.
            moved = one._replace(leased_ms=min(one.leased_ms, now_ms), until_ms=now_ms + STOP_WAIT_MAX_MS)
            key_holders.put(context.writer, moved.rows())


def end_session(
    context: ApplyContext, session: int, budget: Budget, is_kept: Callable[[StoppingHandler], bool]
) -> bool:
    """Ends the session's stopping handlers that are not kept. Returns False if the budget ran out first."""
    for one in list(filterfalse(is_kept, key_holders.handlers(context.writer, session))):
        if budget.is_spent:
            return False
        _end_handlers(context, [one])
    return True


def end_handlers_of(context: ApplyContext, execution: int, session: int) -> None:
    found = key_holders.handlers_of(context.writer, execution)
    _end_handlers(context, [one for one in found if one.session == session])


def _end_handlers(context: ApplyContext, stopped: Sequence[StoppingHandler]) -> None:
    context.accounts.settle_stopped(stopped, context.now_ms)
    for one in stopped:
        context.writer.delete_many(context.tables.key_holders, [*one.rows()])
        _leave_overlap_policies(context, one)
        if not any(key_holders.handlers_of(context.writer, one.execution)):
            winding_down.on_handlers_stopped(context.writer, one.execution)
        if (one.profile or one.concurrency_key) and _has_outlasted_its_row(context, one):
            # Only this handler may have kept the sweep from removing its profile, or the key's name.
            context.catalog.marks.note_reference_dropped()
    if stopped:
        context.limits_eased(context.limits.count_stopping(stopped, -1))
    places.move_up(context, {key_holders.digest_of(one.root) for one in stopped if one.root})


def _leave_overlap_policies(context: ApplyContext, handler: StoppingHandler) -> None:
    if context.deferring and (packed_jobs := key_holders.jobs_of(context.writer, handler.attempt)):
        for packed_job in packed_jobs:
            context.writer.delete_many(context.tables.key_holders, [*key_holders.job_rows(packed_job, handler.attempt)])
            deferral.recheck(context, packed_job)
        retries.on_handler_stopped(context, handler)


def _has_outlasted_its_row(context: ApplyContext, handler: StoppingHandler) -> bool:
    """Whether the handler's execution is gone, or has got another profile."""
    execution_row = context.executions.get(keys.pack_id(handler.execution))
    return execution_row is None or handler.profile not in (0, rows.number_at(execution_row, rows.EXECUTION_PROFILE))


# --- families ---


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, status: ExecutionState) -> None:
    """Must run before the jobs leave their places. A parent succeeds only after its last child has ended."""
    if status != ExecutionState.SUCCEEDED:
        for _, family in families.among_executions(context.writer, ended.batch.ids.tolist()):
            hold_for_children(context, family)


def hold_for_children(context: ApplyContext, family: Family) -> None:
    """Lets the family of an ended parent hold its tree's job key, if it has children."""
    if family.children and (root := key_holders.root_of(context.writer, family.job)):
        key_holders.put(context.writer, key_holders.family_rows(family.id, root))
        families.recheck_later(context.writer, family.id)


def on_replayed(context: ApplyContext, job: int) -> None:
    """Lets the replayed child of an ended parent hold its tree's job key. Call after the families are updated.

    The key's waiting job is deferred again if it must be. A job that has begun continues.
    """
    if not (root := key_holders.root_of(context.writer, job)):
        return
    if siblings := families.range_of(context.writer, job):
        family = families.get(context.writer, siblings.family)
        parent = context.executions.get(keys.pack_id(family.execution))
        if parent and parent[rows.EXECUTION_STATUS] in IS_TERMINAL:
            key_holders.put(context.writer, key_holders.family_rows(family.id, root))
    _defer_waiting_job(context, root)


def _defer_waiting_job(context: ApplyContext, root: key_holders.Root) -> None:
    if waiting := places.waiting_job(context, key_holders.digest_of(root)):
        places.admit_one(context, waiting)


def recheck(context: ApplyContext, family: int) -> None:
    """Frees the job key that the family holds, if its children have all ended."""
    if root := key_holders.held_by(context.writer, family):
        spawns = families.spawns(context.writer, family)
        context.writer.written_rows += len(spawns)
        if any(spawn.unfinished for spawn in spawns):
            # The job may be ready, if the tree's root ended under an earlier release, which did not hold the key.
            _defer_waiting_job(context, root)
        else:
            end_family(context, family)


def end_family(context: ApplyContext, family: int) -> None:
    """Frees the job key that the family holds, if any. Also call it before the family's rows are deleted."""
    if root := key_holders.held_by(context.writer, family):
        context.writer.delete_many(context.tables.key_holders, [*key_holders.family_rows(family, root)])
        places.move_up(context, [key_holders.digest_of(root)])


def cancellable(context: ApplyContext, digest: bytes, unfinished: Container[int]) -> list[Family]:
    """Returns the families whose cancel ends the work below the key's ended jobs. `unfinished` has its other jobs."""
    writer, found = context.writer, []
    for job in key_holders.holding_jobs(writer, digest):
        below = key_holders.holders_below(writer, digest + keys.pack_id(job), key_holders.FAMILY)
        if job not in unfinished and (holding := list(islice(below, _MAX_ROOTLESS_FAMILIES))):
            own = [one for one in families.of_job(writer, job) if context.executions.get(keys.pack_id(one.execution))]
            found += own or [families.get(writer, family) for family in holding]
    return [family for family in found if not family.cancelled]
