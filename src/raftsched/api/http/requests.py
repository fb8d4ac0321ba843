"""Builds the request message of an RPC from the path, query, headers and body of an HTTP request.

Invalid input raises `Problem`, which becomes an HTTP error response.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from aiohttp import web
from google.protobuf.message_factory import GetMessageClass

from raftsched.api.http.bodies import parse_body
from raftsched.api.http.mapping.query import query_document
from raftsched.api.http.mapping.reading import read_into, set_path
from raftsched.api.http.mapping.shapes import fields_along, keys_of, place_of
from raftsched.api.http.problems import Problem, invalid
from raftsched.api.http.route import HEADER_OF_FIELD, Route
from raftsched.api.http.routes import ALL_EXECUTIONS
from raftsched.api.jobs.partial_updates import PARTS
from raftsched.v1 import access_pb2, apply_pb2, bulk_pb2, job_pb2

_WITH_FILTER = (bulk_pb2.CreateBulkActionRequest, bulk_pb2.PreviewBulkActionRequest)
_EMPTY = "is empty; give a value, or leave it out"
_NOT_ONE_OFFS = "false does not choose the one-off jobs; leave it out to take both kinds"


def request_message(
    route: Route, request: web.Request, variables: Mapping[str, str], path_id: int | None, body: bytes
) -> Any:
    """Returns the RPC's request.

    `path_id` is None unless the path identifies a job or workflow by id. Raises Problem.
    """
    message: Any = GetMessageClass(route.method.input_type)()
    document = parse_body(body)
    if document and not route.has_body:
        raise Problem("MALFORMED_REQUEST", f"{route.verb} takes its input in the URL, not in a body.")
    read_into(message, document)
    _refuse_empty_conditions(message, document)
    with attributed_to("parameter"):
        _refuse_empty_namespace(message, request.query)
        _read_query(message, route, request)
        _refuse_not_recurring(message, request.query)
        for name, text in variables.items():
            if name != route.id_or_name or path_id is not None:
                set_path(message, route.variables[name], text, (name,))
            elif route.name_field:
                named = {"namespace": request.query.get("namespace"), "name": text}
                set_path(message, (route.name_field,), named, (name,))
    with attributed_to("header"):
        _read_headers(message, route, request)
    if isinstance(message, job_pb2.UpdateJobRequest):
        message.update_mask.paths.extend(_changed_fields(document))
    if route is ALL_EXECUTIONS:
        # ListExecutions requires either a job id or a filter. An empty filter lists the executions of all jobs.
        message.filter.SetInParent()
    return message


def locate(problem: Problem, route: Route, request: web.Request, body: bytes) -> None:
    """Points a service's error about a field at the part of the HTTP request that the field came from."""
    in_path = {".".join(field.name for field in path): name for name, path in route.variables.items()}
    if route.name_field:
        in_path |= {
            f"{route.name_field.name}.name": route.id_or_name,
            f"{route.name_field.name}.namespace": "namespace",
        }
    if (header := HEADER_OF_FIELD.get(problem.field)) and header in request.headers:
        problem.source, problem.place = "header", (header,)
    elif problem.field in in_path:
        problem.source, problem.place = "parameter", (in_path[problem.field],)
    elif problem.field not in ("update_mask", "request"):
        problem.source = "pointer" if route.has_body else "parameter"
        problem.place = place_of(route.method.input_type, problem.field, parse_body(body))


def wanted_etags(request: web.Request) -> list[str]:
    """Returns the etags in If-Match; empty if any etag matches.

    Weak etags are accepted, because proxies that compress a response weaken its etag.
    """
    header = request.headers.get("If-Match", "*")
    return [] if header == "*" else [_unquoted(tag.strip().removeprefix("W/")) for tag in header.split(",")]


def _read_query(message: Any, route: Route, request: web.Request) -> None:
    parameters = [(name, text) for name, text in request.query.items() if name != "by" or not route.id_or_name]
    path = keys_of(message.DESCRIPTOR).get("namespace")
    if "namespace" in request.query and "namespace" not in route.parameters and (path or route.id_or_name):
        # The namespace qualifies a name in the path, so even calls with a body accept it in the query.
        parameters.remove(("namespace", request.query["namespace"]))
        if path and not route.id_or_name:
            set_path(message, path, request.query["namespace"], ("namespace",))
    read_into(message, query_document(route.parameters, parameters))


def _read_headers(message: Any, route: Route, request: web.Request) -> None:
    if route.takes("after_index") and (last := request.headers.get("Last-Event-ID")):
        # A browser that reconnects to an event stream sends its original URL again, with the old `after_index`. The
        # header Last-Event-ID has the position that the browser has reached, so it overrides `after_index`.
        message.ClearField("after_index")
        set_path(message, fields_along(message.DESCRIPTOR, "after_index"), last, ("Last-Event-ID",))
    if route.takes("expected_etag") and (etags := wanted_etags(request)):
        if len(etags) > 1:
            raise invalid(("If-Match",), "takes only one etag in this call")
        set_path(message, fields_along(message.DESCRIPTOR, "expected_etag"), etags[0], ("If-Match",))
    header = HEADER_OF_FIELD["request_id"]
    for key in map(_unquoted, request.headers.getall(header, ())):
        if route.takes("request_id"):
            set_path(message, fields_along(message.DESCRIPTOR, "request_id"), key, (header,))
        elif isinstance(message, job_pb2.BulkCreateJobsRequest):
            for position, one in enumerate(message.requests):
                if not one.HasField("request_id"):
                    set_path(one, fields_along(one.DESCRIPTOR, "request_id"), key and f"{key}/{position}", (header,))


def _refuse_empty_conditions(message: Any, document: Mapping[str, Any]) -> None:
    """Raises Problem for a restriction, in a bulk action's filter or in a grant, that protobuf would drop.

    Protobuf cannot distinguish an empty value from an absent one, so the gRPC services cannot make this check. For
    example, a bulk action whose filter has `"queue": ""` would silently affect all queues. This also applies
    `_refuse_empty_namespace` to the body.
    """
    _refuse_empty_namespace(message, document)
    is_operator = isinstance(message, access_pb2.CreateGrantRequest) and message.grant.role == access_pb2.ROLE_OPERATOR
    if is_operator and "queues" in document and not document["queues"]:
        # An empty list would count as unset, which gives the role `operator` all queues.
        raise invalid(("queues",), _EMPTY)
    if not isinstance(message, _WITH_FILTER) or not (side := message.action.WhichOneof("filter")):
        return
    for key, value in document[side].items():
        alone = type(getattr(message.action, side))()
        read_into(alone, {key: value})
        if key == "recurring" and value is False:
            raise invalid((side, key), _NOT_ONE_OFFS)
        if value is not None and value is not False and not alone.ListFields():
            raise invalid((side, key), _EMPTY)


def _refuse_not_recurring(message: Any, query: Mapping[str, str]) -> None:
    """Raises Problem for `?recurring=false` in ListJobs.

    It looks as if it selected one-off jobs. But protobuf treats false as unset, so it would list all jobs.
    """
    if isinstance(message, job_pb2.ListJobsRequest) and "recurring" in query and not message.filter.recurring:
        raise invalid(("recurring",), _NOT_ONE_OFFS)


def _refuse_empty_namespace(message: Any, given: Mapping[str, Any]) -> None:
    """Raises Problem for an explicitly empty namespace in the calls that would then reach further than meant.

    An Apply with `prune` would remove resources from the namespace "default", and so would a `remove_all` of schedules.
    A RevokeGrant would not be restricted to any namespace, and a CreateGrant would give its role in all of them.
    """
    if isinstance(message, access_pb2.CreateGrantRequest) and given.get("namespace", "absent") in ("", None):
        raise invalid(("namespace",), _EMPTY)
    prunes = isinstance(message, apply_pb2.ApplyRequest) and message.prune
    prunes |= isinstance(message, job_pb2.ChangeSchedulesRequest) and any(one.remove_all for one in message.changes[:1])
    if (prunes or isinstance(message, access_pb2.RevokeGrantRequest)) and given.get("namespace") == "":
        raise invalid(("namespace",), _EMPTY)


def _changed_fields(document: Mapping[str, Any]) -> list[str]:
    """Returns the update mask of a PATCH: the fields in its body.

    For a nested object such as `retry`, only the given subfields change.
    """
    known = keys_of(job_pb2.Job.DESCRIPTOR)
    paths = []
    for key, value in document.items():
        if key in PARTS and value is not None:
            paths += [f"{key}.{part}" for part in value]
        elif key in known and key not in ("job_id", "etag"):
            paths.append(".".join(field.name for field in known[key]))
    if "payload" in paths:
        paths.append("content_type")
    if not paths:
        raise invalid((), 'The body names no field to change; send for example {"priority": 5}.')
    return sorted(set(paths))


def _unquoted(text: str) -> str:
    """Parses a structured-header string (RFC 8941). Text without quotes is returned unchanged."""
    quoted = re.fullmatch(r'"(.*)"', text)
    return re.sub(r'\\(["\\])', r"\1", quoted[1]) if quoted else text


@contextmanager
def attributed_to(source: str) -> Iterator[None]:
    """Attributes any Problem that the block raises to `source`, "parameter" or "header", instead of the body."""
    try:
        yield
    except Problem as problem:
        problem.source = source
        raise
