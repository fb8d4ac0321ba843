"""Makes write requests idempotent, by their `request_id`.

A command carries a `Once` message: the request id, the resource that the request is about, and a fingerprint (a hash)
of the request. The state machine uses it to recognize a retry, and applies the command only once.
"""

import uuid
from typing import Any

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.inputs.canonical import canonical_bytes
from raftsched.inputs.validate import check_request_id
from raftsched.internal.v1 import command_pb2
from raftsched.state.rules.requests.idempotency_keys import FINGERPRINT_BYTES
from raftsched.store import keys


def key_of(request: Any) -> str:
    """Returns the request's `request_id`, or a random key if it has none.

    Even then a key is needed: the node proposes a command again if its result is late, and the command must take effect
    only once. No caller can repeat that key, so it releases itself (state/rules/requests/generated_ids.py).
    """
    request_id: str = request.request_id
    if request_id or request.HasField("request_id"):
        return request_id
    tag = uuid.uuid4().hex
    return f"auto.{tag}.{tag}"


def call_digest(context: RpcContext) -> bytes:
    """Returns the digest that answers.py has given to the call, or b"" if it has none."""
    return getattr(context, "call_digest", b"")


def once(request: Any, *about: str | int) -> command_pb2.Once | None:
    """Returns the `Once` message for a request, or None if it has no `request_id`. Raises InvalidField for a bad id.

    `about` names the resource, such as ("node", 3). The fingerprint ignores unknown protobuf fields, so the caller must
    have rejected those already. Otherwise a different request could pass as a retry.
    """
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
