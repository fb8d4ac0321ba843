"""Applies AnnounceMember and NoteTransfer, which add membership changes and leadership transfers to the audit trail.

A Raft membership entry carries no command, so it cannot carry an audit record or a request id. The node that received
the call to add or remove a member therefore first proposes AnnounceMember with both. The announcement waits in the
state. When the matching membership entry is applied, its record and request id are stored, even if that node has died
in the meantime.
"""

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import TooManyRequests
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done, Repeated
from raftsched.state.rules import audit
from raftsched.state.rules.requests import request_ids
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.records import audit_rows

# How long an announcement is kept. Raft makes or rejects a change within seconds, so the change in an older
# announcement must have been rejected. The next AnnounceMember removes that announcement.
KEPT_MS = limits.MINUTE_MS
MAX_ANNOUNCEMENTS = 1_000


def apply_announce_member(context: ApplyContext, command: command_pb2.AnnounceMember) -> Done | Repeated:
    """Stores the announcement of a membership change, unless the membership is already as requested.

    Raises InvalidField, IdempotencyConflict or TooManyRequests.
    """
    if command.HasField("once"):
        request_ids.check(command.once)
        if request_ids.was_applied(context.writer, command.once):
            return Repeated()
    if _is_fulfilled(command, _membership(context) or command.known):
        _remember_request_id(context, command)
        return Done()
    waiting = _pending_announcements(context)
    stale = [key for key, one in waiting if abs(context.now_ms - one.time_ms) > KEPT_MS]
    if len(waiting) - len(stale) >= MAX_ANNOUNCEMENTS:
        raise TooManyRequests()
    context.writer.delete_many(context.tables.meta, stale)
    command.time_ms = context.now_ms
    command.ClearField("known")
    key = audit_rows.announced(command.node, command.address)
    context.writer.put(context.tables.meta, key, command.SerializeToString())
    return Done()


def apply_note_transfer(context: ApplyContext, command: command_pb2.NoteTransfer) -> Done:
    audit.add(context, context.token, command.record)
    return Done()


def record_fulfilled(context: ApplyContext, record_id: int) -> None:
    """Writes the audit record and request id of the announced change that the new membership carries out.

    `record_id` becomes the id of that audit record. One id is enough, because Raft changes one member at a time.
    """
    membership = _membership(context)
    for key, command in _pending_announcements(context):
        if membership is not None and _is_fulfilled(command, membership):
            context.writer.delete(context.tables.meta, key)
            audit.add(context, record_id, command.record)
            _remember_request_id(context, command)


def _is_fulfilled(command: command_pb2.AnnounceMember, membership: command_pb2.Membership) -> bool:
    return next((one.address for one in membership.members if one.node == command.node), "") == command.address


def _membership(context: ApplyContext) -> command_pb2.Membership | None:
    """Returns the stored membership; None while the cluster still has its initial members."""
    _, content = context.membership
    try:
        return command_pb2.Membership.FromString(content) if content else None
    except DecodeError:
        # Unreadable content is no error here. The Raft layer validates membership entries, and the state machine only
        # stores them.
        return None


def _remember_request_id(context: ApplyContext, command: command_pb2.AnnounceMember) -> None:
    if command.HasField("once") and not request_ids.is_taken(context.writer, command.once):
        request_ids.remember(context, command.once)


def _pending_announcements(context: ApplyContext) -> list[tuple[bytes, command_pb2.AnnounceMember]]:
    """Returns the key and command of each announcement that has not been fulfilled yet."""
    found = with_prefix(context.writer, context.tables.meta, audit_rows.META_ANNOUNCED)
    return [(key, command_pb2.AnnounceMember.FromString(value)) for key, value in found]
