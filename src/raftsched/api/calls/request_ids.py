"""The identity of a call that is carried out once: its request_id, its subject and a digest of the request."""

import uuid
from typing import Any

from raftsched.api.calls.canonical import canonical_bytes
from raftsched.api.calls.validate import check_request_id
from raftsched.internal.v1 import command_pb2
from raftsched.state.rules.requests.idempotency_keys import FINGERPRINT_BYTES
from raftsched.store import keys


def key_of(request: Any) -> str:
    """The request_id, or else a new key: a command is proposed twice if its first answer is late, and must act once."""
    return str(request.request_id if request.HasField("request_id") else uuid.uuid4())


def once(request: Any, *about: str | int) -> command_pb2.Once | None:
    """The identity of a call without unknown fields; None without a request_id. Raises InvalidField."""
    if not request.HasField("request_id"):
        return None
    check_request_id(request.request_id)
    asked = type(request)()
    asked.CopyFrom(request)
    asked.ClearField("request_id")
    asks_for = (request.DESCRIPTOR.name.encode(), canonical_bytes(asked))
    return command_pb2.Once(
        about="/".join(map(str, about)),
        key=request.request_id,
        fingerprint=keys.digest_key(asks_for)[:FINGERPRINT_BYTES],
    )
