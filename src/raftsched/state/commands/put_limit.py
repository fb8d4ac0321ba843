"""Applies PutLimit and DeleteLimit.

A limit caps the concurrency or the lease rate of one queue, tenant or handler (its scope), or gives a tenant a weight.
Rates use a token bucket. In memory a limit is identified by its slot, a number derived from its scope and interned
name.

A tenant's row has a copy of the default limit's concurrency and rate, unless it sets its own. So a lease reads only one
row, and a change of the default rewrites up to LIMITS_MAX of them.
"""

from collections.abc import Sequence
from dataclasses import replace

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import EtagMismatch, InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done, LimitStored
from raftsched.state.rules.jobs import declarations
from raftsched.state.scheduler.limits import (
    DEFAULT_KEY,
    handler_slot,
    queue_slot,
    slot_of_row,
    tenant_slot,
)
from raftsched.store import keys
from raftsched.store.jobs import declared_keys
from raftsched.store.jobs.declarations import limit_name
from raftsched.store.queues import limit_rows
from raftsched.store.queues.limit_rows import EXECUTION, content_at
from raftsched.v1 import apply_pb2, limit_pb2

LIMIT_CHANGED = "The limit has changed since it was read; read it again."
# For each scope: the kind under which its names are interned, and the function from an interned id to a slot.
_SCOPES = {
    int(limit_pb2.LIMIT_SCOPE_QUEUE): (keys.QUEUE, queue_slot),
    int(limit_pb2.LIMIT_SCOPE_TENANT): (keys.TENANT, tenant_slot),
    int(limit_pb2.LIMIT_SCOPE_HANDLER): (keys.HANDLER, handler_slot),
}


def apply_put_limit(context: ApplyContext, command: command_pb2.PutLimit) -> LimitStored:
    """Creates or replaces a limit. Raises InvalidField."""
    _check(command)
    key = keys.limit(command.scope, command.name)
    value = context.writer.get(context.tables.limits, key)
    if value is None and len(context.limits) >= limits.LIMITS_MAX:
        raise InvalidField(f"there are {limits.LIMITS_MAX:,} limits already; delete one first", field="limit")
    if key == DEFAULT_KEY:
        return _put_default(context, command, value)
    kind, slot_of = _SCOPES[command.scope]
    number = context.catalog.intern(kind, command.name)
    slot = slot_of(number)
    old = limit_rows.LimitRow.unpack(value) if value is not None else None
    row = limit_rows.LimitRow(
        concurrency=command.concurrency,
        rate=command.rate,
        burst=limit_rows.burst_of(command.rate, command.burst),
        weight=command.weight or 1,
        content=0,
        at_ms=context.now_ms,
        id=number,
        circuit_breaker=command.circuit_breaker,
        ignore_streaks=command.ignore_streaks,
    )
    if command.scope == limit_pb2.LIMIT_SCOPE_TENANT:
        row = row.under(_inherited(context))
    if old is not None and _same(old, row):
        return LimitStored(old, context.limits.leased(slot))
    context.limits.put(slot, key, row := _with_bucket(row, old, context.now_ms))
    context.limits_eased((slot, *context.circuit_rules.on_limits_changed(context)))
    return LimitStored(row, context.limits.leased(slot))


def _with_bucket(row: limit_rows.LimitRow, old: limit_rows.LimitRow | None, now_ms: int) -> limit_rows.LimitRow:
    """A new rate starts with a full token bucket. Changing an existing rate does not refill the bucket."""
    content = content_at(old, now_ms) if old is not None and old.rate else row.burst * EXECUTION
    return replace(row, content=min(content, row.burst * EXECUTION), at_ms=now_ms)


def _inherited(context: ApplyContext) -> limit_rows.LimitRow | None:
    return context.limits.default if context.level >= levels.INHERITED_LIMITS else None


def pass_default_on(context: ApplyContext) -> None:
    """Updates what the tenants with a limit inherit from the default limit."""
    default, changed = _inherited(context), []
    for slot, key, old in context.limits.of_tenants():
        context.writer.allow_preemption()
        if (row := old.under(default)) != old:
            context.limits.put(slot, key, _with_bucket(row, old, context.now_ms))
            changed.append(slot)
    context.limits_eased(changed)


def _put_default(context: ApplyContext, command: command_pb2.PutLimit, stored: bytes | None) -> LimitStored:
    if stored is not None and not context.limits.default:
        # An earlier release wrote this row, which has limited only the tenant with this very name.
        _delete(context, DEFAULT_KEY, stored)
    burst, exempt = limit_rows.burst_of(command.rate, command.burst), context.catalog.intern(keys.TENANT, "")
    row = limit_rows.LimitRow(
        command.concurrency, command.rate, burst, command.weight or 1, content=0, at_ms=0, id=exempt, is_default=True
    )
    if row != context.limits.default:
        context.limits_eased(context.limits.set_default(row))
        pass_default_on(context)
    return LimitStored(row, 0)


def apply_delete_limit(context: ApplyContext, command: command_pb2.DeleteLimit) -> Done:
    """Deletes a limit, if it exists. Raises InvalidField."""
    _check_name(command.scope, command.name)
    value = context.writer.get(context.tables.limits, key := keys.limit(command.scope, command.name))
    if value is not None:
        _delete(context, key, value)
        name = limit_name(command.scope, command.name)
        declarations.forget(context, declared_keys.declaration(apply_pb2.RESOURCE_KIND_LIMIT, "", name))
    return Done()


def _delete(context: ApplyContext, key: bytes, value: bytes) -> None:
    if (row := limit_rows.LimitRow.unpack(value)).is_default:
        context.limits_eased(context.limits.set_default(None))
        pass_default_on(context)
    else:
        context.limits.delete(slot := slot_of_row(key, row))
        context.limits_eased((slot, *context.circuit_rules.on_limits_changed(context)))
    context.catalog.marks.note_reference_dropped()


def require_etag(context: ApplyContext, scope: int, name: str, etags: Sequence[str]) -> None:
    """Raises InvalidField, or EtagMismatch unless the limit has one of the etags."""
    _check_name(scope, name)
    value = context.writer.get(context.tables.limits, keys.limit(scope, name))
    if limit_rows.etag_of(None if value is None else limit_rows.LimitRow.unpack(value)) not in etags:
        raise EtagMismatch(LIMIT_CHANGED, field="expected_etag")


def _check(command: command_pb2.PutLimit) -> None:
    _check_name(command.scope, command.name)
    for name, high in (
        ("concurrency", limits.CONCURRENCY_MAX),
        ("rate", limits.RATE_PER_S_MAX * 1000),
        ("burst", limits.BURST_MAX),
        ("weight", limits.WEIGHT_MAX),
    ):
        if getattr(command, name) > high:
            raise InvalidField(f"must be between 0 and {high:,}", field=f"limit.{name}")
    if command.burst and not command.rate:
        raise InvalidField("means nothing without a rate", field="limit.burst")
    if command.weight and command.scope != limit_pb2.LIMIT_SCOPE_TENANT:
        raise InvalidField("can be set only for a tenant", field="limit.weight")
    if command.ignore_streaks and (command.circuit_breaker or command.scope != limit_pb2.LIMIT_SCOPE_HANDLER):
        raise InvalidField("can be set only for a handler without a circuit breaker", field="limit.ignore_streaks")
    if not (command.concurrency or command.rate or command.weight or command.circuit_breaker or command.ignore_streaks):
        raise InvalidField(
            "limits nothing; set concurrency, a rate, a circuit breaker, or a tenant's weight", field="limit"
        )


def _check_name(scope: int, name: str) -> None:
    if scope not in _SCOPES:
        raise InvalidField("must be QUEUE, TENANT or HANDLER", field="limit.scope")
    if not 1 <= len(name.encode()) <= keys.MAX_INTERNED_BYTES:
        raise InvalidField(f"must be 1–{keys.MAX_INTERNED_BYTES} bytes in UTF-8", field="limit.name")


def _same(old: limit_rows.LimitRow, new: limit_rows.LimitRow) -> bool:
    return replace(old, content=new.content, at_ms=new.at_ms) == new
