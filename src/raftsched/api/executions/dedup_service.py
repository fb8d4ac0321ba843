"""DedupService: lets a handler claim and complete a dedup key, so that its side effect happens once.

Execution is at least once, so a handler may run twice. It claims a key before the side effect, and completes the key
afterwards. A later claim of the same key then returns the stored result. Keys can also be put and read without a lease,
and can join sets.
"""

import os
from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import compress, groupby

from google.protobuf.message import Message

from raftsched.api.calls.errors import outcome_error
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of
from raftsched.api.core_gate import CoreGate
from raftsched.api.executions.key_reads import KeyReads
from raftsched.api.executions.long_polls import MAX_IDS, deadline_s_of
from raftsched.api.jobs.messages import timestamp
from raftsched.common import masking
from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.internal.v1 import command_pb2
from raftsched.model import disk_refusal, key_writes, limits
from raftsched.model.errors import InvalidField
from raftsched.state.commands.dedup import is_step_key
from raftsched.state.results import KeyClaimed, KeysChanged, KeysWritten, NextStepClaimed, Rejected, Result
from raftsched.state.rules.children.steps import check_error
from raftsched.state.rules.requests.idempotency_keys import FINGERPRINT_BYTES
from raftsched.store import keys
from raftsched.store.executions.dedup_rows import Name
from raftsched.v1 import dedup_pb2, dedup_pb2_grpc
from raftsched.v1.child_pb2 import StepError


class DedupService(dedup_pb2_grpc.DedupServiceServicer):
    """The gRPC servicer for dedup keys."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._reads = KeyReads(gate, wall_ms)

    async def Claim(self, request: dedup_pb2.ClaimRequest, context: RpcContext) -> dedup_pb2.ClaimResponse:
        claim = _claim_command(request)
        return (await self._change_one(command_pb2.ChangeKeys(claims=[claim]), context)).claim

    async def Complete(self, request: dedup_pb2.CompleteRequest, context: RpcContext) -> dedup_pb2.CompleteResponse:
        completion = _complete_command(request)
        return (await self._change_one(command_pb2.ChangeKeys(completions=[completion]), context)).completion

    async def BulkChangeKeys(
        self, request: dedup_pb2.BulkChangeKeysRequest, context: RpcContext
    ) -> dedup_pb2.BulkChangeKeysResponse:
        count, limit = len(request.completions) + len(request.claims), limits.DEDUP_BULK_MAX_REQUESTS
        if not 1 <= count <= limit:
            raise InvalidField(
                f"{count:,} claims and completions; 1–{limit} are allowed", field="claims", limit=str(limit)
            )
        command = command_pb2.Command()
        completions, claims = command.change_keys.completions, command.change_keys.claims
        invalid: dict[int, Rejected] = {}
        for position, completion in enumerate(request.completions):
            try:
                _complete_command(completion, completions.add)
            except InvalidField as error:
                invalid[position] = Rejected(error)
        for position, claim in enumerate(request.claims, len(request.completions)):
            try:
                _claim_command(claim, claims.add)
            except InvalidField as error:
                invalid[position] = Rejected(error)
        results = list(await self._change(command, context)) if len(invalid) < count else []
        for position, rejected in invalid.items():
            results.insert(position, rejected)
        # Claims by the executions of one lease usually have equal results, so consecutive equal results are serialized
        # only once.
        response = dedup_pb2.BulkChangeKeysResponse()
        for result, alike in groupby(results):
            one = dedup_pb2.BulkChangeKeysResponse(outcomes=[self._outcome(result)])
            response.MergeFromString(one.SerializeToString() * len(list(alike)))
        return response

    async def WriteKeys(self, request: dedup_pb2.WriteKeysRequest, context: RpcContext) -> dedup_pb2.WriteKeysResponse:
        namespace = _checked_namespace(request.namespace)
        key_writes.check(request)
        for at, write in enumerate(request.writes):
            validate.check_text(write.key, limits.DEDUP_KEY_MAX_LENGTH, f"writes[{at}].key")
            validate.check_text(write.set_name, limits.DEDUP_KEY_MAX_LENGTH, f"writes[{at}].set_name")
            if write.HasField("keep"):
                validate.duration_ms(write.keep, f"writes[{at}].keep", low_ms=0, high_ms=limits.HORIZON_MS)
        command = command_pb2.Command()
        (call := command.write_keys.calls.add()).CopyFrom(request)
        # Even a call that its client never repeats needs a writer, because this node may propose it twice.
        call.namespace, call.writer = namespace, request.writer or int.from_bytes(os.urandom(keys.ID_BYTES))
        written = await self._gate.submit(command, context, ops=len(request.writes))
        assert isinstance(written, KeysWritten)
        return dedup_pb2.WriteKeysResponse(sets=written.sets, index=self._gate.response_index)

    async def GetKeys(self, request: dedup_pb2.GetKeysRequest, context: RpcContext) -> dedup_pb2.GetKeysResponse:
        namespace = _checked_namespace(request.namespace)
        if not 1 <= len(request.keys) <= MAX_IDS:
            raise InvalidField(
                f"{len(request.keys):,} keys; 1–{MAX_IDS:,} are allowed", field="keys", limit=str(MAX_IDS)
            )
        for at, one in enumerate(request.keys):
            _check_key(one.key, f"keys[{at}].key")
        deadline_s = deadline_s_of(request.wait, "wait", context) if request.HasField("wait") else None
        seen = {Name(namespace, one.key): one.version for one in request.keys}
        return await self._reads.changed(seen, deadline_s, context)

    async def ListSetMembers(
        self, request: dedup_pb2.ListSetMembersRequest, context: RpcContext
    ) -> dedup_pb2.ListSetMembersResponse:
        namespace = _checked_namespace(request.namespace)
        _check_key(request.set_name, "set_name")
        return await self._reads.members(namespace, request, context)

    async def _change_one(self, change: command_pb2.ChangeKeys, context: RpcContext) -> dedup_pb2.KeyOutcome:
        (result,) = await self._change(command_pb2.Command(change_keys=change), context)
        if isinstance(result, Rejected):
            raise result.error
        return self._outcome(result)

    async def _change(self, command: command_pb2.Command, context: RpcContext) -> Sequence[Result]:
        """Submits a ChangeKeys command, and returns the results of its completions and then of its claims.

        While full disks suspend work, no step or dedup block may begin, since its result might not be stored. Reads
        that come with other requests share their commit, and otherwise need none.
        """
        change = command.change_keys
        only_reads = not change.completions and all(claim.read_only for claim in change.claims)
        if only_reads and (found := await self._reads.read_claims(change.claims, context)):
            return found
        if (refusal := self._gate.core.refusal_of_work()) is None or not disk_refusal.is_suspension(refusal):
            return await self._submit(command, context)
        for completion in change.completions:
            if completion.step.claims_next:
                completion.step.claims_next = False
        passes = [claim.read_only or claim.records_start or claim.starts_attempt for claim in change.claims]
        rest = command_pb2.ChangeKeys(completions=change.completions, claims=compress(change.claims, passes))
        passes = [True] * len(change.completions) + passes
        results = iter(await self._submit(command_pb2.Command(change_keys=rest), context) if any(passes) else ())
        return [next(results) if has_passed else Rejected(refusal) for has_passed in passes]

    async def _submit(self, command: command_pb2.Command, context: RpcContext) -> Sequence[Result]:
        completions, claims = command.change_keys.completions, command.change_keys.claims
        changed = await self._gate.submit(command, context, ops=len(completions) + len(claims))
        assert isinstance(changed, KeysChanged)
        return changed.results

    def _outcome(self, result: Result) -> dedup_pb2.KeyOutcome:
        if isinstance(result, Rejected):
            return dedup_pb2.KeyOutcome(error=outcome_error(result.error))
        if not isinstance(result, KeyClaimed):
            completion = dedup_pb2.CompleteResponse(index=self._gate.response_index)
            if isinstance(result, NextStepClaimed):
                completion.step_key_seed = result.key_seed
            return dedup_pb2.KeyOutcome(completion=completion)
        claim = dedup_pb2.ClaimResponse(
            claimed=result.claimed,
            completed=result.completed,
            result=result.result,
            owner_token=result.token,
            expire_time=timestamp(result.expiry_ms) if result.expiry_ms else None,
            index=self._gate.response_index,
        )
        if result.step_key:
            claim.step_key = result.step_key
        if result.is_spared:
            claim.is_spared = True
        return dedup_pb2.KeyOutcome(claim=claim)


def _claim_command(
    request: dedup_pb2.ClaimRequest, make: Callable[..., command_pb2.ClaimKey] = command_pb2.ClaimKey
) -> command_pb2.ClaimKey:
    namespace = _checked_namespace(request.namespace)
    key, execution, token = request.key, request.execution_id, request.token
    if request.starts_attempt:
        _refuse_other_fields(request, "starts_attempt", ("namespace", "execution_id", "token"))
        validate.check_id(execution, "execution_id")
        validate.check_id(token, "token")
        return make(namespace=namespace, execution=execution, token=token, starts_attempt=True)
    _check_key(key)
    if request.read_only:
        _refuse_other_fields(request, "read_only", ("namespace", "key"))
        return make(namespace=namespace, key=key, read_only=True)
    validate.check_id(execution, "execution_id")
    validate.check_id(token, "token")
    keep_ms = _keep_ms(request, "keep")
    step = request.step if request.HasField("step") else None
    # A dead letter outlives the default `keep`, and its replay must find the key. On a step's key, the flag would also
    # choose the journal.
    lasts_by_default = not (request.HasField("keep") or request.records_start or is_step_key(key))
    return make(
        namespace=namespace,
        key=key,
        execution=execution,
        token=token,
        keep_ms=keep_ms,
        keep_while_unfinished=request.keep_while_unfinished or lasts_by_default,
        step=step,
        records_start=request.records_start,
    )


def _complete_command(
    request: dedup_pb2.CompleteRequest, make: Callable[..., command_pb2.CompleteKey] = command_pb2.CompleteKey
) -> command_pb2.CompleteKey:
    namespace = _checked_namespace(request.namespace)
    key, token, result = request.key, request.token, request.result
    _check_key(key)
    if len(result) > (limit := limits.completion_max_bytes(is_step=request.HasField("step"))):
        raise InvalidField(
            f"{len(result):,} bytes are too many; at most {limit:,} are allowed", field="result", limit=str(limit)
        )
    if request.HasField("put"):
        _refuse_other_fields(request, "put", ("namespace", "key", "result"))
        return make(namespace=namespace, key=key, result=result, put=_put_of(request, namespace))
    validate.check_id(token, "token")
    if step := request.step if request.HasField("step") else None:
        validate.check_id(step.execution_id, "step.execution_id")
        if step.HasField("error"):
            check_error(step.error)
            _mask(step.error)
    return make(namespace=namespace, key=key, token=token, result=result, step=step)


def _put_of(request: dedup_pb2.CompleteRequest, namespace: str) -> command_pb2.KeyPut:
    keep_ms, request_id = _keep_ms(request.put, "put.keep"), key_of(request.put)
    validate.check_request_id(request_id, "put.request_id")
    fingerprint = keys.digest_key((keys.pack_id(keep_ms), request.result))[:FINGERPRINT_BYTES]
    once = command_pb2.Once(about=f"dedup/{namespace}/{request.key}", key=request_id, fingerprint=fingerprint)
    return command_pb2.KeyPut(keep_ms=keep_ms, once=once)


def _keep_ms(request: dedup_pb2.ClaimRequest | dedup_pb2.KeyPut, field: str) -> int:
    if not request.HasField("keep"):
        return limits.DEDUP_KEEP_DEFAULT_MS
    return validate.duration_ms(request.keep, field, low_ms=limits.DEDUP_KEEP_MIN_MS, high_ms=limits.DEDUP_KEEP_MAX_MS)


def _refuse_other_fields(request: Message, mode: str, allowed: Sequence[str]) -> None:
    for field, _ in request.ListFields():
        if field.name != mode and field.name not in allowed:
            raise InvalidField(f"must be unset with {mode}, which takes only {', '.join(allowed)}", field=field.name)


@lru_cache(maxsize=256)
def _checked_namespace(given: str) -> str:
    namespace = given or DEFAULT_NAMESPACE
    validate.check_namespace(namespace)
    return namespace


def _check_key(key: str, field: str = "key") -> None:
    if not key:
        raise InvalidField(f"empty; 1–{limits.DEDUP_KEY_MAX_LENGTH} characters are allowed", field=field)
    validate.check_text(key, limits.DEDUP_KEY_MAX_LENGTH, field)


def _mask(error: StepError) -> None:
    """Masks the message in place, because any program can be a worker. Later runs need the details as they are."""
    error.message = masking.mask_strong(error.message).encode()[: limits.ERROR_MAX_BYTES].decode(errors="ignore")
