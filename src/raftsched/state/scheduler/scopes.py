"""Names the work that a circuit covers, its *scope*, by a slot (limits.py).

A scope lies within one namespace, and has a handler, a handler and a tenant, a tenant, or a queue. Its slot is the
complement of the packed ids, with 0 for the names that it lacks. So it is negative, and equals no limit's slot.

Scopes overlap, but only one open circuit *governs* a lane, and only that one's tokens count for it. A lane that needed
two tokens at once would starve, because other lanes take each of them as soon as it appears.
"""

from collections.abc import Callable, Container
from typing import NamedTuple

import numpy as np

from raftsched.state.scheduler.shares.ledgers import hashed
from raftsched.store import arrays
from raftsched.store.arrays import Ints

_ID = (1 << 32) - 1
_QUEUE, _NAMESPACE, _HANDLER, _TENANT = _ID << 96, _ID << 64, _ID << 32, _ID

# A scope's *kind* is the mask of its names. KINDS has the narrowest first.
OF_PAIR, OF_HANDLER = _NAMESPACE | _HANDLER | _TENANT, _NAMESPACE | _HANDLER
OF_TENANT, OF_QUEUE = _NAMESPACE | _TENANT, _NAMESPACE | _QUEUE
KINDS = OF_PAIR, OF_HANDLER, OF_TENANT, OF_QUEUE
# The first open circuit in this order governs a lane. The kinds without a tenant lead, since there can be thousands of
# the others, whose probes would add up.
_PRECEDENCE = OF_QUEUE, OF_HANDLER, OF_TENANT, OF_PAIR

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


def governor(open_slots: Container[int], queue: int, tenant: int, handler: int, namespace: int) -> int:
    """Returns the slot of the open circuit that governs a lane, or 0."""
    names = packed(queue, tenant, handler, namespace)
    for kind in _PRECEDENCE:
        if (slot := ~(names & kind)) in open_slots:
            return slot
    return 0


def governors(open_slots: Container[int], kinds: Container[int], columns: Columns) -> tuple[Ints, dict[int, int]]:
    """Returns each item's `governor` as in `ids_of`, or 0, and the slots by these ids. Searches only `kinds`."""
    found, slots = np.zeros(len(columns("namespace")), np.int64), {0: 0}
    for kind in filter(kinds.__contains__, reversed(_PRECEDENCE)):
        samples = arrays.last_positions(ids := ids_of(kind, columns))
        each = zip(ids[samples].tolist(), slots_at(kind, columns, samples), strict=True)
        if opened := {one: slot for one, slot in each if slot in open_slots}:
            found = np.where(arrays.is_among(ids, arrays.ints(sorted(opened))), ids, found)
            slots |= opened
    return found, slots


def ids_of(kind: int, columns: Columns) -> Ints:
    """Returns a 64-bit hash of each item's scope of this kind, because slots do not fit into an array."""
    high = columns("namespace") | columns("queue") << 32 if kind & _QUEUE else columns("namespace")
    low = (columns("handler") << 32 if kind & _HANDLER else 0) | (columns("tenant") if kind & _TENANT else 0)
    return hashed(high) + low


def slots_at(kind: int, columns: Columns, positions: Ints) -> list[int]:
    """Returns the slots of the scopes of this kind that cover the items at these positions."""
    names = (columns(name)[positions].tolist() for name in ("queue", "tenant", "handler", "namespace"))
    return [~(one & kind) for one in map(packed, *names)]
