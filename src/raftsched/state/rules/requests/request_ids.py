"""Applies a call at most once per request_id, so that a late retry changes nothing.

A client sends the same request_id with every retry of a call. Most commands are harmless if they are repeated
immediately, but a pause that arrives again after the resume is not. A successful call's request_id is stored in the
same table as the idempotency keys of creates, and for as long. answers.py covers the calls that store no id, such as
rejected ones.

A command carries its request_id in a Once message, with a fingerprint (a hash) of the request. The id is scoped to the
call's target, `Once.about`, such as "job/12".
"""

from collections.abc import Callable
from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import IdempotencyConflict, InvalidField
from raftsched.model.limits import REQUEST_ID_MAX_LENGTH
from raftsched.state.context import ApplyContext
from raftsched.state.results import CancelNeedsWorker, Repeated, Result
from raftsched.state.rules.requests import idempotency_keys
from raftsched.store import keys
from raftsched.store.environment import Reader

MAX_ABOUT_BYTES = 1_000


def apply_once(
    once: command_pb2.Once, apply: Callable[[ApplyContext, Any], Result], context: ApplyContext, operation: Any
) -> Result:
    check(once)
    if was_applied(context.writer, once):
        return Repeated()
    result = apply(context, operation)
    if not isinstance(result, CancelNeedsWorker):
        remember(context, once)
    return result


def was_applied(reader: Reader, once: command_pb2.Once) -> bool:
    """Whether this request has been applied.

    Raises IdempotencyConflict if a different request used its id and target.
    """
    known = reader.get(reader.tables.idempotency, key_of(once))
    if known is not None and known != once.fingerprint:
        raise IdempotencyConflict(field="request_id")
    return known is not None


def is_taken(reader: Reader, once: command_pb2.Once) -> bool:
    """Whether any request has used this request_id for the same target."""
    return reader.get(reader.tables.idempotency, key_of(once)) is not None


def check(once: command_pb2.Once) -> None:
    """Raises InvalidField if the request_id, the target or the fingerprint has an invalid length."""
    if not 1 <= len(once.key) <= REQUEST_ID_MAX_LENGTH:
        raise InvalidField(f"must be 1 to {REQUEST_ID_MAX_LENGTH} characters long", field="request_id")
    if len(once.about.encode()) > MAX_ABOUT_BYTES:
        raise InvalidField(f"must be at most {MAX_ABOUT_BYTES} bytes in UTF-8", field="about")
    if len(once.fingerprint) != idempotency_keys.FINGERPRINT_BYTES:
        raise InvalidField(f"is not {idempotency_keys.FINGERPRINT_BYTES} bytes", field="fingerprint")


def remember(context: ApplyContext, once: command_pb2.Once) -> None:
    """Records that the request has been applied."""
    idempotency_keys.put(context, key_of(once), once.fingerprint, once.key)


def key_of(once: command_pb2.Once) -> bytes:
    # The table of request ids also has other kinds of keys. They cannot collide with this hash of four parts, because
    # they hash fewer parts, or a first part other than "once".
    return keys.digest_key((b"once", b"", once.about.encode(), once.key.encode()))
