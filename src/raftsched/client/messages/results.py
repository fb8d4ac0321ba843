"""Converts between a handler's return value and the result that the cluster stores: bytes with an encoding."""

import base64
import inspect
import json
from collections.abc import Callable
from typing import Any, ClassVar

from raftsched.client.errors import InvalidField
from raftsched.client.messages.failure_reports import PlainFailure, ResultNotJson
from raftsched.v1 import execution_pb2

MAX_RESULT_BYTES = 4 * 1024 * 1024
MAX_STEP_RESULT_BYTES = 1024 * 1024
# The limit for signals and dedup keys.
MAX_SMALL_RESULT_BYTES = 64 * 1024

_BYTES = (bytes, bytearray, memoryview)
_PLAIN_VALUES = (dict, list, int, float, bool)
# One shared encoder is faster, because `json.dumps` with options creates a new one for each call.
_to_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode
to_compact_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class EncodedResult(bytes):
    """The bytes of a result, which also carry their encoding. Plain `bytes` stand for an unspecified encoding.

    Each encoding has a subclass, so an instance needs no attributes, and keeps its encoding when it is pickled.
    Public calls return plain `bytes` instead, because some libraries refuse a subclass.
    """

    __slots__ = ()
    encoding: ClassVar[execution_pb2.ResultEncoding]


class _NoValue(EncodedResult):
    __slots__ = ()
    encoding = execution_pb2.RESULT_ENCODING_UNSPECIFIED


class BytesResult(EncodedResult):
    __slots__ = ()
    encoding = execution_pb2.RESULT_ENCODING_BYTES


class TextResult(EncodedResult):
    __slots__ = ()
    encoding = execution_pb2.RESULT_ENCODING_TEXT


class JsonResult(EncodedResult):
    __slots__ = ()
    encoding = execution_pb2.RESULT_ENCODING_JSON


class JsonBytesResult(EncodedResult):
    __slots__ = ()
    encoding = execution_pb2.RESULT_ENCODING_JSON_BYTES


# A result of one of these types is a value even if it is empty, as the empty string is.
VALUE_TYPES: frozenset[type[EncodedResult]] = frozenset({BytesResult, TextResult, JsonResult, JsonBytesResult})
_NO_VALUE = _NoValue()
_CLASSES: dict[int, type[bytes]] = {one.encoding: one for one in VALUE_TYPES}


def with_encoding(result: bytes, encoding: int) -> bytes:
    """Attaches an encoding to a result. An encoding of a later release counts as unspecified."""
    return _CLASSES.get(encoding, bytes)(result)


def encoding_of(result: bytes) -> execution_pb2.ResultEncoding:
    return result.encoding if isinstance(result, EncodedResult) else _NoValue.encoding


def encode_result(
    result: object,
    what: str = "the handler returned",
    to_json: Callable[[Any], str] = _to_json,
    *,
    max_bytes: int = MAX_SMALL_RESULT_BYTES,
) -> bytes:
    """Encodes a result: bytes unchanged, a str as UTF-8, None as empty, and anything else as JSON.

    Returns an EncodedResult. A result that is already encoded keeps its encoding.

    Raises a permanent PlainFailure, whose message starts with `what`, if the result is too large or cannot be encoded.
    It also does so for a coroutine or generator, which means that the handler's body never ran.
    """
    if result is None:
        return _NO_VALUE
    is_plain = type(result) in _PLAIN_VALUES
    if not is_plain and isinstance(result, _BYTES):
        encoded = result if isinstance(result, EncodedResult) else BytesResult(result)
    elif not is_plain and isinstance(result, str):
        encoded = TextResult(result.encode(errors="replace"))
    else:
        if not is_plain:
            reject_unevaluated(result, what)
        try:
            encoded = JsonResult(to_json(result).encode(errors="replace"))
        except (TypeError, ValueError, RecursionError) as error:
            raise ResultNotJson(
                f"{what} a value of type {type(result).__name__} that is not JSON ({error}):"
                " use bytes, a str or a JSON value"
            ) from error
    if len(encoded) > max_bytes:
        raise too_large(what, len(encoded), max_bytes)
    return encoded


def too_large(what: str, size: int, max_bytes: int) -> PlainFailure:
    """Returns the permanent failure for a value that cannot be stored. Its message starts with `what`."""
    message = f"{what} {size:,} bytes; at most {max_bytes:,} are allowed: store it elsewhere, and use its location"
    return PlainFailure(message, permanent=True)


def decoder_of(kind: type) -> Callable[[bytes], Any]:
    """Returns the function that reads a result as `str`, `bytes` or `object`.

    Raises InvalidField for any other `kind`. The returned function raises it for a result that it cannot decode.
    """
    if kind not in (str, bytes, object):
        raise InvalidField(f"must be str, bytes or object, not {kind!r}", field="kind")

    def decode(result: bytes) -> Any:
        try:
            return _as_text(result) if kind is str else _as_bytes(result) if kind is bytes else _as_returned(result)
        except ValueError as error:
            raise InvalidField(f"cannot be read as {kind.__name__}: {error}", field="result") from None

    return decode


def value_or_bytes(result: bytes, encoding: int) -> Any:
    """Decodes a result for a listing, which one malformed result must not fail. Such a result stays bytes."""
    try:
        return _as_returned(with_encoding(result, encoding))
    except (ValueError, RecursionError):
        return result


def _as_text(result: bytes) -> str:
    is_quoted = isinstance(result, JsonResult | JsonBytesResult) and result.lstrip().startswith(b'"')
    return str(json.loads(result)) if is_quoted else result.decode()


def _as_bytes(result: bytes) -> bytes:
    # This decoder accepts both the standard and the URL-safe base64 alphabet, and ignores surplus padding.
    return base64.urlsafe_b64decode(_as_text(result) + "==") if isinstance(result, JsonBytesResult) else bytes(result)


def _as_returned(result: bytes) -> Any:
    """Decodes a result by its encoding. Without an encoding, it tries None, JSON, text and bytes, in that order."""
    if isinstance(result, BytesResult | JsonBytesResult):
        return _as_bytes(result)
    if isinstance(result, TextResult):
        return result.decode()
    if isinstance(result, JsonResult):
        return json.loads(result)
    try:
        return json.loads(result.decode() or "null")
    except UnicodeDecodeError:
        return bytes(result)
    except json.JSONDecodeError:
        return result.decode()


def reject_unevaluated(result: object, what: str) -> None:
    """Raises a permanent PlainFailure if the result is an awaitable or a generator."""
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise PlainFailure(
            f"{what} a {type(result).__name__}, which never runs: declare the handler with async def, and await it."
            " A decorator around such a function needs functools.wraps",
            permanent=True,
        )
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise PlainFailure(f"{what} a generator, which never runs: return a list of its items", permanent=True)
