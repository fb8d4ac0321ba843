"""Remembers the answer to a call that has stored no request id, so that a late copy of the call changes nothing.

A client that gets no response repeats its call on another node, but the network may still deliver the first copy, long
after the answer. "Delete the job NAME" was answered with NOT_FOUND, say, and the caller has since created that job.

Each command of such a call has `Command.call`, a digest of the call. If the call's request id was
generated, the node records the answer under that digest before it responds (api/calls/answers.py). A command with a
recorded digest is rejected.
"""

from collections.abc import Callable
from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.model import errors
from raftsched.model.errors import RaftschedError
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done, Result
from raftsched.state.rules.requests import idempotency_keys
from raftsched.state.rules.requests.generated_ids import TAG_BYTES
from raftsched.store import keys
from raftsched.store.environment import Reader

_REMEMBERED = "This is the earlier answer to this request id; use a new id to try again."
_ERRORS: dict[str, type[RaftschedError]] = {
    kind.reason: kind for kind in vars(errors).values() if hasattr(kind, "reason")
}
# A row is this byte and a serialized CallError, because only the table's index rows may be empty.
_MARK = b"a"


def apply_record_answer(context: ApplyContext, command: command_pb2.RecordAnswer) -> Done:
    _record(context, command.call, command.refusal, command.request_id)
    return Done()


def is_answered(reader: Reader, call: bytes) -> bool:
    return reader.get(reader.tables.idempotency, _key(call)) is not None


def apply_unless_answered(
    call: bytes, apply: Callable[[ApplyContext, Any], Result], context: ApplyContext, operation: Any
) -> Result:
    if error := earlier_answer(context, call):
        raise error
    return apply(context, operation)


def earlier_answer(context: ApplyContext, call: bytes) -> RaftschedError | None:
    """Returns the error with which the call was refused, OutcomeUnknown if it has succeeded, and otherwise None."""
    if (row := context.writer.get(context.tables.idempotency, _key(call))) is None:
        return None
    refusal = command_pb2.CallError.FromString(row[len(_MARK) :])
    if kind := _ERRORS.get(refusal.reason):
        return kind(f"{refusal.message} {_REMEMBERED}", field=refusal.field, **refusal.metadata)
    return errors.OutcomeUnknown("A duplicate of this request was answered concurrently; retry to get its result.")


def earlier_refusal(context: ApplyContext, key: bytes, fingerprint: bytes) -> RaftschedError | None:
    """Returns what `record_taken_name` has recorded for the create with this idempotency key and fingerprint."""
    return earlier_answer(context, _call_of_create(key, fingerprint))


def record_taken_name(context: ApplyContext, key: bytes, fingerprint: bytes, error: RaftschedError) -> None:
    """Records the refusal of a create, if a late copy could otherwise bring back a job that is deleted meanwhile."""
    if isinstance(error, errors.NameTaken):
        _record(context, _call_of_create(key, fingerprint), call_error(error), "")


def _call_of_create(key: bytes, fingerprint: bytes) -> bytes:
    """Creates share commands, so they have no `Command.call`. This takes its place."""
    return key + fingerprint


def call_error(error: RaftschedError) -> command_pb2.CallError:
    return command_pb2.CallError(reason=error.reason, message=error.message, field=error.field, metadata=error.metadata)


def _record(context: ApplyContext, call: bytes, refusal: command_pb2.CallError, request_id: str) -> None:
    """The first answer of a call stays. Without a request id, it gets one that releases itself (generated_ids.py)."""
    if not is_answered(context.writer, call):
        tag, row = _key(call)[-TAG_BYTES:].hex(), _MARK + refusal.SerializeToString(deterministic=True)
        idempotency_keys.put(context, _key(call), row, request_id or f"auto.{tag}.{tag}")


def _key(call: bytes) -> bytes:
    return keys.digest_key((b"answer", b"", b"", call))
