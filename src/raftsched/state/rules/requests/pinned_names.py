"""Pins a request to the job ids that its names resolved to when it was first applied.

A name can pass to another job after a cancel, a delete or a rename. A late retry of "cancel nightly" must not cancel
that other job. The ids are therefore stored for as long as the call's request_id is (see request_ids.py), and a retry
uses them instead of resolving the names again.
"""

from collections.abc import Callable
from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import OutcomeUnknown
from raftsched.state.context import ApplyContext
from raftsched.state.results import CancelNeedsWorker, KeyConflict, Result
from raftsched.state.rules.requests import idempotency_keys
from raftsched.store import keys
from raftsched.store.environment import Reader


def pinned_ids(reader: Reader, request: bytes) -> bytes | None:
    """Returns the packed job ids with which the request was applied, or None if it has not been applied."""
    return reader.get(reader.tables.idempotency, _key(request))


def apply_named(
    command: command_pb2.Command, apply: Callable[[ApplyContext, Any], Result], context: ApplyContext, operation: Any
) -> Result:
    """Applies the operation, and pins its request to the ids in the command's `naming`.

    Raises OutcomeUnknown if a concurrent copy of the request has been applied with other ids.
    """
    naming = command.naming
    known = pinned_ids(context.writer, naming.request)
    if known not in (None, naming.jobs):
        raise OutcomeUnknown("A duplicate of this request was applied concurrently; retry to get its result.")
    result = apply(context, operation)
    if known is None and not isinstance(result, CancelNeedsWorker | KeyConflict):
        request_id = command.once.key or command.create_jobs.key or command.trigger_job.key or command.retry_now.key
        idempotency_keys.put(context, _key(naming.request), naming.jobs, request_id)
    return result


def _key(request: bytes) -> bytes:
    return keys.digest_key((b"naming", b"", b"", request))
