"""Encodes a handler's return value as the bytes that others read."""

import inspect
import json

from raftsched.client.messages.failure_reports import PlainFailure

MAX_RESULT_BYTES = 64 * 1024

_BYTES = (bytes, bytearray, memoryview)
_PLAIN_VALUES = (dict, list, int, float, bool)
# json.dumps would make an encoder for each result.
_to_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode


def encode_result(result: object, what: str = "the handler returned") -> bytes:
    """bytes as they are, a str in UTF-8, anything else as JSON; None is no result. `what` begins the errors' texts.

    Raises PlainFailure, which is not retried, for a result that is too large or cannot be encoded, and for one that has
    yet to be run, which means that the handler's body never ran.
    """
    if result is None:
        return b""
    if isinstance(result, _BYTES):
        encoded = bytes(result)
    elif isinstance(result, str):
        encoded = result.encode(errors="replace")
    else:
        if type(result) not in _PLAIN_VALUES:
            refuse_unrun(result, what)
        try:
            encoded = _to_json(result).encode(errors="replace")
        except (TypeError, ValueError, RecursionError) as error:
            raise PlainFailure(
                f"{what} a {type(result).__name__} that is not JSON ({error}): use bytes, a str or a JSON value",
                permanent=True,
            ) from error
    if len(encoded) > MAX_RESULT_BYTES:
        raise PlainFailure(
            f"{what} {len(encoded):,} bytes; a result has at most {MAX_RESULT_BYTES:,}: store it elsewhere, and keep"
            " where it is",
            permanent=True,
        )
    return encoded


def refuse_unrun(result: object, what: str) -> None:
    """Raises PlainFailure for a coroutine or a generator."""
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        if inspect.iscoroutine(result):
            result.close()
        raise PlainFailure(
            f"{what} a {type(result).__name__}, which nobody runs: declare the handler with async def, and await it",
            permanent=True,
        )
