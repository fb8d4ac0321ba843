"""Remembers the answer to a call that has stored no request id, so that a late copy of the call changes nothing.

A client that gets no response repeats its call on another node, but the network may still deliver the first copy, long
after the answer. "Delete the limit" was answered with NOT_FOUND, say, and the caller has since set that limit.

From level 7 on, each command of such a call has `Command.call`, a digest of the call. The node records the answer under
that digest before it responds (api/calls/answers.py). A command with a recorded digest is rejected.
"""

from collections.abc import Callable
from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.model import errors
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done, Result
from raftsched.state.rules.requests import idempotency_keys
from raftsched.store import keys
from raftsched.store.environment import Reader

_ERRORS = {kind.reason: kind for kind in vars(errors).values() if hasattr(kind, "reason")}
# A row is this byte and a serialized CallError, because only the table's index rows may be empty.
_MARK = b"a"


def apply_record_answer(context: ApplyContext, command: command_pb2.RecordAnswer) -> Done:
    """The first answer of a call stays."""
    if not is_answered(context.writer, command.call):
        row = _MARK + command.refusal.SerializeToString(deterministic=True)
        idempotency_keys.put(context, _key(command.call), row, command.request_id)
    return Done()


def is_answered(reader: Reader, call: bytes) -> bool:
    return reader.get(reader.tables.idempotency, _key(call)) is not None


def apply_unless_answered(
    call: bytes, apply: Callable[[ApplyContext, Any], Result], context: ApplyContext, operation: Any
) -> Result:
    """Raises the error with which the call was refused, or OutcomeUnknown if it has succeeded."""
    if (row := context.writer.get(context.tables.idempotency, _key(call))) is None:
        return apply(context, operation)
    refusal = command_pb2.CallError.FromString(row[len(_MARK) :])
    if kind := _ERRORS.get(refusal.reason):
        raise kind(refusal.message, field=refusal.field, **refusal.metadata)
    raise errors.OutcomeUnknown("A duplicate of this request was answered concurrently; retry to get its result.")


def _key(call: bytes) -> bytes:
    return keys.digest_key((b"answer", b"", b"", call))
