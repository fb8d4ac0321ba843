"""Records the answer to a changing call that has not stored its request id, before the caller gets that answer.

A command that succeeds stores its call's id. That leaves two kinds of call, whose abandoned copies could otherwise undo
a later call: those that are refused, and applies, which submit no command for a resource that is as it should be.
state/rules/requests/answers.py stops such copies.

Only calls with a generated id are recorded. A caller who has chosen the id may repeat the call on purpose, as when a
cancel came before its job, and such a repeat looks exactly like a late copy.
"""

import hashlib
import re
from typing import Any

from raftsched.api.access.guard import Behaviour
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.internal.v1.command_pb2 import Command, RecordAnswer
from raftsched.model.errors import Code, RaftschedError
from raftsched.state.rules.requests.answers import call_error
from raftsched.state.rules.requests.generated_ids import tags_of

# The state machine itself records these calls when they change nothing. Broadcasts are not replicated.
_NEEDS_NO_RECORD = re.compile(r"/((Batch)?CreateJob|CreateWorkflow|ChangeSchedules|PublishBroadcasts)")
_APPLIES = "/raftsched.v1.ApplyService/"
# The refusals that a later call can lift. Any other one is either permanent, or asks for a retry.
_REFUSED_BY_STATE = frozenset({Code.NOT_FOUND, Code.ALREADY_EXISTS, Code.FAILED_PRECONDITION})


def may_undo(method: str) -> bool:
    """Whether the calls of a unary method must pass `answer_once`."""
    return not _NEEDS_NO_RECORD.search(method)


async def answer_once(gate: CoreGate, method: str, behaviour: Behaviour, request: Any, context: RpcContext) -> Any:
    """Runs a call. If its answer cannot be recorded, raises that error instead, and the client retries."""
    if not getattr(request, "request_id", "") or getattr(request, "dry_run", False):
        return await behaviour(request, context)
    # Services change their requests, for example by replacing names with ids.
    request_id, digest = request.request_id, hashlib.sha256(method.encode())
    digest.update(request.SerializeToString(deterministic=True))
    call = context.call_digest = digest.digest()[:16]  # type: ignore[attr-defined]
    if not tags_of(request_id):
        # The call still needs its digest, because an answer that an earlier release wrote holds until it expires.
        return await behaviour(request, context)
    try:
        response = await behaviour(request, context)
    except RaftschedError as error:
        if error.code in _REFUSED_BY_STATE:
            await _record(gate, RecordAnswer(call=call, refusal=call_error(error)), context)
        raise
    if method.startswith(_APPLIES):
        await _record(gate, RecordAnswer(call=call, request_id=request_id), context)
    return response


async def _record(gate: CoreGate, answer: RecordAnswer, context: RpcContext) -> None:
    # The record itself must pass, even if a copy of the call has been answered.
    context.call_digest = b""  # type: ignore[attr-defined]
    await gate.submit(Command(record_answer=answer), context)
