"""Names the work that a circuit covers, its *scope*, by a slot (limits.py).

A scope lies within one namespace, and has a handler, a handler and a tenant, a tenant, or a queue. Its slot is the
complement of the packed ids, with 0 for the names that it lacks. So it is negative, and equals no limit's slot.
"""

from collections.abc import Callable
from typing import NamedTuple

from raftsched.state.scheduler.shares.ledgers import hashed
from raftsched.store import arrays
from raftsched.store.arrays import Ints

_ID = (1 << 32) - 1
_QUEUE, _NAMESPACE, _HANDLER, _TENANT = _ID << 96, _ID << 64, _ID << 32, _ID

# A scope's *kind* is the mask of its names. KINDS has the narrowest first.
OF_PAIR, OF_HANDLER = _NAMESPACE | _HANDLER | _TENANT, _NAMESPACE | _HANDLER
OF_TENANT, OF_QUEUE = _NAMESPACE | _TENANT, _NAMESPACE | _QUEUE
KINDS = OF_PAIR, OF_HANDLER, OF_TENANT, OF_QUEUE

# Returns the ids under "queue", "namespace", "handler" or "tenant" for some executions or lanes.
Columns = Callable[[str], Ints]


class Scope(NamedTuple):
    """Interned ids, with 0 for any."""

    queue: int = 0
    namespace: int = 0
    handler: int = 0
    tenant: int = 0

    @classmethod
    def of(cls, slot: int) -> "Scope":
        return cls(~slot >> 96, ~slot >> 64 & _ID, ~slot >> 32 & _ID, ~slot & _ID)

    @property
    def kind(self) -> int:
        return kind_of(~packed(self.queue, self.tenant, self.handler, self.namespace))


def packed(queue: int, tenant: int, handler: int, namespace: int) -> int:
    """Returns the names of a lane as one number. The slot of its scope of some kind is `~(names & kind)`."""
    return queue << 96 | namespace << 64 | handler << 32 | tenant


def kind_of(slot: int) -> int:
    names = ~slot
    return (
        OF_QUEUE
        if names & _QUEUE
        else OF_TENANT
        if not names & _HANDLER
        else OF_PAIR
        if names & _TENANT
        else OF_HANDLER
    )


def slots_over(queue: int, tenant: int, handler: int, namespace: int) -> tuple[int, int, int, int]:
    """Returns the slots of the scopes that cover a lane, in the order of KINDS."""
    names = packed(queue, tenant, handler, namespace)
    return ~(names & OF_PAIR), ~(names & OF_HANDLER), ~(names & OF_TENANT), ~(names & OF_QUEUE)


def ids_of(kind: int, columns: Columns) -> Ints:
    """Returns a 64-bit hash of each item's scope of this kind, because slots do not fit into an array."""
    high = columns("namespace") | columns("queue") << 32 if kind & _QUEUE else columns("namespace")
    low = (columns("handler") << 32 if kind & _HANDLER else 0) | (columns("tenant") if kind & _TENANT else 0)
    return hashed(high) + low


def slots_by_id(kind: int, columns: Columns, ids: Ints) -> dict[int, int]:
    """Returns the slot for each distinct result of `ids_of`."""
    samples = arrays.last_positions(ids)
    return dict(zip(ids[samples].tolist(), slots_at(kind, columns, samples), strict=True))


def slots_at(kind: int, columns: Columns, positions: Ints) -> list[int]:
    """Returns the slots of the scopes of this kind that cover the items at these positions."""
    names = (columns(name)[positions].tolist() for name in ("queue", "tenant", "handler", "namespace"))
    return [~(one & kind) for one in map(packed, *names)]
