"""Represents errors as HTTP problem details (RFC 9457).

Each error has a *reason*, a stable name such as JOB_NOT_FOUND, which is the same as in the gRPC API.
"""

import json
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any

from aiohttp import web
from google.rpc import error_details_pb2

from raftsched.api.calls.errors import MESSAGE_MAX_BYTES, clipped
from raftsched.model import errors
from raftsched.model.errors import Code

MEDIA_TYPE = "application/problem+json"

STATUS_OF_CODE: Mapping[int, int] = {
    Code.INVALID_ARGUMENT: 400,
    Code.UNAUTHENTICATED: 401,
    Code.PERMISSION_DENIED: 403,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.FAILED_PRECONDITION: 409,
    Code.ABORTED: 409,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.INTERNAL: 500,
    Code.UNIMPLEMENTED: 501,
    Code.UNAVAILABLE: 503,
    Code.DEADLINE_EXCEEDED: 504,
}
# The reasons that only the HTTP port uses, and those with a more specific HTTP status than their gRPC code gives.
STATUS_OF_REASON = {
    "MALFORMED_REQUEST": 400,
    errors.Unauthenticated.reason: 401,
    errors.PermissionDenied.reason: 403,
    "CROSS_SITE_REQUEST": 403,
    "HOST_NOT_ALLOWED": 403,
    "PATH_NOT_FOUND": 404,
    "METHOD_NOT_ALLOWED": 405,
    "BODY_TOO_SLOW": 408,
    "REQUEST_UNDER_WAY": 409,
    "FEED_POSITION_LOST": 410,
    errors.EtagMismatch.reason: 412,
    "BODY_TOO_LARGE": 413,
    "UNSUPPORTED_MEDIA_TYPE": 415,
    errors.IdempotencyConflict.reason: 422,
    errors.DiskFull.reason: 507,
    errors.DisksNearlyFull.reason: 507,
}
_WORTH_A_RETRY = (429, 503, 504)

# The location of a value in a JSON document, as a path of keys and array indexes.
Place = Sequence[str | int]


class Problem(Exception):
    """An error response. It may point to a `place` in the JSON request, or to a `field` of the gRPC request."""

    def __init__(
        self,
        reason: str,
        detail: str,
        *,
        code: int = Code.INTERNAL,
        place: Place = (),
        headers: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(detail)
        self.reason = reason
        self.detail = detail
        self.status = STATUS_OF_REASON.get(reason) or STATUS_OF_CODE[code]
        self.place = place
        self.field = ""
        # The part of the request that `place` refers to: "pointer" for the body, "parameter" for the URL, or "header".
        self.source = "pointer"
        self.metadata: Mapping[str, str] = {}
        self.headers = dict(headers or {})

    def document(self) -> dict[str, Any]:
        detail = clipped(self.detail, 2 * MESSAGE_MAX_BYTES)
        parts = [clipped(str(part), 100) for part in self.place]
        name = ".".join(parts)
        pointer = "".join("/" + part.replace("~", "~0").replace("/", "~1") for part in parts)
        return {
            "type": f"urn:raftsched:problem:{self.reason.lower().replace('_', '-')}",
            "title": HTTPStatus(self.status).phrase,
            "status": self.status,
            "detail": f"{name}: {detail}" if name else detail,
            "reason": self.reason,
            "errors": [{self.source: pointer if self.source == "pointer" else name, "detail": detail}] if parts else [],
            "metadata": dict(self.metadata),
        }

    def response(self) -> web.Response:
        headers = self.headers | ({"Retry-After": "1"} if self.status in _WORTH_A_RETRY else {})
        body = json.dumps(self.document(), ensure_ascii=False).encode() + b"\n"
        return web.Response(status=self.status, body=body, content_type=MEDIA_TYPE, headers=headers)


def invalid(place: Place, detail: str) -> Problem:
    return Problem(errors.InvalidField.reason, detail, code=errors.InvalidField.code, place=place)


def problem_of_error(error: errors.RaftschedError) -> Problem:
    return Problem(error.reason, str(error), code=error.code)


def problem_of_status(status: Any) -> Problem:
    """Converts a google.rpc.Status, or a message with the same fields, to a Problem."""
    info, bad_request = error_details_pb2.ErrorInfo(), error_details_pb2.BadRequest()
    for packed in status.details:
        packed.Unpack(info if packed.Is(info.DESCRIPTOR) else bad_request)
    problem = Problem(info.reason, status.message, code=status.code)
    problem.metadata = info.metadata
    for violation in bad_request.field_violations:
        problem.field, problem.detail = violation.field, violation.description
    return problem
