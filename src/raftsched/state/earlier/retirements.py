"""Migrates the retirements that began at level 2, when the cluster reaches level 3.

Level 2 did not record which name a replaced or pruned job had. Level 3 needs the name, so that commands by name also
affect the retiring jobs.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.state.rules.replacement import retired
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import declared_keys, job_table, retirement_flags
from raftsched.store.jobs.declarations import get_declaration, with_prefix
from raftsched.v1.apply_pb2 import RESOURCE_KIND_JOB


def begin_level(context: ApplyContext) -> None:
    """Records the name of each retirement in progress. There are few, so one command migrates them all."""
    writer, table = context.writer, context.tables.declared
    for operation_key, value in list(with_prefix(writer, table, declared_keys.OPERATIONS)):
        operation = command_pb2.WorkflowOperation.FromString(value)
        if operation.action != command_pb2.WORKFLOW_ACTION_RETIRE:
            continue
        if (named := get_declaration(writer, declared_keys.workflow_name(operation.first))) is not None:
            operation.declaration = declared_keys.key_of(named)
            _retire_steps(context, operation)
        elif (job_row := job_table.get(writer, keys.pack_id(operation.first))) is not None:
            namespace = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.namespace
            operation.declaration = declared_keys.declaration(
                RESOURCE_KIND_JOB, namespace, rows.JobRow.unpack(job_row).name
            )
        else:
            continue
        writer.put(table, operation_key, operation.SerializeToString(deterministic=True))
        writer.put(table, declared_keys.RETIRING + operation.declaration + keys.pack_id(operation.first), b"")


def _retire_steps(context: ApplyContext, operation: command_pb2.WorkflowOperation) -> None:
    """Flags a retiring workflow's steps as replaced or pruned.

    Its one-off steps without upstreams were paused to keep them from starting. Without the flag, a resume by the
    workflow's name would restart them.
    """
    writer, is_pruned = context.writer, get_declaration(context.writer, operation.declaration) is None
    if is_pruned:
        writer.put(context.tables.declared, declared_keys.pruned(operation.declaration), keys.pack_id(operation.first))
    for packed_job, _ in job_table.get_many(writer, id_columns.pack_id_range(operation.first, operation.count)):
        retired.set_flag(context, packed_job, retirement_flags.PRUNED if is_pruned else retirement_flags.REPLACED)
