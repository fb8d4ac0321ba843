"""Prunes a job or workflow that a deployment no longer lists: retires it without a successor.

Its schedule ends, and its backfills, its queued occurrences and the executions that no worker has begun are cancelled.
Executions that have begun continue, and a workflow completes the runs that have begun. retirement.py then cancels the
jobs.

A *root* is a job without upstreams. A *predecessor* is an earlier job or workflow of the same name, which its
*successor* has replaced.
"""

from collections.abc import Iterator, Mapping, Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.executions.revoke import revoke_all
from raftsched.state.rules.firing import backfills
from raftsched.state.rules.jobs import operation_queue
from raftsched.state.rules.occurrences import overlap
from raftsched.state.rules.replacement import retired, retirement
from raftsched.state.rules.stopping import cancellation, schedule_end
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys, retirement_flags
from raftsched.store.jobs.declarations import retiring_ids, workflow_size
from raftsched.v1 import apply_pb2, execution_pb2, worker_pb2

_CANCELLED = execution_pb2.SKIP_REASON_CANCELLED
_REPLAY = execution_pb2.EXECUTION_CAUSE_REPLAY


def prune(context: ApplyContext, declared: command_pb2.Declaration) -> None:
    """Prunes the declared job or workflow, and all predecessors of its name that are still retiring."""
    is_single, name = declared.kind == apply_pb2.RESOURCE_KIND_JOB, declared_keys.key_of(declared)
    earlier = [first for first in retiring_ids(context.writer, name) if first != declared.id]
    if jobs := retirement.jobs_in_range(context, declared.id, declared.count):
        retirement.start_retirement(context, declared, drops_unbegun=_prune_jobs(context, declared, jobs))
        if not is_single:
            context.writer.put(context.tables.declared, declared_keys.pruned(name), keys.pack_id(declared.id))
    # Newest first: a successor's overlap queue must be emptied before its predecessor's execution is cancelled, or that
    # cancellation would start the next queued occurrence.
    for first in reversed(earlier):
        predecessor = command_pb2.Declaration(
            kind=declared.kind, namespace=declared.namespace, name=declared.name, id=first
        )
        predecessor.count = 1 if is_single else workflow_size(context.writer, first) or 0
        jobs = retirement.jobs_in_range(context, first, predecessor.count)
        # The retirement that began when this one-off workflow was replaced would keep waiting for its unstarted
        # executions. A second retirement is therefore started, which ignores them.
        if _prune_jobs(context, predecessor, jobs) and not any(map(retirement.is_recurring, jobs.values())):
            retirement.start_retirement(context, predecessor, drops_unbegun=True)
        # The same is true of a retirement that waits for an execution that is too old for this command to cancel.
        elif retirement.is_searching(context, first):
            retirement.start_retirement(context, predecessor)


def _prune_jobs(context: ApplyContext, declared: command_pb2.Declaration, jobs: Mapping[bytes, bytes]) -> bool:
    """Prunes the jobs of one job or workflow declaration.

    Returns whether the retirement need not wait for the roots' unstarted executions. That is true only for a workflow
    in which none of them belongs to a run that has begun.
    """
    is_single = declared.kind == apply_pb2.RESOURCE_KIND_JOB
    roots = {key: row for key, row in jobs.items() if not context.catalog.profile(row[rows.JOB_PROFILE]).depends}
    unstarted, has_others = ({}, True) if is_single else _unstarted_runs(context, roots)
    for packed_job, job_row in jobs.items():
        retired.set_flag(
            context, packed_job, retirement_flags.PRUNED, retirement_flags.successor_of(context.writer, packed_job)
        )
        operation_queue.wake_retirement(context, packed_job)
        # Steps with upstreams keep their queues and backfills, because they serve runs that have already begun.
        if is_single or packed_job in roots:
            backfills.cancel_running(context, packed_job)
            overlap.skip_queued(context, packed_job, job_row, _CANCELLED)
    recurring = [packed_job for packed_job, job_row in jobs.items() if retirement.is_recurring(job_row)]
    _revoke_unstarted(context, [one for packed_job in recurring for one in unstarted.get(packed_job, ())])
    for packed_job, job_row in jobs.items():
        if is_single and _cancel_unstarted(context, packed_job, job_row):
            continue
        if retirement.is_recurring(job_row):
            schedule_end.end_schedule(context, packed_job, job_row, _CANCELLED)
        else:
            retirement.stop_one_off(context, declared, packed_job, job_row)
    # A later step of a one-off workflow can fire before the roots have run, if a step between them was cancelled. The
    # run then counts as begun.
    has_later = any(row[rows.JOB_STATE] == rows.JOB_FIRED for key, row in jobs.items() if key not in roots)
    return not (has_others or has_later)


def _unstarted_runs(
    context: ApplyContext, roots: Mapping[bytes, bytes]
) -> tuple[dict[bytes, list[unfinished.Execution]], bool]:
    """Returns each root's unstarted executions that belong to a run that no root has begun.

    A run is all executions of the workflow for one tick. The second result says whether there are further unstarted
    executions, which must stay because another root has begun their run.
    """
    recurs = any(job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE for job_row in roots.values())

    def run_of(execution_row: bytes) -> int:
        return rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR) if recurs else 0

    waiting = {
        packed_job: [
            one for one in unfinished.in_flight(context, packed_job, job_row)[0] if unfinished.is_unstarted(one[1])
        ]
        for packed_job, job_row in roots.items()
    }
    runs = {run_of(execution_row) for found in waiting.values() for _, execution_row in found}
    begun = {
        run_of(execution_row)
        for job_row in (roots.values() if runs and (len(roots) > 1 or not recurs) else ())
        for execution_row in _history(context, job_row, min(runs))
        if not unfinished.is_unstarted(execution_row) or (not recurs and rows.cause_of(execution_row) == _REPLAY)
    }
    dropped = {
        packed_job: [one for one in found if run_of(one[1]) not in begun] for packed_job, found in waiting.items()
    }
    return dropped, not runs.isdisjoint(begun)


def _history(context: ApplyContext, job_row: bytes, since_ms: int) -> Iterator[bytes]:
    """Yields the rows of the job's executions, newest first, until one is for a schedule tick before `since_ms`."""
    execution_key = job_row[rows.JOB_LAST_EXECUTION]
    for _ in range(unfinished.MAX_EXECUTIONS):
        if (execution_row := context.executions.get(execution_key)) is None:
            return
        is_tick = rows.cause_of(execution_row) in (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE)
        if is_tick and rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR) < since_ms:
            return
        yield execution_row
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]


def _cancel_unstarted(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Cancels the job's unstarted executions. If it has some, and no other unfinished execution, cancels the job too.

    Returns whether the job was cancelled.
    """
    executions, has_older = unfinished.in_flight(context, packed_job, job_row)
    all_unstarted = all(unfinished.is_unstarted(execution_row) for _, execution_row in executions)
    if executions and all_unstarted and not has_older and job_row[rows.JOB_STATE] != rows.JOB_CANCELLED:
        cancellation.cancel_unstarted(context, cancellation.CancellableJob(packed_job, job_row, executions, has_older))
        return True
    _revoke_unstarted(context, executions)
    return False


def _revoke_unstarted(context: ApplyContext, executions: Sequence[unfinished.Execution]) -> None:
    unstarted = [one for one in executions if unfinished.is_unstarted(one[1])]
    revoke_all(context, unstarted, worker_pb2.CANCEL_REASON_REQUESTED)
