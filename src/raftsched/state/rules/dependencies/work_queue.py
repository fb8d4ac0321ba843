"""Propagates job outcomes through dependency graphs, in bounded slices from a stored FIFO, the dependency work queue.

One outcome can affect any number of downstreams, so the command that finishes an execution only appends a Work item to
the queue. At the end of each log entry, `advance` processes a bounded part of the queue in FIFO order. While items
remain, the leader proposes Tick commands (its periodic timer command, unrelated to a schedule's ticks), whose entries
continue the work.

WorkKind (store/jobs/dependency_rows.py) lists the kinds of items. The commonest are NOTIFY, which reports a job's
outcome to its downstreams, and CLOSE, which deletes an instance that is no longer needed.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping, Sequence

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext, grouped
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.rules import expiry
from raftsched.state.rules.dependencies import (
    batched_successes,
    instances,
    kept_instances,
    new_edges,
    workflows,
)
from raftsched.state.rules.dependencies.lasting_failures import outcome_of_cancelled
from raftsched.state.rules.jobs import declarations
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import first_keys
from raftsched.store.jobs import job_table, retirement_flags
from raftsched.store.jobs.declarations import is_any_retiring, workflow_size
from raftsched.store.jobs.dependency_rows import (
    EDGES_ONCE,
    EDGES_RECURRING,
    WAIT_RECURRING,
    Ended,
    Instance,
    Wait,
    Work,
    WorkKind,
)
from raftsched.v1 import execution_pb2

# The most units of work (downstreams notified, or rows deleted) in one entry. More would delay the commands behind it.
MAX_UNITS = 1_000
# BATCH is the most successes in one row of the work queue. The fast path handles such a row at once, and at less cost
# per downstream: _EDGES_PER_UNIT downstreams count as one unit.
BATCH = 250
_EDGES_PER_UNIT = 2

_REPLAY = execution_pb2.EXECUTION_CAUSE_REPLAY


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, status: ExecutionState) -> None:
    """Queues the work that follows from these finished executions.

    Returns at once if the cluster has no dependencies.
    """
    if not context.graph.has_edges:
        return
    packed_jobs = ended.batch.packed_jobs()
    found = context.writer.get_each(context.tables.edges, [packed_job + keys.NO_JOB for packed_job in packed_jobs])
    edge_kinds = {packed_job: kind for packed_job, kind in zip(packed_jobs, found, strict=True) if kind}
    if is_any_retiring(context.writer):
        edge_kinds |= dict.fromkeys(_replaced_recurring(context, packed_jobs), EDGES_RECURRING)
    in_batches = status is ExecutionState.SUCCEEDED
    if edge_kinds:
        _add(context, _notifications(context, ended, edge_kinds, status), in_batches=in_batches)
    if status is not ExecutionState.DEAD_LETTER:
        may_recur = [packed_job for packed_job in packed_jobs if edge_kinds.get(packed_job) != EDGES_ONCE]
        _add(context, _close_items(context, ended, may_recur), in_batches=in_batches)


def _replaced_recurring(context: ApplyContext, packed_jobs: Sequence[bytes]) -> list[bytes]:
    """Returns those of the jobs that are recurring and have been replaced by another job, their successor.

    Their outcomes count for the successor's downstreams, so they need a notification even without any downstream.
    """
    places = {keys.extra(packed_job, keys.EXTRA_RETIREMENT): packed_job for packed_job in packed_jobs}
    flagged = [places[key] for key, _ in context.writer.get_many(context.tables.extras, places)]
    replaced = [packed_job for packed_job in flagged if retirement_flags.successor_of(context.writer, packed_job)]
    found = job_table.get_many(context.writer, replaced)
    return [
        packed_job
        for packed_job, job_row in found
        if new_edges.edge_kind_of(context, packed_job, job_row) == EDGES_RECURRING
    ]


def _add(context: ApplyContext, items: Sequence[Work], *, in_batches: bool) -> None:
    if not in_batches:
        for work in items:
            context.graph.add(work)
        return
    kinds = list(grouped([not work.instance for work in items], items))
    # The successes of one-off jobs are queued before those of recurring jobs. A one-off's success may be a replay
    # that undoes its failure. Until that success is counted, a recurring downstream would skip each new tick
    # because of the failure.
    kinds.sort(key=lambda kind: not kind[0])
    for _, alike in kinds:
        for first in range(0, len(alike), BATCH):
            context.graph.add_batch(alike[first : first + BATCH])


def _notifications(
    context: ApplyContext, ended: EndedExecutions, edge_kinds: Mapping[bytes, bytes], status: ExecutionState
) -> list[Work]:
    """Builds the NOTIFY items for the executions of the jobs in `edge_kinds`, which says whether each job recurs."""
    items, kind, outcome = [], int(WorkKind.NOTIFY), int(new_edges.OUTCOMES[status])
    if ended.are_skipped:
        outcome = Ended.MISSED
    batch = ended.batch
    fields = batch.ids, batch.causes & rows.CAUSE_BITS, batch["scheduled_for_ms"], batch["fired_ms"]
    for packed_job, execution, cause, tick_ms, fired_ms in zip(
        batch.packed_jobs(), *(one.tolist() for one in fields), strict=True
    ):
        if packed_job in edge_kinds:
            instance_ms = tick_ms if edge_kinds[packed_job] == EDGES_RECURRING else 0
            opens_ms = 0 if cause == _REPLAY else fired_ms
            items.append(Work(kind, int.from_bytes(packed_job), instance_ms, execution, outcome, opens_ms))
    # `opens_ms` is the time at which the tick first fired, in an upstream that has its own schedule. A dependent job's
    # execution may have fired much later, so its item takes that time from the job's instance.
    own = [(id_columns.pack_ids((work.job, work.instance)), work) for work in items if work.instance and work.opens_ms]
    known = dict(context.writer.get_many(context.tables.waits, [key for key, _ in own]))
    for key, work in own:
        if key in known:
            work.opens_ms = Instance.unpack(known[key]).opens_ms
    for work in items if status is ExecutionState.CANCELLED else ():
        if work.instance and _is_dropped_by_prune(context, work):
            work.opens_ms = 0
    return items


def _is_dropped_by_prune(context: ApplyContext, work: Work) -> bool:
    """Whether a cancelled execution belongs to a pruned job without upstreams, and never had an attempt.

    Its cancellation must not create instances in the downstreams.
    """
    if retirement_flags.flag_of(context.writer, keys.pack_id(work.job)) != retirement_flags.PRUNED:
        return False
    execution_row = context.executions.get_all([keys.pack_id(work.execution)])[0]
    is_root = not context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).depends
    return is_root and not rows.ExecutionRow.unpack(execution_row).attempt


def _close_items(context: ApplyContext, ended: EndedExecutions, packed_jobs: Sequence[bytes]) -> list[Work]:
    """Builds a CLOSE item for each execution's instance, if its job is listed and has a recurring upstream."""
    if not any(traits.depends for traits in ended.traits):
        return []
    depending = {key for key in ended.profiles if context.catalog.profile(key).depends}
    waits = context.writer.get_many(context.tables.waits, packed_jobs)
    recurring = {packed_job for packed_job, wait in waits if wait[WAIT_RECURRING]}
    return [
        Work(
            WorkKind.CLOSE,
            int.from_bytes(execution_row[rows.EXECUTION_JOB]),
            int.from_bytes(execution_row[rows.EXECUTION_SCHEDULED_FOR]),
            int.from_bytes(execution_key),
        )
        for execution_key, execution_row in (ended.items if recurring else ())
        if execution_row[rows.EXECUTION_PROFILE] in depending and execution_row[rows.EXECUTION_JOB] in recurring
    ]


def cancelled(context: ApplyContext, packed_job: bytes, newest_execution: bytes) -> None:
    """Queues the notification that the job was cancelled.

    Downstreams that still wait for the job count it as skipped, unless its own upstreams had made it fail.
    """
    if not context.graph.has_edges:
        return
    if context.writer.get(context.tables.edges, keys.edges_of(packed_job)) == EDGES_ONCE:
        execution, ended = keys.unpack_id(newest_execution), outcome_of_cancelled(context, packed_job)
        context.graph.add(Work(WorkKind.NOTIFY, keys.unpack_id(packed_job), 0, execution, ended))
    else:
        _will_not_run_again(context, packed_job)


def removed(context: ApplyContext, packed_job: bytes) -> None:
    """Queues the removal of a deleted job's edges and instances."""
    if not context.graph.has_edges:
        return
    # A job can be deleted without having been cancelled, if it is COMPLETED. Its downstreams then still expect ticks
    # from it.
    _will_not_run_again(context, packed_job)
    context.graph.add(Work(WorkKind.FORGET, keys.unpack_id(packed_job)))


def _will_not_run_again(context: ApplyContext, packed_job: bytes) -> None:
    if context.writer.get(context.tables.edges, keys.edges_of(packed_job)) == EDGES_RECURRING:
        context.graph.add(Work(WorkKind.GONE, keys.unpack_id(packed_job)))


def advance(context: ApplyContext, commands: Mapping[int, Callable[[ApplyContext, bytes, Work, int], int]]) -> None:
    """Processes about MAX_UNITS units of the work queue, oldest item first. Call at the end of each log entry.

    `commands` has the handlers for the kinds of work that `state/commands/` implements, by WorkKind.
    """
    left = MAX_UNITS
    while left > 0 and not context.graph.is_empty:
        key, batch = context.graph.first()
        work = batch[0]
        left -= 1
        if len(batch) > 1:
            handle = batched_successes.notify if work.kind == WorkKind.NOTIFY else batched_successes.close
            rest, edges = handle(context, batch)
            context.graph.split(key, rest)
            left -= edges // _EDGES_PER_UNIT
        elif work.kind in (WorkKind.NOTIFY, WorkKind.GONE, WorkKind.EXCLUDED, WorkKind.RELEASE):
            left -= _notify_downstreams(context, key, work, left)
        elif work.kind == WorkKind.EVALUATE:
            left -= _evaluate(context, key, work, left)
        elif work.kind in commands:
            left -= commands[work.kind](context, key, work, left)
        elif work.kind == WorkKind.CLOSE:
            left -= kept_instances.close(context, keys.pack_id(work.job), work.instance)
            context.graph.done(key)
        elif work.kind == WorkKind.LEFT_QUEUE:
            left -= instances.left_queue(context, keys.pack_id(work.job), work.instance, work.execution)
            context.graph.done(key)
        elif work.kind == WorkKind.FORGET and context.graph.is_origin(work.job):
            # Indirect downstreams have yet to search the job's instances; see lasting_failures.py.
            context.graph.done(key)
            context.graph.add(work)
        else:
            forget = _forget if work.kind == WorkKind.FORGET else _forget_workflow
            left -= forget(context, key, work, left)
            # `has_edges` caches whether the store has any dependency. It must always equal what a restarted node would
            # read from the store, so it is refreshed after each part of a removal and not only after the last.
            context.graph.refresh_has_edges()


def _evaluate(context: ApplyContext, key: bytes, work: Work, limit: int) -> int:
    units, seen_ms = instances.evaluate(context, keys.pack_id(work.job), work.resume_after, limit)
    if seen_ms is None:
        context.graph.done(key)
    else:
        context.graph.replace(key, dataclasses.replace(work, resume_after=seen_ms))
    return units


def _notify_downstreams(context: ApplyContext, key: bytes, work: Work, limit: int) -> int:
    """Applies the work item to the job's next downstreams, for about `limit` units, and returns the units of work used.

    If downstreams remain, the item stays at the head of the queue with its position saved.
    """
    upstream = keys.pack_id(work.job)
    downstreams = _edges_after(context, upstream, work.resume_after, limit + 1)
    units = 0
    if work.kind == WorkKind.EXCLUDED and not (work.resume_after or work.seen_ms):
        context.graph.begin_excluded(work)
    notified = 0
    while notified < len(downstreams):
        if units >= limit:
            last = keys.unpack_id(downstreams[notified - 1]) if notified else work.resume_after
            context.graph.replace(key, dataclasses.replace(work, resume_after=last))
            return units
        downstream = downstreams[notified]
        if work.kind == WorkKind.NOTIFY:
            taken, work.seen_ms = instances.notify(context, downstream, work)
        elif work.kind == WorkKind.GONE:
            taken, work.seen_ms = instances.upstream_gone(context, downstream, work)
        elif work.kind == WorkKind.EXCLUDED:
            taken, work.seen_ms = instances.upstream_excluded(context, downstream, work)
        else:
            taken = kept_instances.release(context, downstream, work.instance)
        units += taken
        if not work.seen_ms:
            notified += 1
    context.graph.done(key)
    if work.kind == WorkKind.NOTIFY and work.instance:
        _forward_to_successor(context, work)
    return units


def _forward_to_successor(context: ApplyContext, work: Work) -> None:
    """Forwards a replaced job's outcome to the downstreams of its successor, the job that has replaced it.

    The old downstreams are replaced together with the job, and the new ones have edges only to the successor. Steps of
    the successor's workflow are not notified, because a replaced workflow finishes its runs with its old steps.
    """
    successor = retirement_flags.successor_of(context.writer, keys.pack_id(work.job))
    if successor and context.writer.get(context.tables.edges, keys.edges_of(successor)) != EDGES_ONCE:
        workflow = workflows.workflow_of(context, successor)
        last_step = workflow + (workflow_size(context.writer, workflow) or 1) - 1 if workflow else 0
        context.graph.add(dataclasses.replace(work, job=keys.unpack_id(successor), resume_after=last_step))


def _edges_after(context: ApplyContext, upstream: bytes, after_job: int, limit: int) -> list[bytes]:
    """Returns the keys of up to `limit` downstreams whose ids are greater than `after_job`."""
    found: list[bytes] = []
    cursor = context.writer.cursor(context.tables.edges)
    if cursor.set_range(keys.edge(upstream, keys.pack_id(after_job + 1))):
        for edge in cursor.iternext(values=False):
            if len(found) == limit or not edge.startswith(upstream):
                break
            found.append(edge[keys.ID_BYTES :])
    return found


def _forget(context: ApplyContext, key: bytes, work: Work, limit: int) -> int:
    """Deletes about `limit` dependency rows of a deleted job, and returns the units of work used.

    The call that finds no more rows removes the item from the work queue.
    """
    packed_job = keys.pack_id(work.job)
    writer, tables = context.writer, context.tables
    value = writer.get(tables.waits, packed_job)
    gone = first_keys(writer.cursor(tables.waits), packed_job, limit + 2)
    if value is not None and len(gone) > 1:
        # The job's Wait row, which lists its upstreams, is deleted last. It is needed to find the edges from those
        # upstreams.
        gone = [wait_key for wait_key in gone if wait_key != packed_job][: max(limit, 1)]
        writer.delete_many(tables.waits, gone)
        return len(gone)
    if value is not None:
        upstreams = id_columns.split_ids(Wait.unpack(value).upstreams)
        for upstream in upstreams:
            writer.delete(tables.edges, keys.edge(upstream, packed_job))
            if not _edges_after(context, upstream, 0, 1):
                writer.delete(tables.edges, keys.edges_of(upstream))
        writer.delete(tables.waits, packed_job)
        return len(upstreams)
    gone = first_keys(writer.cursor(tables.edges), packed_job, max(limit, 1))
    if gone:
        writer.delete_many(tables.edges, gone)
        expiry.check_upstream_failed(context, [edge[keys.ID_BYTES :] for edge in gone])
        return len(gone)
    workflow = workflows.job_removed(context, work.job)
    if workflow is not None:
        declarations.on_workflow_removed(context, workflow)
        context.graph.add(Work(WorkKind.FORGET_WORKFLOW, workflow))
    context.graph.done(key)
    return 1


def _forget_workflow(context: ApplyContext, key: bytes, work: Work, limit: int) -> int:
    """Deletes up to `limit` step names of a workflow whose jobs are all deleted, and returns their number."""
    gone = first_keys(context.writer.cursor(context.tables.workflows), keys.pack_id(work.job), max(limit, 1))
    context.writer.delete_many(context.tables.workflows, gone)
    if len(gone) < max(limit, 1):
        context.graph.done(key)
    return len(gone)
