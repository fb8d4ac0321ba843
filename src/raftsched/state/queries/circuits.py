"""Names the queues, tenants and handlers whose work is paced, or waits behind an open circuit breaker."""

from collections import Counter
from typing import NamedTuple

from raftsched.state.queries.limits import limit_name
from raftsched.state.scheduler.limits import Limits, owner_of
from raftsched.state.scheduler.scopes import Scope
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.v1 import limit_pb2

MAX_OWNERS = 100
_MAX_HANDLERS = 1_000


class ScopeNames(NamedTuple):
    """The names of a `Scope`, with "" for any."""

    queue: str
    namespace: str
    handler: str
    tenant: str

    @classmethod
    def read(cls, view: View, scope: Scope) -> "ScopeNames":
        ids = zip((keys.QUEUE, keys.NAMESPACE, keys.HANDLER, keys.TENANT), scope, strict=True)
        return cls(*((view.get(view.tables.interned, keys.interned_text(*one)) or b"").decode() for one in ids))

    @property
    def owner(self) -> tuple[str, str]:
        """The arguments of `raftsched circuit close`."""
        field = "handler" if self.handler else "queue" if self.queue else "tenant"
        return field, getattr(self, field)

    def describe(self) -> str:
        """Returns words such as "handler mail for the tenant acme in the namespace shop"."""
        tenant = f" for the tenant {self.tenant}" if self.handler and self.tenant else ""
        namespace = "" if self.namespace in ("", "default") else f" in the namespace {self.namespace}"
        return " ".join(self.owner) + tenant + namespace


class Tripped(NamedTuple):
    # "queue", "tenant" or "handler".
    scope: str
    name: str
    # A handler has circuits in each namespace, and under a breaker for each tenant.
    circuits: int


def tripped_circuits(view: View, limits: Limits, *, is_open: bool) -> list[Tripped]:
    """Returns up to MAX_OWNERS owners of open circuits, or of paced ones. Any thread may call it."""
    owners = Counter(owner_of(slot) for slot, one in limits.circuits.described().items() if one.is_breaker == is_open)
    found = []
    for slot, count in sorted(owners.items())[:MAX_OWNERS]:
        scope, number = divmod(slot, 1 << 32)
        # The circuits may be newer than the view.
        if name := limit_name(view, scope, number):
            found.append(Tripped(limit_pb2.LimitScope.Name(scope).removeprefix("LIMIT_SCOPE_").lower(), name, count))
    return found


def open_handlers(view: View, limits: Limits) -> list[str]:
    """Returns up to _MAX_HANDLERS handlers whose circuit breaker is open, sorted by name. Any thread may call it."""
    ids = {one.scope.handler for one in limits.circuits.described().values() if one.is_breaker} - {0}
    return sorted(filter(None, (limit_name(view, limit_pb2.LIMIT_SCOPE_HANDLER, one) for one in ids)))[:_MAX_HANDLERS]
