"""The values of bulk actions."""

from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from typing import Any

from google.protobuf.json_format import MessageToDict

from raftsched.client.audit import Caller, caller_value
from raftsched.client.messages.fields import enum_value, optional_time, time_value
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import bulk_pb2


class BulkKind(StrEnum):
    """The kind of a bulk action. Each kind takes only the items that it can change."""

    UNSPECIFIED = "UNSPECIFIED"
    REPLAY_DEAD_LETTERS = "REPLAY_DEAD_LETTERS"
    DISCARD_DEAD_LETTERS = "DISCARD_DEAD_LETTERS"
    CANCEL_EXECUTIONS = "CANCEL_EXECUTIONS"
    PAUSE_JOBS = "PAUSE_JOBS"
    RESUME_JOBS = "RESUME_JOBS"
    CANCEL_JOBS = "CANCEL_JOBS"
    DELETE_JOBS = "DELETE_JOBS"


class BulkState(StrEnum):
    """The state of a bulk action."""

    UNSPECIFIED = "UNSPECIFIED"
    RUNNING = "RUNNING"
    DONE = "DONE"
    CANCELLED = "CANCELLED"


@frozen(kw_only=True)
class BulkPreview:
    """The number of items that an action would take, the newest id that existed then, and up to 10 of the items."""

    count: int
    newest_id: int
    example_ids: tuple[int, ...]
    # The counted jobs that were due and had not fired, in a form that only `create_bulk_action` reads.
    due_jobs: str = ""


@frozen(kw_only=True)
class BulkRefusal:
    """A job or an execution that an action could not change."""

    id: int
    reason: str
    message: str


@frozen(kw_only=True)
class BulkAction:
    """One action for everything that matches a filter."""

    id: int
    kind: BulkKind
    # The filter in the API's words, for display.
    filter: Mapping[str, Any]
    note: str
    state: BulkState
    # The preview's count, if there was one.
    expected: int | None
    changed: int
    refused: int
    # The first 20.
    refusals: tuple[BulkRefusal, ...]
    # An estimate from 0 to 1.
    progress: float
    caller: Caller
    create_time: datetime
    end_time: datetime | None


def bulk_action_value(action: bulk_pb2.BulkAction) -> BulkAction:
    wanted = action.jobs if action.HasField("jobs") else action.executions
    return BulkAction(
        id=action.id,
        kind=enum_value(BulkKind, bulk_pb2.BulkKind.Name, action.kind, "BULK_KIND_"),
        filter=MessageToDict(wanted, preserving_proto_field_name=True),
        note=action.note,
        state=enum_value(BulkState, bulk_pb2.BulkState.Name, action.state, "BULK_STATE_"),
        expected=action.expected or None,
        changed=action.changed,
        refused=action.refused,
        refusals=tuple(BulkRefusal(id=one.id, reason=one.reason, message=one.message) for one in action.refusals),
        progress=action.progress,
        caller=caller_value(action.caller),
        create_time=time_value(action.create_time),
        end_time=optional_time(action, "end_time"),
    )
