"""Chooses the executions with which an open circuit breaker probes.

The oldest executions may be bad jobs, which would keep the breaker open. Probes therefore come in threes: the newest
execution, the oldest, and one of a series that spreads evenly over the backlog. Jobs that usually need retries succeed
first among the oldest. The first three probes omit the oldest, because only new executions confirm an outage. After
a success, the next probe comes from the same place.
"""

from typing import cast

import numpy as np

from raftsched.state.earlier.paces.circuits import Circuits, circuit_slots
from raftsched.state.scheduler.lanes import ENTRY_BYTES, Entries
from raftsched.state.scheduler.limits import Allowance, handler_slot, queue_slot, tenant_slot
from raftsched.state.scheduler.shares.competitors import Lanes
from raftsched.store import arrays
from raftsched.store.earlier.circuit_rows import Circuit

_CYCLE = 3
# The fraction of the golden ratio, out of _ONE. Its multiples fill a range without leaving large gaps.
_GOLDEN, _ONE = 40_503, 1 << 16


def _tripped(allowance: Allowance) -> dict[int, Circuit]:
    return cast("Circuits", allowance.circuits).open


def _position(circuit: Circuit, size: int) -> int:
    turn = circuit.probe_turn
    if turn % _CYCLE == 0:
        return size - 1
    return 0 if turn % _CYCLE == 1 and turn > _CYCLE else turn * _GOLDEN % _ONE * size // _ONE


def rotate_ages(lanes: Lanes, allowance: Allowance) -> None:
    """Chooses among equal tenants, and among FIFO lanes, under an open breaker: it rotates `lanes.oldest`."""
    for ids, slot_of in ((lanes.handler, handler_slot), (lanes.queue, queue_slot), (lanes.tenant, tenant_slot)):
        # Within one tenant, only FIFO lanes go by age.
        for number in arrays.distinct(ids[lanes.fifo > 0] if slot_of is tenant_slot else ids).tolist():
            if (circuit := _tripped(allowance).get(slot_of(number))) and circuit.opened_ms:
                (own,) = (ids == number).nonzero()
                own = own[lanes.oldest[own].argsort(kind="stable")]
                lanes.oldest[own] = np.roll(lanes.oldest[own], _position(circuit, len(own)))


def choose(allowance: Allowance, place: tuple[int, int, int, int], entries: Entries) -> bytes:
    """Returns the entry of a probe, or nothing if no breaker is open. `place` has the arguments of `circuit_slots`."""
    for circuit in map(_tripped(allowance).get, circuit_slots(*place)):
        if circuit and circuit.opened_ms:
            start = ENTRY_BYTES * _position(circuit, len(entries) // ENTRY_BYTES)
            return bytes(entries[start : start + ENTRY_BYTES])
    return b""
