"""Names the queues, tenants and handlers whose work is paced, or waits behind an open circuit breaker."""

from collections import Counter
from typing import NamedTuple

from raftsched.state.queries.limits import limit_name
from raftsched.state.scheduler.limits import Limits, owner_of
from raftsched.store.environment import View
from raftsched.v1 import limit_pb2

MAX_OWNERS = 100


class Tripped(NamedTuple):
    # "queue", "tenant" or "handler".
    scope: str
    name: str
    # A handler has a circuit for each failing tenant, and one for all tenants.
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
