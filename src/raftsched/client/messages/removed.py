"""Reads what a "not found" error says about a success that retention or the size budget has removed."""

from raftsched.client.errors import RaftschedError, ResultRemoved
from raftsched.client.messages.results import with_encoding
from raftsched.v1.execution_pb2 import RESULT_ENCODING_UNSPECIFIED


def has_succeeded(error: RaftschedError) -> bool:
    return error.metadata.get("state") == "SUCCEEDED"


def is_of_handler(error: RaftschedError, handler: str) -> bool:
    """A node cuts a long name off with an ellipsis."""
    start, ellipsis, _ = error.metadata.get("handler", "").partition("…")
    return handler.startswith(start) if ellipsis else handler == start


def result_from(error: RaftschedError) -> bytes:
    """Returns the result of a removed success that had no value. Raises ResultRemoved if it had one, or `error`."""
    if not has_succeeded(error) or isinstance(error, ResultRemoved):
        raise error
    if error.metadata.get("result") != "none":
        raise ResultRemoved(error.message, metadata=error.metadata, code=error.status_code) from None
    return with_encoding(b"", RESULT_ENCODING_UNSPECIFIED)
