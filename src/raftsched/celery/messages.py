"""Stores a kombu message as the payload of a job or the data of a broadcast.

The payload is a JSON object, so that the dashboard can show and search it. It begins with the task's id and arguments,
which a list of jobs previews. The body follows the first line break, in one of four forms:

    {"headers":{"id":"…","argsrepr":"(1, 2)",…},"properties":{…},…     and then
    ,⏎"body":[[1, 2], {}, …]}     a JSON body, unchanged
    ,⏎"base64":"gASV…"}           any other small body, such as a pickle
    }⏎ and the bytes              any other large body, since base64 would add a third
    ,⏎"parts":"…"}                the reference to a body that no payload can hold; see large_messages.py

A body with hidden arguments never has the first form, and has the third only after compression. That is no encryption.

Only a Celery worker decodes a body, after it has checked `accept_content`.
"""

import base64
import json
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from kombu import compression
from kombu.utils import json as kombu_json

from raftsched.celery.body_registry import PARTS_FIELD
from raftsched.celery.protocol import CONTENT_TYPE
from raftsched.client.errors import InvalidField

# kombu's form of a message: "body", "content-type", "content-encoding", "headers" and "properties".
Message = dict[str, Any]

_FIRST_HEADERS = ("id", "argsrepr", "kwargsrepr")
_BASE64_MAX_BYTES, _HIDDEN_BASE64_MAX_BYTES = 32 * 1024, 2 * 1024 * 1024
_JSON_BODY, _BASE64_BODY = b'"body":', b'"base64":'
_encode_json = kombu_json.JSONEncoder(separators=(",", ":")).encode
_JSON_CONTENT_TYPE = f"{CONTENT_TYPE}+json"


def encode(message: Message, *, is_hidden: bool = False) -> tuple[bytes, str]:
    """Returns the payload and its content type. With `is_hidden`, previews and searches cannot read the body."""
    body, headers = body_of(message), message["headers"]
    base64_max_bytes = _HIDDEN_BASE64_MAX_BYTES if is_hidden else _BASE64_MAX_BYTES
    if is_hidden and len(body) > base64_max_bytes and not headers.get("compression"):
        body, method = compression.compress(body, "zlib")
        headers = headers | {"compression": method}
    head = _head(message, headers)
    if message["content-type"] == "application/json" and not (is_hidden or headers.get("compression")):
        return b"%b,\n%b%b}" % (head[:-1], _JSON_BODY, body), _JSON_CONTENT_TYPE
    if len(body) <= base64_max_bytes:
        return b'%b,\n%b"%b"}' % (head[:-1], _BASE64_BODY, base64.b64encode(body)), _JSON_CONTENT_TYPE
    return b"%b\n%b" % (head, body), CONTENT_TYPE


def encode_apart(message: Message, reference: str) -> tuple[bytes, str]:
    """Like `encode`, but the payload has a reference instead of the body."""
    head = _head(message, message["headers"])
    return b'%b,\n%b"%b"}' % (head[:-1], PARTS_FIELD, reference.encode()), _JSON_CONTENT_TYPE


def body_of(message: Message) -> bytes:
    body = message["body"]
    return body.encode(errors="surrogatepass") if isinstance(body, str) else bytes(body)


def _head(message: Message, headers: dict[str, Any]) -> bytes:
    fields = {"headers": {name: headers[name] for name in _FIRST_HEADERS if name in headers} | headers}
    fields |= {name: value for name, value in message.items() if name not in ("headers", "body")}
    head: bytes = _encode_json(fields).encode()
    return head


def decode(payload: bytes, parts: Sequence[bytes] = ()) -> Message:
    """Returns the message. `parts` are those of its body, if the payload has only a reference.

    Raises ValueError if the payload has none of the forms, as after a careless edit.
    """
    head, _, rest = payload.partition(b"\n")
    if parts:
        message, body = kombu_json.loads(head[:-1] + b"}"), b"".join(parts)
    elif head.endswith(b",") and rest.startswith(_JSON_BODY) and rest.endswith(b"}"):
        message, body = kombu_json.loads(head[:-1] + b"}"), rest[len(_JSON_BODY) : -1]
    elif head.endswith(b"}") and rest.strip():
        message, body = kombu_json.loads(head), rest
    else:
        message, body = _decode_whole(payload)
    if not isinstance(message, dict) or not all(isinstance(message.get(at), dict) for at in ("headers", "properties")):
        raise ValueError('a Celery message needs the objects "headers" and "properties"')
    return message | {"body": body}


def _decode_whole(payload: bytes) -> tuple[object, bytes]:
    """Also reads a payload that an operator has edited, and whose line breaks have changed."""
    fields = json.loads(payload)
    if not isinstance(fields, dict) or not ("body" in fields or isinstance(fields.get("base64"), str)):
        raise ValueError('a Celery message needs "body" or "base64"')
    body = json.dumps(fields.pop("body")).encode() if "body" in fields else base64.b64decode(fields.pop("base64"))
    return kombu_json.loads(json.dumps(fields)), body


def eta_of(message: Message) -> datetime | None:
    """Reads a task's `eta` as a Celery worker does, for which a time without a zone is in UTC. Raises InvalidField."""
    headers = message["headers"]
    if not (eta := headers.get("eta")) or not headers.get("task"):
        return None
    try:
        parsed = eta if isinstance(eta, datetime) else datetime.fromisoformat(str(eta))
    except ValueError:
        raise InvalidField(f"{eta!r} is neither a datetime nor a time in ISO 8601", field="eta") from None
    return parsed if parsed.tzinfo else parsed.replace(tzinfo=UTC)


def limit_eta(message: Message, scheduled_for: datetime) -> None:
    """Moves the `eta` to the execution's time if an operator has made that earlier. Celery would wait for the `eta`."""
    if (eta := eta_of(message)) is not None and eta > scheduled_for:
        message["headers"]["eta"] = scheduled_for.isoformat()
