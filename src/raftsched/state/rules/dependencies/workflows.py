"""Stores workflows: dependency graphs whose jobs (the steps) were created together, each with a step name.

The steps have consecutive ids, and the workflow's id is the id of its first step.
"""

from collections.abc import Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.context import ApplyContext
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import seek_before
from raftsched.store.jobs import job_table
from raftsched.store.jobs.declarations import workflow_size

_CAN_START = (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_BLOCKED)


def check(command: command_pb2.CreateJobs) -> None:
    """Raises InvalidField unless the command has no step names, or one valid and unique step name for each job."""
    if not command.nodes:
        return
    if len(command.nodes) != len(command.jobs):
        raise InvalidField(f"has {len(command.nodes)} names for {len(command.jobs)} jobs", field="nodes")
    names: set[str] = set()
    for number, name in enumerate(command.nodes):
        if not name or len(name) > limits.NODE_NAME_MAX_LENGTH or name in names:
            raise InvalidField(
                f"must be 1–{limits.NODE_NAME_MAX_LENGTH} characters, and unique in the workflow",
                field=f"nodes[{number}].name",
            )
        names.add(name)


def write(context: ApplyContext, nodes: Sequence[str], first: int) -> None:
    """Records the jobs from the id `first` on as a workflow, with the step names `nodes`."""
    writer, tables = context.writer, context.tables
    workflow = keys.pack_id(first)
    writer.put(tables.workflows, workflow, rows.WORKFLOW.pack(len(nodes), len(nodes)))
    context.graph.has_edges = True
    places = [keys.workflow_node(first, position) for position in range(len(nodes))]
    writer.put_many(tables.workflows, places, [name.encode() for name in nodes])
    packed_jobs = id_columns.pack_id_range(first, len(nodes))
    writer.put_same(
        tables.extras, [keys.extra(packed_job, keys.EXTRA_WORKFLOW) for packed_job in packed_jobs], workflow
    )


def has_only_paused_steps(context: ApplyContext, workflow: int) -> bool:
    """Whether the workflow has a paused step, and no unpaused step that waits for its scheduled time or its upstreams.

    Other steps are ignored: one-offs that have fired, and steps that are COMPLETED, UPSTREAM_FAILED, cancelled or
    deleted.
    """
    has_paused = False
    for job in range(workflow, workflow + (workflow_size(context.writer, workflow) or 0)):
        job_row = job_table.get(context.writer, keys.pack_id(job))
        if job_row is not None and job_row[rows.JOB_STATE] in _CAN_START:
            return False
        has_paused |= job_row is not None and job_row[rows.JOB_STATE] in rows.PAUSED_STATES
    return has_paused


def job_removed(context: ApplyContext, job: int) -> int | None:
    """Decrements the number of remaining steps of a deleted job's workflow, if the job was in one.

    Returns the workflow's id if no step remains, or else None.
    """
    table = context.tables.workflows
    cursor = context.writer.cursor(table)
    if not seek_before(cursor, keys.pack_id(job + 1)):
        return None
    # The cursor is on the last row of the newest workflow whose id is at most the job's id.
    key = cursor.key()[: keys.ID_BYTES]
    value = context.writer.get(table, key)
    workflow = keys.unpack_id(key)
    if value is None or job >= workflow + rows.WORKFLOW.unpack(value)[0]:
        return None
    nodes, left = rows.WORKFLOW.unpack(value)
    context.writer.put(table, key, rows.WORKFLOW.pack(nodes, left - 1))
    return workflow if left == 1 else None


def workflow_of(context: ApplyContext, packed_job: bytes) -> int:
    """Returns the id of the job's workflow, or 0 if it is in none."""
    return int.from_bytes(context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_WORKFLOW)) or b"")
