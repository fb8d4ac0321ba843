"""The values of bulk actions, which apply one action to every job or execution that matches a filter."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from google.protobuf.json_format import MessageToDict

from raftsched.client.enums.bulk_actions import BulkKind as BulkKind
from raftsched.client.enums.bulk_actions import BulkState as BulkState
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.frozen import frozen
from raftsched.client.types.audit import Caller
from raftsched.v1 import bulk_pb2


@frozen(kw_only=True)
class BulkMatch:
    """A text in which a filter's substring was found, such as "order_id=47110", and the number of such items."""

    text: str
    count: int


@frozen(kw_only=True)
class BulkPreview:
    """The result of `Client.preview_bulk_action`.

    `count` is the number of jobs or executions that the action would affect, and `example_ids` lists up to 10 of them.
    `newest_id` is the highest job or execution id at the time of the preview. An action that is started with this
    preview affects only the items that it has counted.
    """

    count: int
    newest_id: int
    example_ids: tuple[int, ...]
    # An opaque value for `create_bulk_action`. CANCEL_EXECUTIONS also cancels runs that are due but have not fired, and
    # so have no execution id yet. This value identifies the jobs of those runs.
    due_jobs: str = ""
    # The 10 shortest of the different texts that the filter's substrings match.
    matches: tuple[BulkMatch, ...] = ()
    # Opaque values for `create_bulk_action`, which identify the counted items.
    counted: tuple[str, ...] = ()


@frozen(kw_only=True)
class BulkRefusal:
    """A job or execution that a bulk action could not change, with the error's reason and message."""

    id: int
    reason: str
    message: str


@frozen(kw_only=True)
class BulkAction:
    """One action applied to every item that matches a filter, with its progress."""

    id: int
    kind: BulkKind
    # The filter with the field names of the API, for display. Once the action has ended, searched texts are hidden.
    filter: Mapping[str, Any]
    note: str
    state: BulkState
    # The item count of the preview; None if the action was started without a preview.
    expected: int | None
    changed: int
    refused: int
    # The first 20 items that could not be changed.
    refusals: tuple[BulkRefusal, ...]
    # The estimated fraction that is done, from 0 to 1.
    progress: float
    caller: Caller
    create_time: datetime
    end_time: datetime | None
    # Whether each replay starts with the last progress of its dead letter.
    keep_progress: bool = False
    # Whether each replay starts with an empty journal.
    afresh: bool = False
    # Whether each replay continues its journal even after a change of the payload.
    keep_journal: bool = False


def bulk_action_value(action: bulk_pb2.BulkAction) -> BulkAction:
    wanted = action.jobs if action.HasField("jobs") else action.executions
    return from_message(BulkAction, action, filter=MessageToDict(wanted, preserving_proto_field_name=True))
