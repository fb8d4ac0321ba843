"""Converts a RaftschedError to the google.rpc.Status that callers receive.

The status always has an ErrorInfo detail with the error's reason. It also has a BadRequest detail if the error concerns
a request field.
"""

from google.protobuf import any_pb2
from google.rpc import error_details_pb2, status_pb2

from raftsched.common import masking
from raftsched.common.version import VERSION
from raftsched.model.errors import RaftschedError
from raftsched.v1 import job_pb2

DOMAIN = "raftsched"
# The status and its details are sent in HTTP/2 trailers, percent- and base64-encoded. gRPC rejects more than 8 KiB of
# those.
MESSAGE_MAX_BYTES = 512
FIELD_MAX_BYTES = 256
METADATA_MAX_ITEMS = 8
METADATA_VALUE_MAX_BYTES = 128


def status_of(error: RaftschedError) -> status_pb2.Status:
    """Returns the status for `error`, with its texts truncated to fit into gRPC's trailing metadata."""
    message = clipped(str(error), MESSAGE_MAX_BYTES)
    info = error_details_pb2.ErrorInfo(reason=error.reason, domain=DOMAIN)
    for key, value in list(error.metadata.items())[:METADATA_MAX_ITEMS]:
        info.metadata[key] = clipped(value, METADATA_VALUE_MAX_BYTES)
    if "cron." in error.field:
        # Releases accept different cron syntax, so the client needs to know which release rejected the expression.
        info.metadata["node_release"] = VERSION
    status = status_pb2.Status(code=int(error.code), message=message, details=[_packed(info)])
    if error.field:
        violation = error_details_pb2.BadRequest.FieldViolation(
            field=clipped(error.field, FIELD_MAX_BYTES),
            description=clipped(error.message, MESSAGE_MAX_BYTES),
            reason=error.reason,
        )
        status.details.append(_packed(error_details_pb2.BadRequest(field_violations=[violation])))
    return status


def clipped(text: str, max_bytes: int) -> str:
    """Masks secrets, and truncates `text` to at most `max_bytes` of UTF-8. A truncated text ends in an ellipsis."""
    data = masking.mask_strong(text).encode("utf-8", "replace")
    if len(data) <= max_bytes:
        return data.decode()
    ellipsis = "…"
    return data[: max_bytes - len(ellipsis.encode())].decode("utf-8", "ignore") + ellipsis


def _packed(message: error_details_pb2.ErrorInfo | error_details_pb2.BadRequest) -> any_pb2.Any:
    packed = any_pb2.Any()
    packed.Pack(message)
    return packed


def outcome_error(error: RaftschedError) -> job_pb2.CreateError:
    """Converts an error to the per-item form that a bulk call returns for one failed request."""
    status = status_of(error)
    return job_pb2.CreateError(code=status.code, message=status.message, details=status.details)
