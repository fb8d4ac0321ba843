"""Reads stored bulk actions, and defines the order in which an action processes its items."""

from collections.abc import Iterator

from raftsched.internal.v1 import command_pb2
from raftsched.model.bulk_kinds import scan_length
from raftsched.model.errors import BulkActionNotFound, IdempotencyConflict
from raftsched.store import keys
from raftsched.store.cursors import seek_before
from raftsched.store.environment import Reader, View
from raftsched.store.jobs import bulk_rows
from raftsched.v1 import bulk_pb2


def get_action(reader: Reader, number: int) -> command_pb2.StoredBulkAction:
    """Returns the stored action with this id. Raises BulkActionNotFound."""
    value = reader.get(reader.tables.bulk_actions, bulk_rows.action(number))
    if value is None:
        raise BulkActionNotFound(id=str(number))
    return command_pb2.StoredBulkAction.FromString(value)


def with_progress(stored: command_pb2.StoredBulkAction) -> bulk_pb2.BulkAction:
    """Builds the API message of a stored action: the original request, its status, and its progress from 0 to 1."""
    action = bulk_pb2.BulkAction.FromString(stored.asked)
    action.MergeFrom(stored.status)
    if action.state == bulk_pb2.BULK_STATE_DONE:
        action.progress = 1.0
    elif action.expected:
        action.progress = min(1.0, (action.changed + action.refused) / action.expected)
    elif action.newest_id:
        action.progress = stored.passed / scan_length(action)
    return action


def action_of_request(reader: Reader, request_id: str, fingerprint: bytes) -> int | None:
    """Returns the id of the action that this request id has already created, or None.

    Raises IdempotencyConflict if the request id was used with other parameters.
    """
    known = reader.get(reader.tables.idempotency, bulk_rows.request(request_id))
    if known is None:
        return None
    if not known.startswith(fingerprint):
        raise IdempotencyConflict(field="request_id")
    return bulk_rows.id_of(known)


def newest_first(view: View, below: int = keys.MAX_ID) -> Iterator[int]:
    """Yields the ids of the stored actions that are less than `below`, newest first."""
    cursor = view.cursor(view.tables.bulk_actions)
    if seek_before(cursor, bulk_rows.action(below)):
        yield from map(bulk_rows.id_of, cursor.iterprev(values=False))


def running(view: View) -> list[int]:
    """The ids of the running actions, ascending."""
    cursor = view.cursor(view.tables.bulk_actions)
    return [*map(bulk_rows.id_of, cursor.iternext(values=False))] if cursor.set_range(bulk_rows.RUNNING) else []


def rank(action: bulk_pb2.BulkAction, item: int) -> int:
    """Returns the position of `item`, a job id or an execution id, in the action's order.

    Positions run from 1 to `action.newest_id`, the highest id that existed when the action began. The function is its
    own inverse: pass a position as `item` to get the id.

    Replays take the oldest item first, to preserve the original order. Other actions take the newest first. A
    downstream job is newer than its upstream, so it is cancelled before the cancellation of its upstream could start
    it.
    """
    return item if action.kind == bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS else action.newest_id + 1 - item
