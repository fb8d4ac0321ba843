"""The callers' commands that add to the nodes' data, and whether one only repeats an earlier command.

All other commands end, remove or change existing work. They go on when the disks are nearly full, and so do the
commands of nodes and workers.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import declared_keys
from raftsched.v1 import bulk_pb2

# Creates that travel together are looked at one by one, before they are joined to a CreateEach.
_ADD = frozenset({"create_jobs", "create_backfill", "trigger_job", "trigger_workflow", "replay_dead_letters"})


def adds_work(command: command_pb2.Command) -> bool:
    """Whether it does when it is carried out for the first time."""
    if command.HasField("create_bulk_action"):
        action = bulk_pb2.BulkAction.FromString(command.create_bulk_action.action)
        return action.kind == bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS
    if command.HasField("ensure"):
        return command.ensure.HasField("create")
    return command.WhichOneof("op") in _ADD


def is_repeated(view: View, command: command_pb2.Command) -> bool:
    """Whether a command that adds work would only be answered, with its earlier result or a conflict."""
    if command.HasField("replay_dead_letters"):
        found = ExecutionReader(view)
        asked = id_columns.split_ids(command.replay_dead_letters.executions)
        return all(row and rows.number_at(row, rows.EXECUTION_REPLAYED_AS) for row in map(found.get, asked))
    if command.HasField("create_jobs"):
        create = command.create_jobs
        key = keys.idempotency(create.key_namespace, create.key)
    elif command.HasField("trigger_job"):
        trigger = command.trigger_job
        key = keys.trigger(keys.pack_id(trigger.job), trigger.key)
    elif command.HasField("trigger_workflow"):
        key = declared_keys.triggered(command.trigger_workflow)
    else:
        # A repeated backfill or bulk action is answered before there is a command.
        return False
    return view.get(view.tables.idempotency, key) is not None
