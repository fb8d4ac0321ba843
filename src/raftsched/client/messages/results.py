"""Encodes a handler's return value as the result bytes that the cluster stores."""

import inspect
import json

from raftsched.client.messages.failure_reports import PlainFailure

MAX_RESULT_BYTES = 64 * 1024

_BYTES = (bytes, bytearray, memoryview)
_PLAIN_VALUES = (dict, list, int, float, bool)
# One shared encoder is faster, because `json.dumps` with options creates a new one for each call.
_to_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode


def encode_result(result: object, what: str = "the handler returned") -> bytes:
    """Encodes a result: bytes unchanged, a str as UTF-8, None as empty, and anything else as JSON.

    Raises a permanent PlainFailure, whose message starts with `what`, if the result is too large or cannot be encoded.
    It also does so for a coroutine or generator, which means that the handler's body never ran.
    """
    if result is None:
        return b""
    if isinstance(result, _BYTES):
        encoded = bytes(result)
    elif isinstance(result, str):
        encoded = result.encode(errors="replace")
    else:
        if type(result) not in _PLAIN_VALUES:
            reject_unevaluated(result, what)
        try:
            encoded = _to_json(result).encode(errors="replace")
        except (TypeError, ValueError, RecursionError) as error:
            raise PlainFailure(
                f"{what} a {type(result).__name__} that is not JSON ({error}): use bytes, a str or a JSON value",
                permanent=True,
            ) from error
    if len(encoded) > MAX_RESULT_BYTES:
        raise PlainFailure(
            f"{what} {len(encoded):,} bytes; a result has at most {MAX_RESULT_BYTES:,}: store it elsewhere, and return"
            " its location",
            permanent=True,
        )
    return encoded


def reject_unevaluated(result: object, what: str) -> None:
    """Raises a permanent PlainFailure if the result is an awaitable or a generator."""
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        if inspect.iscoroutine(result):
            result.close()
        raise PlainFailure(
            f"{what} a {type(result).__name__}, which never runs: declare the handler with async def, and await it",
            permanent=True,
        )
