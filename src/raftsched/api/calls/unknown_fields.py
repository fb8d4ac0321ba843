"""Rejects requests with protobuf fields that this release does not know.

Protobuf would silently ignore such fields, so a newer client's setting would be accepted and have no effect. The
interceptor calls `check_on_arrival` for every public request.
"""

from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet

from raftsched.common.descriptors import is_list
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.v1 import apply_pb2, bulk_pb2, job_pb2, workflow_pb2

# These requests can be so large that checking them on arrival would block the event loop. Their services check them
# instead: on a thread, or one item at a time.
_CHECKED_BY_SERVICES = frozenset(
    {
        job_pb2.CreateJobRequest,
        job_pb2.BatchCreateJobsRequest,
        job_pb2.BulkCreateJobsRequest,
        job_pb2.ChangeSchedulesRequest,
        workflow_pb2.CreateWorkflowRequest,
        apply_pb2.ApplyRequest,
        apply_pb2.EnsureJobRequest,
        apply_pb2.EnsureWorkflowRequest,
        apply_pb2.EnsureCalendarRequest,
        apply_pb2.EnsureLimitRequest,
    }
)


def check_on_arrival(request: Message) -> None:
    """Raises InvalidField for unknown fields, unless the request's service makes that check itself."""
    if type(request) not in _CHECKED_BY_SERVICES:
        refuse_unknown_fields(request)


def refuse_unknown_fields(request: Message) -> None:
    """Raises InvalidField if the request has an unknown field at any depth, or too many labels.

    The error's field is the path of the message that contains the unknown field, or "request" for the top level.
    """
    _refuse_many_labels(request)
    # Fast check: discard the unknown fields from a copy, and see whether the copy has shrunk.
    known = type(request)()
    known.CopyFrom(request)
    known.DiscardUnknownFields()
    if known.ByteSize() != request.ByteSize():
        _name_unknown_field(request, "")
        raise InvalidField(
            "The request holds a field that is not known to this version of the server.", field="request"
        )


def refuse_own_unknown_fields(message: Message, path: str = "") -> None:
    """Raises InvalidField for unknown fields of the message itself. Does not check nested messages."""
    unknown = UnknownFieldSet(message)
    if len(unknown):
        number = str(unknown[0].field_number)
        raise InvalidField(
            f"Field {number} is not known to this version of the server.", field=path or "request", number=number
        )


def _refuse_many_labels(request: Message) -> None:
    """Raises InvalidField for too many labels.

    This must run before `refuse_unknown_fields` copies the request. Labels are a protobuf map, and copying a huge map
    takes more than linear time.
    """
    labelled: list[tuple[str, Any]] = [
        (field.name, value) for field, value in request.ListFields() if field.name in ("job", "filter")
    ]
    labelled += [(f"jobs[{number}]", job) for number, job in enumerate(getattr(request, "jobs", ()))]
    if isinstance(request, workflow_pb2.CreateWorkflowRequest):
        labelled += [(f"nodes[{number}].job", node.job) for number, node in enumerate(request.nodes)]
    if isinstance(request, bulk_pb2.PreviewBulkActionRequest | bulk_pb2.CreateBulkActionRequest):
        labelled += [("action.jobs", request.action.jobs), ("action.executions", request.action.executions)]
    for name, message in labelled:
        if len(getattr(message, "labels", ())) > limits.LABELS_MAX_COUNT:
            raise InvalidField(
                f"{len(message.labels)} labels are too many; at most {limits.LABELS_MAX_COUNT} are allowed",
                field=f"{name}.labels",
            )


def _name_unknown_field(message: Message, path: str) -> None:
    """Searches a message recursively, and raises InvalidField for the first unknown field."""
    refuse_own_unknown_fields(message, path)
    for field, value in message.ListFields():
        if field.type != FieldDescriptor.TYPE_MESSAGE or _is_map(field):
            continue
        inner = f"{path}.{field.name}" if path else field.name
        if is_list(field):
            for position, item in enumerate(value):
                _name_unknown_field(item, f"{inner}[{position}]")
        else:
            _name_unknown_field(value, inner)


def _is_map(field: FieldDescriptor) -> bool:
    """Whether the field is a map. The maps of this API have only scalar values, so they need not be searched."""
    return field.message_type is not None and field.message_type.GetOptions().map_entry
