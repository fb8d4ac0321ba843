"""Rejects empty filter conditions and namespaces in a REST request that would silently widen or redirect the call.

Protobuf cannot distinguish an empty value from an absent one, so the gRPC services cannot make these checks. For
example, a bulk action whose filter has `"queue": ""` would affect all queues. The functions raise `Problem`, which
becomes an HTTP error response.
"""

from collections.abc import Mapping
from typing import Any

from raftsched.api.http.mapping.reading import read_into
from raftsched.api.http.problems import invalid
from raftsched.v1 import access_pb2, apply_pb2, bulk_pb2, job_pb2

_WITH_FILTER = (bulk_pb2.CreateBulkActionRequest, bulk_pb2.PreviewBulkActionRequest)
_EMPTY = "is empty; give a value, or leave it out"
_NOT_ONE_OFFS = "false does not choose the one-off jobs; leave it out to take both kinds"


def refuse_empty_conditions(message: Any, document: Mapping[str, Any]) -> None:
    """Raises Problem for an empty namespace, or for a condition in a bulk action's filter that protobuf would drop."""
    refuse_empty_namespace(message, document)
    if not isinstance(message, _WITH_FILTER) or not (side := message.action.WhichOneof("filter")):
        return
    for key, value in document[side].items():
        alone = type(getattr(message.action, side))()
        read_into(alone, {key: value})
        if key == "recurring" and value is False:
            raise invalid((side, key), _NOT_ONE_OFFS)
        if value is not None and value is not False and not alone.ListFields():
            raise invalid((side, key), _EMPTY)


def refuse_not_recurring(message: Any, query: Mapping[str, str]) -> None:
    """Raises Problem for `?recurring=false` in ListJobs.

    It looks as if it selected one-off jobs. But protobuf treats false as unset, so it would list all jobs.
    """
    if isinstance(message, job_pb2.ListJobsRequest) and "recurring" in query and not message.filter.recurring:
        raise invalid(("recurring",), _NOT_ONE_OFFS)


def refuse_empty_namespace(message: Any, given: Mapping[str, Any]) -> None:
    """Raises Problem for an explicitly empty namespace in two calls that remove things.

    An Apply with `prune` would remove resources from the namespace "default". A RevokeGrant would not be restricted to
    any namespace.
    """
    prunes = isinstance(message, apply_pb2.ApplyRequest) and message.prune
    if (prunes or isinstance(message, access_pb2.RevokeGrantRequest)) and given.get("namespace") == "":
        raise invalid(("namespace",), _EMPTY)
