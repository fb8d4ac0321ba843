"""LimitService: creates, lists and deletes limits, and closes circuits.

A limit caps the concurrency or the rate at which the executions of one queue, tenant or handler are leased. A tenant's
limit can also set its weight in the fair shares of tenants. The state machine enforces the limits.
"""

from collections.abc import Callable
from functools import partial
from typing import cast

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import once
from raftsched.api.core_gate import CoreGate
from raftsched.api.search.paging import (
    Listing,
    decode_text_token,
    encode_text_token,
    page_size,
)
from raftsched.inputs import validate
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import EtagMismatch, InvalidField
from raftsched.state.commands.put_limit import LIMIT_CHANGED
from raftsched.state.queries.circuits import open_handlers
from raftsched.state.queries.limits import LimitRecord, get_limit, list_limits
from raftsched.state.results import CircuitsClosed, LimitStored, Result
from raftsched.state.rules.requests.request_ids import was_applied
from raftsched.state.scheduler.limits import ALL_HANDLERS_KEY, DEFAULT_KEY
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.queues.limit_rows import etag_of
from raftsched.v1 import job_pb2, limit_pb2, limit_pb2_grpc

_TENANT = limit_pb2.LIMIT_SCOPE_TENANT
_SUBJECT_CHECKS: dict[str, Callable[..., None]] = {
    "handler": validate.check_handler,
    "queue": validate.check_queue,
    "tenant": partial(validate.check_text, max_length=limits.TENANT_MAX_LENGTH),
    "worker": partial(validate.check_text, max_length=limits.WORKER_NAME_MAX_LENGTH),
}


class LimitService(limit_pb2_grpc.LimitServiceServicer):
    """The gRPC servicer for limits."""

    def __init__(self, gate: CoreGate) -> None:
        self._gate = gate

    def _messages(self, view: View, *records: LimitRecord) -> list[limit_pb2.Limit]:
        live = self._gate.core.machine.queues.limits
        open_circuits, found = live.open_circuits(), []
        for record in records:
            key, has_breaker = keys.limit(record.scope, record.name), record.row.circuit_breaker
            found.append(_message(record, open_circuits[key] if has_breaker else 0))
            if has_breaker and key == ALL_HANDLERS_KEY:
                found[-1].open_handlers.extend(open_handlers(view, live))
        return found

    async def PutLimit(self, request: limit_pb2.PutLimitRequest, context: RpcContext) -> limit_pb2.PutLimitResponse:
        command = put_command(request.limit)
        put = command_pb2.Command(put_limit=command, once=once(request, "limit", command.scope, command.name))
        stored = await self._submit(put, command.scope, command.name, request, context)
        if isinstance(stored, LimitStored):
            record = LimitRecord(command.scope, command.name, stored.row, stored.leased)
            with self._gate.core.store.read() as view:
                return limit_pb2.PutLimitResponse(
                    limit=self._messages(view, record)[0], index=self._gate.response_index
                )

        def read_view(view: View) -> limit_pb2.Limit:
            now = get_limit(view, self._gate.core.machine.leased_under, command.scope, command.name)
            return (
                self._messages(view, now)[0] if now else limit_pb2.Limit(scope=request.limit.scope, name=command.name)
            )

        # This is a retry of a request that was already applied, so return the limit as it is now. If it has been
        # deleted since, return only its scope and name.
        limit = await self._gate.read(read_view, job_pb2.ReadOptions(), context)
        return limit_pb2.PutLimitResponse(limit=limit, index=self._gate.response_index)

    async def ListLimits(
        self, request: limit_pb2.ListLimitsRequest, context: RpcContext
    ) -> limit_pb2.ListLimitsResponse:
        limit = page_size(request.page_size)

        def read_view(view: View) -> limit_pb2.ListLimitsResponse:
            page = list_limits(
                view, self._gate.core.machine.leased_under, after=_position(request.page_token), limit=limit
            )
            return limit_pb2.ListLimitsResponse(
                limits=self._messages(view, *page.items),
                next_page_token=_token(page.items[-1]) if page.next is not None else "",
                index=view.state().applied_index,
            )

        return await self._gate.read(read_view, request.read, context)

    async def DeleteLimit(
        self, request: limit_pb2.DeleteLimitRequest, context: RpcContext
    ) -> limit_pb2.DeleteLimitResponse:
        _check_name(request.scope, request.name, "")
        command = command_pb2.DeleteLimit(scope=request.scope, name=request.name)
        delete = command_pb2.Command(delete_limit=command, once=once(request, "limit", request.scope, request.name))
        await self._submit(delete, request.scope, request.name, request, context)
        return limit_pb2.DeleteLimitResponse(index=self._gate.response_index)

    async def _submit(
        self,
        command: command_pb2.Command,
        scope: int,
        name: str,
        request: limit_pb2.PutLimitRequest | limit_pb2.DeleteLimitRequest,
        context: RpcContext,
    ) -> Result:
        """Submits a change under the request's `expected_etag`. Raises EtagMismatch.

        The state machine checks the etag atomically with the change. Until an upgrade has raised the level, only the
        check here holds.
        """

        def is_expected(view: View) -> bool:
            stored = get_limit(view, self._gate.core.machine.leased_under, scope, name)
            is_repeat = command.HasField("once") and was_applied(view, command.once)
            return is_repeat or etag_of(stored.row if stored else None) == request.expected_etag

        if request.HasField("expected_etag"):
            command.etags.append(request.expected_etag)
            if not await self._gate.read(is_expected, job_pb2.ReadOptions(linearizable=True), context):
                raise EtagMismatch(LIMIT_CHANGED, field="expected_etag")
        return await self._gate.submit(command, context)

    async def CloseCircuits(
        self, request: limit_pb2.CloseCircuitsRequest, context: RpcContext
    ) -> limit_pb2.CloseCircuitsResponse:
        field = request.WhichOneof("subject")
        if field is None or not (name := getattr(request, field)):
            raise InvalidField("give the name of a handler, a queue, a tenant or a worker", field=field or "handler")
        if field == "handler" and name == limits.ALL_HANDLERS:
            raise InvalidField("* has no circuit of its own; name one handler", field=field)
        _SUBJECT_CHECKS[field](name, field=field)
        close = command_pb2.CloseCircuits(**{str(field): name})
        command = command_pb2.Command(close_circuits=close, once=once(request, "circuit", field, name))
        result = await self._gate.submit(command, context)
        closed = result.count if isinstance(result, CircuitsClosed) else None
        return limit_pb2.CloseCircuitsResponse(closed=closed, index=self._gate.response_index)


def put_command(limit: limit_pb2.Limit) -> command_pb2.PutLimit:
    """Validates a limit, and returns the command that stores it. Raises InvalidField."""
    _check_name(limit.scope, limit.name, "limit.")
    if limit.leased:
        raise InvalidField("set by the server only; leave it unset", field="limit.leased")
    for field, high in (
        ("concurrency", limits.CONCURRENCY_MAX),
        ("burst", limits.BURST_MAX),
        ("weight", limits.WEIGHT_MAX),
    ):
        if getattr(limit, field) > high:
            raise InvalidField(f"{getattr(limit, field):,} is not between 1 and {high:,}", field=f"limit.{field}")
    if limit.burst and not limit.rate_per_s:
        raise InvalidField("needs a rate_per_s", field="limit.burst")
    if limit.weight and limit.scope != _TENANT:
        raise InvalidField("only tenants are served by weight; leave it unset", field="limit.weight")
    key = keys.limit(limit.scope, limit.name)
    if key == ALL_HANDLERS_KEY and (limit.concurrency or limit.rate_per_s):
        message = "the handler * takes only circuit_breaker or ignore_streaks; name one handler"
        raise InvalidField(message, field="limit.name")
    if limit.ignore_streaks and (limit.circuit_breaker or limit.scope != limit_pb2.LIMIT_SCOPE_HANDLER):
        raise InvalidField("only for a handler, and not together with circuit_breaker", field="limit.ignore_streaks")
    if key == DEFAULT_KEY and limit.circuit_breaker:
        message = "not for the tenant *; set it for the handler *, whose breakers open for each tenant separately"
        raise InvalidField(message, field="limit.circuit_breaker")
    if not (limit.concurrency or limit.rate_per_s or limit.weight or limit.circuit_breaker or limit.ignore_streaks):
        options = "concurrency, rate_per_s, circuit_breaker, a handler's ignore_streaks or a tenant's weight"
        raise InvalidField(f"limits nothing; set {options}, or delete the limit", field="limit")
    return command_pb2.PutLimit(
        scope=limit.scope,
        name=limit.name,
        concurrency=limit.concurrency,
        rate=validate.rate(limit.rate_per_s, "limit.rate_per_s"),
        burst=limit.burst,
        weight=limit.weight,
        circuit_breaker=limit.circuit_breaker,
        ignore_streaks=limit.ignore_streaks,
    )


def _check_name(scope: int, name: str, prefix: str) -> None:
    if scope == limit_pb2.LIMIT_SCOPE_QUEUE:
        validate.check_queue(name, f"{prefix}name")
    elif scope == limit_pb2.LIMIT_SCOPE_HANDLER:
        if name != limits.ALL_HANDLERS:
            validate.check_handler(name, f"{prefix}name")
    elif scope == _TENANT:
        if not name:
            raise InvalidField(f"empty; 1–{limits.TENANT_MAX_LENGTH} characters are allowed", field=f"{prefix}name")
        validate.check_text(name, limits.TENANT_MAX_LENGTH, f"{prefix}name")
    else:
        raise InvalidField(f"{scope} is not a scope; QUEUE, TENANT and HANDLER are allowed", field=f"{prefix}scope")


def _message(record: LimitRecord, open_circuits: int) -> limit_pb2.Limit:
    row = record.row.as_put()
    return limit_pb2.Limit(
        scope=cast("limit_pb2.LimitScope", record.scope),
        name=record.name,
        concurrency=row.concurrency,
        rate_per_s=row.rate / 1000,
        burst=row.burst,
        weight=row.weight if record.scope == _TENANT else 0,
        leased=record.leased,
        warning=record.warning,
        is_default=row.is_default,
        circuit_breaker=row.circuit_breaker,
        ignore_streaks=row.ignore_streaks,
        open_circuits=open_circuits,
        etag=etag_of(row),
    )


def _token(last: LimitRecord) -> str:
    """Returns the page token that continues after `last`. It has the name, because the name's number may be freed."""
    return encode_text_token(Listing.LIMITS, b"", chr(last.scope) + last.name)


def _position(token: str) -> tuple[int, str] | None:
    """Returns the scope and name in a page token, or None for the first page. Raises InvalidField."""
    if not token:
        return None
    text = decode_text_token(token, Listing.LIMITS, b"")
    if not text or ord(text[0]) not in limit_pb2.LimitScope.values():
        raise InvalidField("The token is out of date; list again from the first page.", field="page_token")
    return ord(text[0]), text[1:]
