"""Removes the texts that callers have searched for from bulk actions and audit records.

Such a text is often the personal data that the caller wants to erase. An audit record never has it, and a bulk action
has it only while it runs. That holds for every kind of action, because a pause or a cancel often precedes the deletion.
A migration removes the texts that earlier levels have stored.
"""

import re
from itertools import islice

from raftsched.inputs.canonical import canonical_bytes
from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.environment import View
from raftsched.store.jobs import bulk_rows
from raftsched.store.meta.meta_keys import META_HIDING_IN_ACTIONS, META_HIDING_IN_AUDIT
from raftsched.store.records import audit_rows
from raftsched.v1 import audit_pb2, bulk_pb2

# A text is replaced, and not cleared, so that the filter does not seem to have matched everything.
HIDDEN = "(hidden)"
_FIELDS = ("text", "payload_contains", "key", "name_contains", "error_contains")
# The paths of those fields in an audit record. A plain `key` is that of a cancel by job key.
_PATH = re.compile(rf"key|(jobs|executions)\.({'|'.join(_FIELDS)}|arguments\..*)", re.DOTALL)


def hide_in_record(record: audit_pb2.AuditRecord) -> bool:
    """Returns whether the record has changed."""
    changes = record.changes if record.action.startswith(("bulk.", "job.cancel")) else ()
    found = [change for change in changes if _PATH.fullmatch(change.field) and change.after != HIDDEN]
    for change in found:
        change.after = HIDDEN
    return bool(found)


def hide_in_action(stored: command_pb2.StoredBulkAction) -> bool:
    """Returns whether the action has changed."""
    action = bulk_pb2.BulkAction.FromString(stored.asked)
    wanted = action.jobs if action.HasField("jobs") else action.executions
    for field in _FIELDS:
        if getattr(wanted, field, ""):
            setattr(wanted, field, HIDDEN)
    for name in list(wanted.arguments):
        wanted.arguments[name] = HIDDEN
    if action == bulk_pb2.BulkAction.FromString(stored.asked):
        return False
    stored.asked = canonical_bytes(action)
    return True


def may_remain(view: View) -> bool:
    """Whether the migration is unfinished, or a bulk action still has a text."""
    cursor = view.cursor(view.tables.bulk_actions)
    return view.get(view.tables.meta, META_HIDING_IN_AUDIT) is not None or any(
        hide_in_action(command_pb2.StoredBulkAction.FromString(cursor.value()))
        for _ in keys_with_prefix(cursor, bulk_rows.ACTION)
    )


def _hidden_action_row(row: bytes) -> bytes | None:
    stored = command_pb2.StoredBulkAction.FromString(row)
    has_ended = stored.status.state != bulk_pb2.BULK_STATE_RUNNING
    return stored.SerializeToString() if has_ended and hide_in_action(stored) else None


def _hidden_audit_row(row: bytes) -> bytes | None:
    record = audit_rows.record_of(row)
    return audit_rows.pack(audit_rows.head_of(row), record) if hide_in_record(record) else None


# The migration's passes, by the key of their position: the table, the prefix of its rows, and what a row becomes.
# They run in this order, so the last position exists until the migration ends.
_PASSES = {
    META_HIDING_IN_ACTIONS: ("bulk_actions", bulk_rows.ACTION, _hidden_action_row),
    META_HIDING_IN_AUDIT: ("audit", b"", _hidden_audit_row),
}


def begin_level(context: ApplyContext) -> None:
    if context.writer.has_rows(context.tables.audit) or context.writer.has_rows(context.tables.bulk_actions):
        for meta_key, (_, prefix, _) in _PASSES.items():
            context.writer.put(context.tables.meta, meta_key, prefix)


def is_migrating(context: ApplyContext) -> bool:
    return context.writer.has_rows(context.tables.meta, META_HIDING_IN_AUDIT)


def migrate_some(context: ApplyContext, limit: int) -> None:
    """Reads up to `limit` rows of the first unfinished pass."""
    writer, meta = context.writer, context.tables.meta
    for meta_key, (name, prefix, hidden_row) in _PASSES.items():
        if not limit or (position := writer.get(meta, meta_key)) is None:
            continue
        cursor = writer.cursor(table := getattr(context.tables, name))
        found = [(key, cursor.value()) for key in islice(keys_with_prefix(cursor, prefix, position + b"\0"), limit)]
        for key, row in found:
            if (hidden := hidden_row(row)) is not None:
                writer.put(table, key, hidden)
        if len(found) == limit:
            writer.put(meta, meta_key, found[-1][0])
        else:
            writer.delete(meta, meta_key)
        return
