"""DedupService: lets a handler claim and complete a dedup key, so that its side effect happens once.

Execution is at least once, so a handler may run twice. It claims a key before the side effect, and completes the key
afterwards. A later claim of the same key then returns the stored result.
"""

from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import groupby

from raftsched.api.calls.errors import outcome_error
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.messages import timestamp
from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import InvalidField, NodeTooOld
from raftsched.state.results import KeyClaimed, KeysChanged, Rejected, Result
from raftsched.state.rules.children.steps import check_error
from raftsched.v1 import dedup_pb2, dedup_pb2_grpc, job_pb2


class DedupService(dedup_pb2_grpc.DedupServiceServicer):
    """The gRPC servicer for dedup keys."""

    def __init__(self, gate: CoreGate) -> None:
        self._gate = gate

    async def Claim(self, request: dedup_pb2.ClaimRequest, context: RpcContext) -> dedup_pb2.ClaimResponse:
        claim = _claim_command(request, await self._level_for([request], context))
        return (await self._change_one(command_pb2.ChangeKeys(claims=[claim]), context)).claim

    async def Complete(self, request: dedup_pb2.CompleteRequest, context: RpcContext) -> dedup_pb2.CompleteResponse:
        change = command_pb2.ChangeKeys(completions=[_complete_command(request)])
        return (await self._change_one(change, context)).completion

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
        level = await self._level_for(request.claims, context)
        for position, claim in enumerate(request.claims, len(request.completions)):
            try:
                _claim_command(claim, level, claims.add)
            except (InvalidField, NodeTooOld) as error:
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

    async def _level_for(self, claims: Sequence[dedup_pb2.ClaimRequest], context: RpcContext) -> int:
        """Catches up before a claim is refused for the level, since a node with a replaced disk starts at level 1."""
        level = self._gate.core.machine.level
        if (level < levels.DEDUP_WHILE_UNFINISHED and any(claim.keep_while_unfinished for claim in claims)) or (
            level < levels.START_RECORDS and any(claim.records_start for claim in claims)
        ):
            await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
        return self._gate.core.machine.level

    async def _change_one(self, change: command_pb2.ChangeKeys, context: RpcContext) -> dedup_pb2.KeyOutcome:
        (result,) = await self._change(command_pb2.Command(change_keys=change), context)
        if isinstance(result, Rejected):
            raise result.error
        return self._outcome(result)

    async def _change(self, command: command_pb2.Command, context: RpcContext) -> Sequence[Result]:
        """Submits a ChangeKeys command, and returns the results of its completions and then of its claims.

        Cluster level 1 lacks ChangeKeys, so there each completion and claim is submitted as a separate command.
        """
        completions, claims = command.change_keys.completions, command.change_keys.claims
        if self._gate.core.machine.level >= levels.BATCHED_DEDUP_KEYS:
            changed = await self._gate.submit(command, context, ops=len(completions) + len(claims))
            assert isinstance(changed, KeysChanged)
            return changed.results
        parts = [command_pb2.Command(complete_key=completion) for completion in completions]
        parts += [command_pb2.Command(claim_key=claim) for claim in claims]
        return [result for result, _ in await self._gate.submit_many(parts, lambda _view, _result: None, context)]

    def _outcome(self, result: Result) -> dedup_pb2.KeyOutcome:
        if isinstance(result, Rejected):
            return dedup_pb2.KeyOutcome(error=outcome_error(result.error))
        if not isinstance(result, KeyClaimed):
            return dedup_pb2.KeyOutcome(completion=dedup_pb2.CompleteResponse(index=self._gate.response_index))
        claim = dedup_pb2.ClaimResponse(
            claimed=result.claimed,
            completed=result.completed,
            result=result.result,
            owner_token=result.token,
            expire_time=timestamp(result.expiry_ms),
            index=self._gate.response_index,
        )
        return dedup_pb2.KeyOutcome(claim=claim)


def _claim_command(
    request: dedup_pb2.ClaimRequest, level: int, make: Callable[..., command_pb2.ClaimKey] = command_pb2.ClaimKey
) -> command_pb2.ClaimKey:
    namespace = _checked_namespace(request.namespace)
    key, execution, token = request.key, request.execution_id, request.token
    _check_key(key)
    validate.check_id(execution, "execution_id")
    validate.check_id(token, "token")
    keep_ms = limits.DEDUP_KEEP_DEFAULT_MS
    if request.HasField("keep"):
        keep_ms = validate.duration_ms(
            request.keep, "keep", low_ms=limits.DEDUP_KEEP_MIN_MS, high_ms=limits.DEDUP_KEEP_MAX_MS
        )
    if is_kept := request.keep_while_unfinished:
        levels.require(levels.DEDUP_WHILE_UNFINISHED, level, field="keep_while_unfinished")
    if records_start := request.records_start:
        levels.require(levels.START_RECORDS, level, field="records_start")
    step = request.step if request.HasField("step") else None
    return make(
        namespace=namespace,
        key=key,
        execution=execution,
        token=token,
        keep_ms=keep_ms,
        keep_while_unfinished=is_kept,
        step=step,
        records_start=records_start,
    )


def _complete_command(
    request: dedup_pb2.CompleteRequest, make: Callable[..., command_pb2.CompleteKey] = command_pb2.CompleteKey
) -> command_pb2.CompleteKey:
    namespace = _checked_namespace(request.namespace)
    key, token, result = request.key, request.token, request.result
    _check_key(key)
    validate.check_id(token, "token")
    if len(result) > limits.SMALL_RESULT_MAX_BYTES:
        raise InvalidField(
            f"{len(result):,} bytes are too many; at most {limits.SMALL_RESULT_MAX_BYTES:,} are allowed",
            field="result",
            limit=str(limits.SMALL_RESULT_MAX_BYTES),
        )
    if step := request.step if request.HasField("step") else None:
        validate.check_id(step.execution_id, "step.execution_id")
        check_error(step.error)
    return make(namespace=namespace, key=key, token=token, result=result, step=step)


@lru_cache(maxsize=256)
def _checked_namespace(given: str) -> str:
    namespace = given or DEFAULT_NAMESPACE
    validate.check_namespace(namespace)
    return namespace


def _check_key(key: str) -> None:
    if not key:
        raise InvalidField(f"empty; 1–{limits.DEDUP_KEY_MAX_LENGTH} characters are allowed", field="key")
    validate.check_text(key, limits.DEDUP_KEY_MAX_LENGTH, "key")
