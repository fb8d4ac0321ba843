"""Applies the Ensure command, by which `apply` creates, updates, replaces or prunes a resource, as level 2 does.

Replaced and pruned jobs finish their executions and are then cancelled, as at level 3. But their names no longer refer
to them, and they transfer no missed ticks or other work to the jobs that replace them.
"""

from collections.abc import Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands import ensure
from raftsched.state.commands.create import apply_create_jobs
from raftsched.state.context import ApplyContext
from raftsched.state.results import Ensured
from raftsched.state.rules.jobs import operation_queue
from raftsched.state.rules.replacement import retirement
from raftsched.state.rules.stopping import schedule_end
from raftsched.store import id_columns, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs import names as job_names
from raftsched.v1.execution_pb2 import SKIP_REASON_UPDATED


def apply_ensure_at_level_2(context: ApplyContext, change: command_pb2.Ensure) -> Ensured:
    return ensure.ensure_with(context, change, _create, _retire)


def _create(context: ApplyContext, change: command_pb2.Ensure, replaced: range) -> Sequence[int]:
    created = apply_create_jobs(context, change.create, replaced).job_ids
    ensure.begin_after(context, change, created, _retire(context, change.declaration))
    ensure.pause_new(context, change, created)
    return created


def _retire(context: ApplyContext, declared: command_pb2.Declaration) -> int:
    """Ends the jobs' schedules, and starts their retirement.

    Returns the time up to which they have fired or skipped their ticks.
    """
    processed_ms = 0
    jobs = job_table.get_many(context.writer, id_columns.pack_id_range(declared.id, declared.count))
    for packed_job, job_row in jobs:
        state = job_row[rows.JOB_STATE]
        if state in (rows.JOB_CANCELLED, rows.JOB_FIRED):
            continue
        if job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME:
            namespace = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.namespace
            job_names.free(context.writer, namespace, rows.job_name(job_row), packed_job)
        if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
            fired_row = schedule_end.fire_due_ticks(context, packed_job, job_row)
            processed_ms = max(
                processed_ms, schedule_end.end_schedule(context, packed_job, fired_row, SKIP_REASON_UPDATED)
            )
        else:
            retirement.stop_one_off(context, declared, packed_job, job_row)
    if jobs:
        operation_queue.begin(context, command_pb2.WORKFLOW_ACTION_RETIRE, declared.id, declared.count)
    return processed_ms
