"""Removes the texts that callers have searched for from bulk actions and audit records.

Such a text is often the personal data that the caller wants to erase. An audit record never has it, and a bulk action
has it only while it runs. That holds for every kind of action, because a pause or a cancel often precedes the deletion.
"""

import re

from raftsched.inputs.canonical import canonical_bytes
from raftsched.internal.v1 import command_pb2
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.environment import View
from raftsched.store.jobs import bulk_rows
from raftsched.v1 import audit_pb2, bulk_pb2

# A text is replaced, and not cleared, so that the filter does not seem to have matched everything.
HIDDEN = "(hidden)"
_FIELDS = ("text", "payload_contains", "key", "name_contains", "error_contains")
# The paths of those fields in an audit record. A plain `key` is that of a cancel by job key.
_PATH = re.compile(rf"key|(jobs|executions)\.({'|'.join(_FIELDS)}|arguments\..*)", re.DOTALL)


def hide_in_record(record: audit_pb2.AuditRecord) -> None:
    changes = record.changes if record.action.startswith(("bulk.", "job.cancel")) else ()
    for change in changes:
        if _PATH.fullmatch(change.field):
            change.after = HIDDEN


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
    """Whether a bulk action still has a text."""
    cursor = view.cursor(view.tables.bulk_actions)
    return any(
        hide_in_action(command_pb2.StoredBulkAction.FromString(cursor.value()))
        for _ in keys_with_prefix(cursor, bulk_rows.ACTION)
    )
