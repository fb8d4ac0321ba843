"""Encodes a job's payload, and checks its size."""

import json
from typing import Any

from raftsched.client.errors import InvalidField

MAX_PAYLOAD_BYTES = 4 * 1024 * 1024
_JSON = "application/json"
_TEXT = "text/plain; charset=utf-8"
_json_text = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False).encode


def encode_payload(payload: Any) -> tuple[bytes, str]:
    """Returns the payload's bytes, and the content type that its Python type implies. Raises InvalidField."""
    encoded = _payload_with_type(payload)
    if (size := len(encoded[0])) > MAX_PAYLOAD_BYTES:
        raise InvalidField(
            f"{size:,} bytes are too many; at most {MAX_PAYLOAD_BYTES:,} are allowed: store the data elsewhere, and"
            " send its location",
            field="payload",
            metadata={"limit": str(MAX_PAYLOAD_BYTES)},
        )
    return encoded


def _payload_with_type(payload: Any) -> tuple[bytes, str]:
    if payload is None:
        return b"", ""
    if isinstance(payload, bytes | bytearray | memoryview):
        return bytes(payload), ""
    if isinstance(payload, str):
        try:
            return payload.encode(), _TEXT
        except UnicodeEncodeError as error:
            raise InvalidField("has characters that are not Unicode", field="payload") from error
    try:
        return _json_text(payload).encode(), _JSON
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidField(f"neither bytes, str nor JSON: {error}", field="payload") from error
