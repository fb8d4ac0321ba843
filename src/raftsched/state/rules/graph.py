"""Graphs: whoever waits for a job is told how it ended, in bounded steps from a work list in the store.

Nothing is told within the command that ended the execution: it adds a row to the work list, and each entry carries out
a bounded part of the list when its commands are done. While something is left, Tick has something to do.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping, Sequence

import lmdb

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.rules import declarations, instances, workflows
from raftsched.store import keys, rows
from raftsched.store.graph_rows import EDGES_ONCE, EDGES_RECURRING, Ended, Instance, Wait, Work, WorkKind
from raftsched.v1 import execution_pb2

# Downstream jobs told, and rows removed, by one entry: more would hold up everything else that waits for its turn.
MAX_STEPS = 1_000

_OUTCOMES = {
    ExecutionState.SUCCEEDED: Ended.SUCCEEDED,
    ExecutionState.DEAD_LETTER: Ended.FAILED,
    ExecutionState.CANCELLED: Ended.SKIPPED,
}


def follow(context: ApplyContext, ended: EndedExecutions, status: ExecutionState) -> None:
    """These executions have ended: notes what is to be told. Returns at once where no job depends on another."""
    if not context.graph.has_edges:
        return
    items = ended.items
    job_keys = list(dict.fromkeys([execution_row[rows.EXECUTION_JOB] for _, execution_row in items]))
    marks = dict(context.writer.get_many(context.tables.edges, [keys.edges_of(job_key) for job_key in job_keys]))
    if marks:
        _note_ends(
            context, [item for item in items if keys.edges_of(item[1][rows.EXECUTION_JOB]) in marks], marks, status
        )
    if status is not ExecutionState.DEAD_LETTER:
        _close(context, ended)


def _note_ends(
    context: ApplyContext, items: Sequence[tuple[bytes, bytes]], marks: Mapping[bytes, bytes], status: ExecutionState
) -> None:
    """Downstream jobs are to be told of these."""
    # What an instance started may have begun long after the tick that began the instance.
    instances_of = [
        execution_row[rows.EXECUTION_JOB] + execution_row[rows.EXECUTION_SCHEDULED_FOR] for _, execution_row in items
    ]
    known = context.writer.get_many(context.tables.waits, dict.fromkeys(instances_of))
    opens_ms = {key: Instance.unpack(value).opens_ms for key, value in known}
    for (execution_key, execution_row), own in zip(items, instances_of, strict=True):
        job, fired_ms = (
            keys.unpack_id(execution_row[rows.EXECUTION_JOB]),
            rows.ExecutionRow.unpack(execution_row).fired_ms,
        )
        is_new = rows.cause_of(execution_row) != execution_pb2.EXECUTION_CAUSE_REPLAY
        is_recurring = marks[keys.edges_of(execution_row[rows.EXECUTION_JOB])] == EDGES_RECURRING
        context.graph.add(
            Work(
                WorkKind.TELL,
                job,
                keys.unpack_id(execution_row[rows.EXECUTION_SCHEDULED_FOR]) if is_recurring else 0,
                keys.unpack_id(execution_key),
                _OUTCOMES[status],
                opens_ms=opens_ms.get(own, fired_ms) if is_new else 0,
            )
        )


def _close(context: ApplyContext, executions: EndedExecutions) -> None:
    """What started these executions need not be kept, once all upstreams have been counted."""
    profile = context.catalog.profile
    depending = {key for key in executions.profiles if profile(key).depends}
    if not depending:
        return
    ended = [
        execution_row for _, execution_row in executions.items if execution_row[rows.EXECUTION_PROFILE] in depending
    ]
    waits = dict(
        context.writer.get_many(context.tables.waits, [execution_row[rows.EXECUTION_JOB] for execution_row in ended])
    )
    for execution_row in ended:
        job_key = execution_row[rows.EXECUTION_JOB]
        if job_key in waits and Wait.unpack(waits[job_key]).recurring:
            instance = keys.unpack_id(execution_row[rows.EXECUTION_SCHEDULED_FOR])
            context.graph.add(Work(WorkKind.CLOSE, keys.unpack_id(job_key), instance))


def cancelled(context: ApplyContext, job_key: bytes, newest_execution: bytes) -> None:
    """The job has become CANCELLED: to those that wait for a run of it that is to come it counts as skipped."""
    if not context.graph.has_edges:
        return
    if context.writer.get(context.tables.edges, keys.edges_of(job_key)) == EDGES_ONCE:
        execution = keys.unpack_id(newest_execution)
        context.graph.add(Work(WorkKind.TELL, keys.unpack_id(job_key), 0, execution, Ended.SKIPPED))
    else:
        _will_not_run_again(context, job_key)


def removed(context: ApplyContext, job_key: bytes) -> None:
    """The job is not there any more: what is kept of it goes, in steps."""
    if not context.graph.has_edges:
        return
    # One that is through was not cancelled.
    _will_not_run_again(context, job_key)
    context.graph.add(Work(WorkKind.FORGET, keys.unpack_id(job_key)))


def _will_not_run_again(context: ApplyContext, job_key: bytes) -> None:
    if context.writer.get(context.tables.edges, keys.edges_of(job_key)) == EDGES_RECURRING:
        context.graph.add(Work(WorkKind.GONE, keys.unpack_id(job_key)))


def advance(context: ApplyContext, walk: Callable[[ApplyContext, bytes, Work, int], int]) -> None:
    """Carries out a bounded part of the work list, oldest first. Call at the end of each entry."""
    left = MAX_STEPS
    while left > 0 and not context.graph.is_empty:
        key, work = context.graph.first()
        left -= 1
        if work.kind in (WorkKind.TELL, WorkKind.GONE):
            left -= _tell(context, key, work, left)
        elif work.kind == WorkKind.JUDGE:
            left -= _judge(context, key, work, left)
        elif work.kind == WorkKind.WALK:
            left -= walk(context, key, work, left)
        elif work.kind == WorkKind.CLOSE:
            left -= instances.close(context, keys.pack_id(work.job), work.instance)
            context.graph.done(key)
        elif work.kind == WorkKind.LEFT_QUEUE:
            left -= instances.left_queue(context, keys.pack_id(work.job), work.instance, work.execution)
            context.graph.done(key)
        else:
            forget = _forget if work.kind == WorkKind.FORGET else _forget_workflow
            left -= forget(context, key, work, left)
            # At once, since another command may come before the rest is removed.
            context.graph.look_again()


def _judge(context: ApplyContext, key: bytes, work: Work, limit: int) -> int:
    steps, seen_ms = instances.judge(context, keys.pack_id(work.job), work.told, limit)
    if seen_ms is None:
        context.graph.done(key)
    else:
        context.graph.replace(key, dataclasses.replace(work, told=seen_ms))
    return steps


def _tell(context: ApplyContext, key: bytes, work: Work, limit: int) -> int:
    """Tells further downstream jobs, about `limit` at most; how much that was."""
    upstream = keys.pack_id(work.job)
    downstreams = _edges_after(context, upstream, work.told, limit + 1)
    steps = 0
    for told, downstream in enumerate(downstreams):
        if steps >= limit:
            last = keys.unpack_id(downstreams[told - 1]) if told else work.told
            context.graph.replace(key, dataclasses.replace(work, told=last))
            return steps
        if work.kind == WorkKind.GONE:
            steps += instances.upstream_gone(context, downstream, upstream)
        else:
            steps += instances.tell(context, downstream, work)
    context.graph.done(key)
    return steps


def _edges_after(context: ApplyContext, upstream: bytes, told: int, limit: int) -> list[bytes]:
    """Keys of up to `limit` downstream jobs after `told`."""
    found: list[bytes] = []
    cursor = context.writer.cursor(context.tables.edges)
    if cursor.set_range(keys.edge(upstream, keys.pack_id(told + 1))):
        for edge in cursor.iternext(values=False):
            if len(found) == limit or not edge.startswith(upstream):
                break
            found.append(edge[keys.ID_BYTES :])
    return found


def _forget(context: ApplyContext, key: bytes, work: Work, limit: int) -> int:
    """Removes rows of a job that is gone; the last step removes the row of the work list."""
    job_key = keys.pack_id(work.job)
    writer, tables = context.writer, context.tables
    value = writer.get(tables.waits, job_key)
    gone = _with_prefix(context, tables.waits, job_key, limit + 2)
    if value is not None and len(gone) > 1:
        # The header comes last: it says which edges lead here.
        gone = [wait_key for wait_key in gone if wait_key != job_key][: max(limit, 1)]
        writer.delete_many(tables.waits, gone)
        return len(gone)
    if value is not None:
        upstreams = keys.split_ids(Wait.unpack(value).upstreams)
        for upstream in upstreams:
            writer.delete(tables.edges, keys.edge(upstream, job_key))
            if not _edges_after(context, upstream, 0, 1):
                writer.delete(tables.edges, keys.edges_of(upstream))
        writer.delete(tables.waits, job_key)
        return len(upstreams)
    gone = _with_prefix(context, tables.edges, job_key, max(limit, 1))
    if gone:
        writer.delete_many(tables.edges, gone)
        return len(gone)
    workflow = workflows.job_removed(context, work.job)
    if workflow is not None:
        declarations.workflow_left(context, workflow)
        context.graph.add(Work(WorkKind.FORGET_WORKFLOW, workflow))
    context.graph.done(key)
    return 1


def _forget_workflow(context: ApplyContext, key: bytes, work: Work, limit: int) -> int:
    """Removes names of the nodes of a workflow of which no job is left."""
    gone = _with_prefix(context, context.tables.workflows, keys.pack_id(work.job), max(limit, 1))
    context.writer.delete_many(context.tables.workflows, gone)
    if len(gone) < max(limit, 1):
        context.graph.done(key)
    return len(gone)


def _with_prefix(context: ApplyContext, table: lmdb._Database, prefix: bytes, limit: int) -> list[bytes]:
    found: list[bytes] = []
    cursor = context.writer.cursor(table)
    if cursor.set_range(prefix):
        for key in cursor.iternext(values=False):
            if len(found) == limit or not key.startswith(prefix):
                break
            found.append(key)
    return found
