"""Turns a node's refusal of an unknown field into NodeTooOld, which names the field and the release to install.

Nodes of every release refuse a request that has a field which they do not know, and the client never retries without
it. So an older node cannot ignore a part of a request, and the client need not ask for a node's release beforehand.
"""

import copy

from google.protobuf.message import Message

from raftsched.client.errors import InvalidField, NodeTooOld, RaftschedError


def is_unknown_field(error: RaftschedError) -> bool:
    """Whether a node has refused a request because of a field that its release lacks."""
    return isinstance(error, InvalidField) and "number" in error.metadata and "is not known" in error.message


def as_too_old(error: RaftschedError, request: object) -> RaftschedError:
    """Returns NodeTooOld if the node has refused a field that this client knows, and otherwise `error`."""
    if not is_unknown_field(error) or _has_unknown_fields(request):
        return error
    # Reading the version would delay the first send of every process.
    from raftsched.common.version import VERSION

    return NodeTooOld(
        f"the node's release does not know this field; upgrade the nodes to raftsched {VERSION}",
        field=_field_path(request, error.field, int(error.metadata["number"])),
        metadata={"release": VERSION},
        code=error.status_code,
    )


def _has_unknown_fields(request: object) -> bool:
    """Whether the request has fields that this client does not know either, as a corrupt row of an outbox may."""
    if not isinstance(request, Message):
        return False
    known = copy.deepcopy(request)
    known.DiscardUnknownFields()
    return known.ByteSize() != request.ByteSize()


def _field_path(request: object, parent: str, number: int) -> str:
    """Returns the path of the field with this number in the message at `parent`, or `parent` if there is none."""
    parts = [] if parent == "request" else parent.split(".")
    descriptor = request.DESCRIPTOR if isinstance(request, Message) else None
    for part in parts:
        field = descriptor.fields_by_name.get(part.partition("[")[0]) if descriptor else None
        descriptor = field.message_type if field else None
    field = descriptor.fields_by_number.get(number) if descriptor else None
    return ".".join([*parts, field.name]) if field else parent
