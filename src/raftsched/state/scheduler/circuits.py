"""Keeps the circuits of work, and lets each open one limit its scope (scopes.py) by a token bucket.

rules/circuits/ decides when they open and close. A lease takes a token, and probes.py chooses the execution.
"""

from collections.abc import Container, Iterable, Iterator, Mapping
from functools import cache
from heapq import nsmallest
from itertools import pairwise
from typing import NamedTuple

import numpy as np

from raftsched.model.sums import add_count
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.state.scheduler import scopes
from raftsched.state.scheduler.scopes import Columns, Scope
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.queues import circuit_rows
from raftsched.store.queues.circuit_rows import Circuit
from raftsched.store.queues.limit_rows import EXECUTION, content_at
from raftsched.store.writer import Writer

# Beyond this many circuits, the least important tenth is removed.
MAX_CIRCUITS = 10_000
# Expiry times are rounded up to this, so that all circuits are searched at most once in that time.
_EXPIRY_STEP_MS = 60_000


class OpenCircuit(NamedTuple):
    """What queries say about an open circuit. Unless it is a breaker, its handler is *paced*."""

    scope: Scope
    is_breaker: bool
    opened_ms: int
    failed_execution: int
    most_leased: int


def _expiry_ms(circuit: Circuit) -> int:
    return -(-circuit.expires_ms // _EXPIRY_STEP_MS) * _EXPIRY_STEP_MS


class Circuits:
    """The stored circuits, with a complete copy in memory. Only the core thread changes them.

    If a change may have raised a slot's capacity, the caller must pass that slot to `ApplyContext.limits_eased`.

    Invariant: a slot's capacity depends only on its circuit and the time. `limited`, which `Limits` shares, has the
    slots of `open`.
    """

    def __init__(self, writer: Writer, limited: set[int]) -> None:
        self._writer, self._limited = writer, limited
        # By slot: all circuits, and the open ones.
        self.by_slot: dict[int, Circuit] = {}
        self.open: dict[int, Circuit] = {}
        # The slots of the open circuits that are breakers.
        self.breakers: set[int] = set()
        # The number of circuits by the kind of their scope. Holds no zeros.
        self.kinds: dict[int, int] = {}
        # The slots that the current command has opened, closed or made breakers. `ApplyContext.flush` empties it.
        self.switched: set[int] = set()
        # No circuit expires before this time. It may differ between replicas, and only saves searches.
        self._earliest_ms = 0
        # Likewise, no circuit's `wary_until_ms` is later than this.
        self.wary_until_ms = 0
        for slot, circuit in circuit_rows.read_of_work(writer):
            self._keep(slot, circuit)
        self.switched.clear()

    def _keep(self, slot: int, circuit: Circuit) -> None:
        if slot not in self.by_slot:
            add_count(self.kinds, scopes.kind_of(slot), 1)
        self.by_slot[slot] = circuit
        self._earliest_ms = min(self._earliest_ms, _expiry_ms(circuit))
        self.wary_until_ms = max(self.wary_until_ms, circuit.wary_until_ms)
        if not circuit.opened_ms:
            self._close(slot)
        elif slot not in (self.breakers if circuit.is_breaker else self.open):
            self.open[slot] = circuit
            if circuit.is_breaker:
                self.breakers.add(slot)
            self._limited.add(slot)
            self.switched.add(slot)

    def _close(self, slot: int) -> None:
        if self.open.pop(slot, None):
            self.breakers.discard(slot)
            self._limited.remove(slot)
            self.switched.add(slot)

    def put(self, slot: int, circuit: Circuit) -> None:
        self.put_all({slot: circuit})

    def put_all(self, by_slot: Mapping[int, Circuit]) -> None:
        for slot, circuit in by_slot.items():
            self._keep(slot, circuit)
        if by_slot:
            row_keys, values = [*map(circuit_rows.work_key, by_slot)], [*map(Circuit.pack, by_slot.values())]
            self._writer.put_each(self._writer.tables.meta, row_keys, values)

    def remove(self, slots: Iterable[int]) -> list[int]:
        """Removes circuits, and returns their slots."""
        for slot in (removed := sorted(slots)):
            del self.by_slot[slot]
            add_count(self.kinds, scopes.kind_of(slot), -1)
            self._close(slot)
        if removed:
            self._writer.delete_each(self._writer.tables.meta, [*map(circuit_rows.work_key, removed)])
        return removed

    def excess(self) -> list[int]:
        """Returns the slots to remove beyond MAX_CIRCUITS. Closed circuits go first, and among them tenants'."""
        if (excess := len(self.by_slot) - MAX_CIRCUITS) <= 0:
            return []
        each = self.by_slot.items()
        ranked = ((bool(one.opened_ms), not Scope.of(slot).tenant, one.expires_ms, slot) for slot, one in each)
        return [rank[-1] for rank in nsmallest(excess + MAX_CIRCUITS // 10, ranked)]

    def expired(self, now_ms: int) -> list[int]:
        """Returns the slots of the circuits that have had no failure for long, in ascending order."""
        if now_ms < self._earliest_ms:
            return []
        expiries_ms = {slot: _expiry_ms(circuit) for slot, circuit in self.by_slot.items()}
        self._earliest_ms = min(expiries_ms.values(), default=now_ms + _EXPIRY_STEP_MS)
        return sorted(slot for slot, expiry_ms in expiries_ms.items() if expiry_ms <= now_ms)

    def rewind(self, by_ms: int) -> list[int]:
        """Moves all circuits' times back with the clock, and returns the open slots."""
        for slot, circuit in sorted(self.by_slot.items()):
            for field in ("began_ms", "expires_ms", "opened_ms", "at_ms", "wary_until_ms", "trial_end_ms"):
                setattr(circuit, field, (time_ms := getattr(circuit, field)) and max(1, time_ms - by_ms))
            self.put(slot, circuit)
        return sorted(self.open)

    def covering(self, columns: Columns, wanted: Container[int]) -> Iterator[tuple[int, Ints]]:
        """Yields the `wanted` slots of circuits that cover any of the items, narrowest first, with their positions."""
        kinds = {*self.kinds, *(scopes.kind_of(slot) for slot in self.switched)}
        for kind in [*filter(kinds.__contains__, scopes.KINDS)]:
            order = arrays.stable_order(ids := scopes.ids_of(kind, columns))
            bounds = [*arrays.run_starts(ids[order]).tolist(), len(order)]
            slots = scopes.slots_at(kind, columns, order[bounds[:-1]])
            for slot, (start, stop) in zip(slots, pairwise(bounds), strict=True):
                if slot in wanted:
                    yield slot, order[start:stop]

    def governing(self, columns: Columns) -> Iterator[tuple[int, Ints]]:
        """Like `covering` for the open circuits, but only with the items that each governs (scopes.py)."""
        ids_of = cache(lambda kind: scopes.governing_ids(self.breakers, kind, columns))
        for slot, own in self.covering(columns, self.open):
            if len(governed := own[ids_of(scopes.kind_of(slot))[own] != 0]):
                yield slot, governed

    def displaced(self) -> list[int]:
        """Returns the open circuits that a breaker in `switched` may have begun to override."""
        kinds = {*map(scopes.kind_of, self.switched & self.breakers)}
        return [*self.open] if kinds - {scopes.OF_PAIR} else []

    def are_switched(self, records: Records) -> Mask:
        """Returns which READY records are under a circuit in `switched`."""
        found = np.zeros(len(records), np.bool_)
        for _, own in self.covering(lambda name: arrays.ints(records[name]), self.switched):
            found[own] = True
        return found

    def open_over(self, queue: int, handler: int, namespace: int, tenant: int) -> tuple[int, ...]:
        """Returns the slots of the open circuits that govern a lane."""
        return scopes.governors(self.open, self.breakers, queue, tenant, handler, namespace)

    def capacity(self, slot: int, now_ms: int) -> int | None:
        """Returns how many more executions the slot's circuit admits now, or None unless it is open."""
        circuit = self.open.get(slot)
        return content_at(circuit, now_ms) // EXECUTION if circuit else None

    def refill_ms(self, slot: int, now_ms: int, spent: int) -> int | None:
        """Returns the time of the next token, if the slot's circuit has none once `spent` more have been leased."""
        circuit = self.open.get(slot)
        if circuit is None or (missing := (spent + 1) * EXECUTION - content_at(circuit, now_ms)) <= 0:
            return None
        return now_ms - (-missing // circuit.rate)

    def charge(self, profiles: ProfileColumns, sign: int, now_ms: int) -> list[int]:
        """Takes the tokens of leased executions, or with the sign -1 refunds them. Returns the circuits' slots."""
        counts = {slot: sign * len(own) for slot, own in self.governing(profiles.__getitem__)}
        for slot, count in counts.items():
            self.open[slot].turn += max(0, count)
            self.add_tokens(slot, -count, now_ms)
        return [*counts]

    def add_tokens(self, slot: int, count: int, now_ms: int) -> None:
        circuit = self.open[slot]
        circuit.content, circuit.at_ms = max(0, content_at(circuit, now_ms) + count * EXECUTION), now_ms
        self.put(slot, circuit)

    def described(self, slots: Iterable[int] | None = None) -> Mapping[int, OpenCircuit]:
        """Returns the open circuits by slot: all, or those among `slots`. Any thread may call it."""
        found = self.open.copy() if slots is None else {slot: self.open.get(slot) for slot in slots}
        return {
            slot: OpenCircuit(Scope.of(slot), one.is_breaker, one.opened_ms, one.execution, one.most_leased)
            for slot, one in found.items()
            if one
        }
