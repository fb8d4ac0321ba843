"""Writes declarations, and removes them together with their resources.

A declaration is the record that `apply` and the SDK's `ensure_*` calls keep for a resource: a named job, workflow,
calendar or limit. It stores the id of the current job or workflow, and the *owner*, if any: the application whose
deployments manage the resource. The declaration of a one-off that has run is *remembered* after retention deletes the
job; otherwise the next deployment would create and run the job again.
"""

from collections.abc import Mapping

from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import declared_keys, job_table, schedule_records
from raftsched.store.jobs.declarations import get_declaration, with_prefix
from raftsched.v1 import apply_pb2, execution_pb2

# The most remembered one-offs without an owner. Those with an owner stay until it prunes them, by a deployment that no
# longer lists them.
REMEMBERED_MAX = 1_000_000


def put(context: ApplyContext, declared: command_pb2.Declaration) -> None:
    """Creates or replaces a declaration."""
    key, table = declared_keys.key_of(declared), context.tables.declared
    forget(context, key)
    context.writer.put(table, key, declared.SerializeToString(deterministic=True))
    if declared.owner:
        context.writer.put(table, declared_keys.owned_by(declared.owner) + key, b"")
    if declared.remembered:
        context.writer.put(table, declared_keys.REMEMBERED + keys.pack_id(declared.remembered), key)


def forget(context: ApplyContext, key: bytes, resource_id: int | None = None) -> None:
    """Removes a declaration.

    If `resource_id` is given, does so only if the declaration refers to that job or workflow.
    """
    declared, table = get_declaration(context.writer, key), context.tables.declared
    if declared is None or resource_id not in (None, declared.id):
        return
    context.writer.delete(table, key)
    if declared.owner:
        context.writer.delete(table, declared_keys.owned_by(declared.owner) + key)
    if declared.remembered:
        context.writer.delete(table, declared_keys.REMEMBERED + keys.pack_id(declared.remembered))


def forget_job(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Removes the job's declaration or its record as a named schedule, and its entry from `index_retired_steps`.

    Call before the job is deleted or renamed.
    """
    if job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME:
        forget(context, _key_of_job(context, job_row), keys.unpack_id(packed_job))
        schedule_records.forget(context.writer, packed_job)
        _unindex_step(context, packed_job, job_row)
        expiry.check_upstream_failed(context, [packed_job])


def index_retired_steps(context: ApplyContext, declared: command_pb2.Declaration, retiring_key: bytes) -> None:
    """Indexes the steps of a replaced or pruned workflow by their job names, for those steps that have one.

    A later job that takes such a name must not overlap with the step's remaining executions. The index lets it find the
    step, even if the later job belongs to another workflow or to none.
    """
    count = declared.count if declared.kind == apply_pb2.RESOURCE_KIND_WORKFLOW else 0
    for packed_job, job_row in job_table.get_many(context.writer, id_columns.pack_id_range(declared.id, count)):
        if job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME:
            context.writer.put(context.tables.declared, _key_of_step(context, packed_job, job_row), retiring_key)


def of_workflow(context: ApplyContext, workflow: int) -> command_pb2.Declaration | None:
    """Returns the workflow's declaration, or None if the workflow has no name or has been replaced."""
    named = get_declaration(context.writer, declared_keys.workflow_name(workflow))
    declared = get_declaration(context.writer, declared_keys.key_of(named)) if named is not None else None
    return declared if declared is not None and declared.id == workflow else None


def would_be_recreated(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether the next deployment would create this unfired job again, if retention removed it."""
    if workflow := context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_WORKFLOW)):
        declared = of_workflow(context, keys.unpack_id(workflow))
        return declared is not None and not declared.has_run
    declared = get_declaration(context.writer, _key_of_job(context, job_row))
    return declared is not None and declared.id == keys.unpack_id(packed_job)


def on_jobs_removed(context: ApplyContext, jobs: Mapping[bytes, bytes], last_rows: Mapping[bytes, bytes]) -> None:
    """Removes or remembers the declarations of jobs that are about to be deleted. `jobs` maps their keys to their rows.

    `last_rows` has the rows of the executions that are deleted with the jobs, so that a one-off's outcome is
    remembered.
    """
    writer = context.writer
    if not writer.has_rows(context.tables.declared):
        return
    for packed_job, job_row in jobs.items():
        if job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME:
            _unindex_step(context, packed_job, job_row)
            declared = get_declaration(writer, _key_of_job(context, job_row))
            if declared is not None and declared.id == keys.unpack_id(packed_job):
                declared.has_run = job_row[rows.JOB_STATE] == rows.JOB_FIRED
                if last_row := last_rows.get(job_row[rows.JOB_LAST_EXECUTION]):
                    declared.ended = _final_state(last_row)
                _keep_if_has_run(context, declared)
    if not context.graph.has_edges:
        return
    fired = [packed_job for packed_job, job_row in jobs.items() if job_row[rows.JOB_STATE] == rows.JOB_FIRED]
    found = writer.get_many(
        context.tables.extras, [keys.extra(packed_job, keys.EXTRA_WORKFLOW) for packed_job in fired]
    )
    for workflow in sorted({value for _, value in found}):
        declared = of_workflow(context, keys.unpack_id(workflow))
        if declared is not None and not declared.has_run:
            declared.has_run = True
            put(context, declared)
            expiry.check_upstream_failed(context, id_columns.pack_id_range(declared.id, declared.count))


def _final_state(last_row: bytes) -> int:
    """Returns the state that later downstreams count. A cancelled replay leaves its dead letter's failure."""
    status, is_replay = last_row[rows.EXECUTION_STATUS], rows.cause_of(last_row) == execution_pb2.EXECUTION_CAUSE_REPLAY
    has_failed = is_replay and status == ExecutionState.CANCELLED
    return ExecutionState.DEAD_LETTER if has_failed else status


def on_workflow_removed(context: ApplyContext, workflow: int) -> None:
    """Removes or remembers a workflow's declaration, and removes the row that maps the workflow's id to its name.

    Call when its last job has been deleted.
    """
    if (declared := of_workflow(context, workflow)) is not None:
        _keep_if_has_run(context, declared)
    if (named := get_declaration(context.writer, declared_keys.workflow_name(workflow))) is not None:
        pruned = declared_keys.pruned(declared_keys.key_of(named))
        if context.writer.get(context.tables.declared, pruned) == keys.pack_id(workflow):
            context.writer.delete(context.tables.declared, pruned)
    if context.writer.has_rows(context.tables.declared):
        context.writer.delete(context.tables.declared, declared_keys.workflow_name(workflow))
        context.writer.delete(context.tables.declared, declared_keys.adopted(workflow))


def _keep_if_has_run(context: ApplyContext, declared: command_pb2.Declaration) -> None:
    """Remembers the declaration of a deleted resource if the resource has run, and otherwise removes it."""
    if not declared.has_run:
        forget(context, declared_keys.key_of(declared))
        return
    if not declared.owner:
        declared.remembered = _next_number(context)
    put(context, declared)


def _next_number(context: ApplyContext) -> int:
    """Returns the sequence number for a newly remembered declaration.

    Evicts the oldest if REMEMBERED_MAX is reached.
    """
    prefix = declared_keys.REMEMBERED
    first = next(with_prefix(context.writer, context.tables.declared, prefix), None)
    if first is None:
        return 1
    cursor = context.writer.cursor(context.tables.declared)
    if cursor.set_range(prefix + keys.LAST_ID):
        cursor.prev()
    else:
        cursor.last()
    number = keys.unpack_id(cursor.key().removeprefix(prefix)) + 1
    place, oldest = first
    if number - keys.unpack_id(place.removeprefix(prefix)) >= REMEMBERED_MAX:
        forget(context, oldest)
    return number


def _key_of_job(context: ApplyContext, job_row: bytes) -> bytes:
    namespace = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.namespace
    return declared_keys.declaration(apply_pb2.RESOURCE_KIND_JOB, namespace, rows.JobRow.unpack(job_row).name)


def _key_of_step(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bytes:
    return declared_keys.retired_steps(_key_of_job(context, job_row)) + packed_job


def _unindex_step(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    if context.writer.get(context.tables.declared, key := _key_of_step(context, packed_job, job_row)) is not None:
        context.writer.delete(context.tables.declared, key)
