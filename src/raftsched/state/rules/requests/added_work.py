"""Identifies the client commands that add data, which `api/core_gate.py` rejects while disks are nearly full.

All other client commands finish, delete or modify existing work, and stay allowed. So do the commands of nodes and
workers except a spawn, and retries of commands that were already applied.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.state.rules.requests import request_ids
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import View
from raftsched.store.executions import families
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import declared_keys
from raftsched.v1 import bulk_pb2

# CreateMany is absent, because creates are checked one by one while disks are full, before a round merges them.
_ADD = frozenset({"create_jobs", "create_backfill", "trigger_job", "trigger_workflow", "replay_dead_letters"})


def adds_work(command: command_pb2.Command) -> bool:
    """Whether the command adds data when it is applied for the first time."""
    if command.HasField("create_bulk_action"):
        action = bulk_pb2.BulkAction.FromString(command.create_bulk_action.action)
        return action.kind == bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS
    if command.HasField("ensure"):
        return command.ensure.HasField("create")
    if command.HasField("spawn_children"):
        # A large spawn arrives in pages. Its last page adds work even if it is empty, because it turns the earlier
        # pages into jobs.
        return command.spawn_children.HasField("create") or command.spawn_children.offset > 0
    if command.HasField("change_keys"):
        return any(one.HasField("put") for one in command.change_keys.completions)
    return command.WhichOneof("op") in _ADD


def is_repeated(view: View, command: command_pb2.Command) -> bool:
    """Whether a command that adds work is a retry, which would only return its earlier result or a conflict."""
    if command.HasField("replay_dead_letters"):
        found = ExecutionReader(view)
        asked = id_columns.split_ids(command.replay_dead_letters.executions)
        return all(row and rows.number_at(row, rows.EXECUTION_REPLAYED_AS) for row in map(found.get, asked))
    if command.HasField("spawn_children"):
        family = families.of_execution(view, command.spawn_children.execution)
        return bool(family and families.spawn_of_key(view, family.id, command.spawn_children.key))
    if command.HasField("change_keys"):
        completions = command.change_keys.completions
        return all(request_ids.is_taken(view, one.put.once) for one in completions if one.HasField("put"))
    if command.HasField("create_jobs"):
        create = command.create_jobs
        key = keys.idempotency(create.key_namespace, create.key)
    elif command.HasField("trigger_job"):
        trigger = command.trigger_job
        key = keys.trigger(keys.pack_id(trigger.job), trigger.key)
    elif command.HasField("trigger_workflow"):
        key = declared_keys.triggered(command.trigger_workflow)
    else:
        # The API detects a retried backfill or bulk action before it builds a command.
        return False
    return view.get(view.tables.idempotency, key) is not None
