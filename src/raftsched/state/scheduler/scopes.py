"""Names the work that a circuit covers, its *scope*, by a slot (limits.py).

A scope lies within one namespace, and has a handler, a handler and a tenant, a tenant, or a queue. Its slot is the
complement of the packed ids, with 0 for the names that it lacks. So it is negative, and equals no limit's slot.

Scopes overlap. A lane needs a token only from the open circuits that *govern* it: all over it, unless a breaker
overrides them. A lane that needed the tokens of two breakers at once would starve, because the bad jobs under each take
every token as soon as it appears. A pace overrides nothing, because it is laxer than a breaker.
"""

from collections.abc import Callable, Collection, Container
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
# An open breaker overrides the circuits after it in this order. The kinds with a tenant come last, since there can be
# thousands of them, whose probes would add up.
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


def governors(
    opened: Container[int], breakers: Container[int], queue: int, tenant: int, handler: int, namespace: int
) -> tuple[int, ...]:
    """Returns the slots of the circuits that govern a lane, given those of all open circuits and open breakers."""
    names, found = packed(queue, tenant, handler, namespace), []
    for kind in _PRECEDENCE:
        if (slot := ~(names & kind)) in opened:
            found.append(slot)
            if slot in breakers:
                break
    return tuple(found)


def governing_ids(breakers: Collection[int], kind: int, columns: Columns) -> Ints:
    """Like `ids_of`, but with 0 for the items whose circuit of this kind one of the open breakers overrides."""
    found = ids_of(kind, columns)
    for earlier in _PRECEDENCE[: _PRECEDENCE.index(kind)] if breakers else ():
        slots = slots_by_id(earlier, columns, ids := ids_of(earlier, columns))
        if overriding := [one for one, slot in slots.items() if slot in breakers]:
            found[arrays.is_among(ids, arrays.ints(overriding))] = 0
    return found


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
