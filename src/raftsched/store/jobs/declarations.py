"""Reads declarations and workflows, for both commands and queries.

A declaration is the record that `apply` and the `ensure_*` calls keep for a named job, workflow, calendar or limit. It
has the owning application, the id of the current job or workflow, and the schedule's times as the caller gave them.
declared_keys.py has the keys.
"""

from __future__ import annotations

from collections.abc import Iterator

import lmdb

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import WorkflowNotFound
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.environment import Reader, View
from raftsched.store.jobs import declared_keys, job_table
from raftsched.store.jobs import names as job_names
from raftsched.store.jobs.dependency_rows import Work
from raftsched.store.writer import Writer
from raftsched.v1 import apply_pb2, limit_pb2


def get_declaration(reader: Reader, key: bytes) -> command_pb2.Declaration | None:
    value = reader.get(reader.tables.declared, key)
    return command_pb2.Declaration.FromString(value) if value is not None else None


def find_workflow(reader: Reader, key: command_pb2.WorkflowKey) -> int:
    """Returns the id of the workflow with this id or name. Raises WorkflowNotFound.

    A pruned workflow is still found by its name. A declaration can outlive its workflow, so a lookup by name may return
    the id of a deleted workflow.
    """
    if not key.name:
        if workflow_size(reader, key.id) is None:
            raise WorkflowNotFound(workflow_id=str(key.id))
        return key.id
    name = declared_keys.declaration(apply_pb2.RESOURCE_KIND_WORKFLOW, key.namespace, key.name)
    if (declared := get_declaration(reader, name)) is not None:
        return declared.id
    if (pruned := reader.get(reader.tables.declared, declared_keys.pruned(name))) is None:
        raise WorkflowNotFound(namespace=key.namespace, name=key.name)
    return keys.unpack_id(pruned)


def retiring_ids(reader: View | Writer, key: bytes) -> list[int]:
    """Returns the ids of the retiring jobs or workflows that had the declaration with this key, in ascending order."""
    prefix = declared_keys.RETIRING + key
    return [keys.unpack_id(row.removeprefix(prefix)) for row, _ in with_prefix(reader, reader.tables.declared, prefix)]


def is_any_retiring(reader: View | Writer) -> bool:
    return any(with_prefix(reader, reader.tables.declared, declared_keys.RETIRING))


def workflow_size(view: Reader, workflow: int) -> int | None:
    """Returns the number of steps that the workflow was created with, or None if there is no such workflow."""
    value = view.get(view.tables.workflows, keys.pack_id(workflow))
    return int(rows.WORKFLOW.unpack(value)[0]) if value is not None else None


def owned_keys(view: View, owner: str) -> list[bytes]:
    """Returns the keys of all declarations that this application owns."""
    prefix = declared_keys.owned_by(owner)
    return [key.removeprefix(prefix) for key, _ in with_prefix(view, view.tables.declared, prefix)]


def limit_name(scope: int, name: str) -> str:
    """Returns the name under which a limit is declared, such as "queue/mail"."""
    return f"{limit_pb2.LimitScope.Name(scope).removeprefix('LIMIT_SCOPE_').lower()}/{name}"


def guard(reader: View | Writer, declared: command_pb2.Declaration) -> bytes:
    """Returns a hash of a declaration and its jobs, for optimistic concurrency control.

    A node plans an Ensure command (the change to one declared resource) from these rows, and the command takes effect
    only if their hash is still the same. The hash does not change when a recurring job fires.
    """
    tables = reader.tables
    parts = [reader.get(tables.declared, declared_keys.key_of(declared)) or b""]
    if declared.kind == apply_pb2.RESOURCE_KIND_JOB:
        parts.append(job_names.current_job(reader, declared.namespace, declared.name) or b"")
    elif declared.kind == apply_pb2.RESOURCE_KIND_WORKFLOW:
        parts.append(reader.get(tables.declared, declared_keys.workflow_name(declared.id)) or b"")
    for packed_job, job_row in job_table.get_many(reader, id_columns.pack_id_range(declared.id, declared.count)):
        state = rows.JOB_WAITING if job_row[rows.JOB_STATE] == rows.JOB_AWAITING_TICKS else job_row[rows.JOB_STATE]
        parts.append(packed_job + bytes((state,)) + job_row[rows.JOB_PAYLOAD_TO_SCHEDULE])
    return keys.digest_key(parts)


def has_operation_in_progress(reader: View | Writer, workflow: int) -> bool:
    """Whether an action on all steps of the workflow, such as a pause, has yet to reach some steps.

    A retirement does not count.
    """
    return any(action != command_pb2.WORKFLOW_ACTION_RETIRE for action in operation_actions(reader, workflow))


def operation_actions(reader: View | Writer, workflow: int) -> Iterator[int]:
    """Yields each action, such as a pause or a retirement, that has yet to finish on the workflow's steps."""
    found = with_prefix(reader, reader.tables.declared, declared_keys.operations_of(workflow))
    return (command_pb2.WorkflowOperation.FromString(value).action for _, value in found)


def queued_dependency_work(reader: View | Writer) -> Iterator[Work]:
    """Yields the queued work that follows from dependencies, such as notifying a job's downstreams, oldest first."""
    return (work for _, row in with_prefix(reader, reader.tables.waits, keys.NO_JOB) for work in Work.unpack_all(row))


def with_prefix(reader: View | Writer, table: lmdb._Database, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields the (key, value) of each row whose key starts with the prefix."""
    cursor = reader.cursor(table)
    for key in keys_with_prefix(cursor, prefix):
        yield key, cursor.value()
