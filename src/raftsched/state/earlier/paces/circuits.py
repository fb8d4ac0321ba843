"""Circuits: the rate limits that failing work imposes on itself. failing_handlers.py sets them.

A *circuit* counts the recent failures under a slot (limits.py). With enough of them it *trips*, and limits the slot by
a token bucket. A tripped circuit is in one of two states:

* *Paced*: its rate is that at which the handler succeeded before, the handler's *baseline*.
* *Open*, only under a circuit breaker: its rate admits a few probes.

A lease takes a token. A success or a release gives it back, so a successful probe admits the next one at once.
"""

from collections.abc import Container, Iterable, Iterator, Mapping
from heapq import nsmallest
from itertools import compress, repeat
from operator import invert, lshift, or_

from raftsched.model.limits import HOUR_MS
from raftsched.model.sums import add_count
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.state.scheduler.circuits import OpenCircuit
from raftsched.state.scheduler.limits import Limits, handler_slot, queue_slot, tenant_slot
from raftsched.state.scheduler.scopes import OF_PAIR, Scope
from raftsched.store import arrays
from raftsched.store.arrays import Ints
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.earlier import circuit_rows
from raftsched.store.earlier.circuit_rows import META_BASELINE, META_CIRCUIT, Baseline, Circuit
from raftsched.store.queues.limit_rows import EXECUTION, content_at
from raftsched.store.writer import Writer
from raftsched.v1.limit_pb2 import LimitScope

# Beyond this many circuits, the least important tenth is removed.
MAX_CIRCUITS = 10_000
# A circuit is removed after this long without a failure.
IDLE_MS, OPEN_IDLE_MS = 600_000, HOUR_MS
# Expiry times are rounded up to this, so that all circuits are searched at most once in that time.
_EXPIRY_STEP_MS = 60_000


def pair_slot(tenant: int, handler: int, namespace: int) -> int:
    """Returns the slot of one tenant's executions of one handler, as in scopes.py."""
    return ~(namespace << 64 | handler << 32 | tenant)


def circuit_slots(queue: int, tenant: int, handler: int, namespace: int) -> tuple[int, ...]:
    """Returns the slots whose circuits cover a lane, the most specific first."""
    return pair_slot(tenant, handler, namespace), handler_slot(handler), tenant_slot(tenant), queue_slot(queue)


def pair_parts(slot: int) -> tuple[int, int]:
    """Returns the tenant and the handler of a `pair_slot`."""
    return ~slot & 0xFFFF_FFFF, ~slot >> 32 & 0xFFFF_FFFF


def _expiry_ms(circuit: Circuit) -> int:
    idle_ms = OPEN_IDLE_MS if circuit.opened_ms else IDLE_MS
    return -(-(circuit.failed_ms + idle_ms) // _EXPIRY_STEP_MS) * _EXPIRY_STEP_MS


class Circuits:
    """The stored circuits and baselines, with a complete copy in memory. Only the core thread changes them.

    A rule changes a row in place, and then calls `put` or `put_baseline`. If a slot's capacity may have grown, the rule
    also passes the slot to `ApplyContext.limits_eased`.

    Invariant: a slot's capacity depends only on its circuit and the time. `limited`, which `Limits` shares, has the
    slots that are in `open`, which are the tripped ones, or that have a limit.
    """

    # Concurrency keys and reservations pay no heed to these circuits.
    frees_keys = has_reservations = False
    # None of them overrides another.
    switched = breakers = frozenset[int]()

    def __init__(self, writer: Writer, limits: Limits) -> None:
        self._writer = writer
        self._limits, self._limited, self._configured = limits, limits.limited, limits.slots
        # By slot: all circuits, and those that are paced or open.
        self.by_slot: dict[int, Circuit] = {}
        self.open: dict[int, Circuit] = {}
        # By handler id: the number of its tripped pairs. Holds no zeros.
        self.tripped_pairs: dict[int, int] = {}
        # No circuit expires before this time. It may differ between replicas, and only saves searches.
        self._earliest_ms = 0
        # By the slot of a handler. A baseline is kept as long as the handler's name.
        self.baselines = {slot: Baseline(*circuit_rows.BASELINE.unpack(row)) for slot, row in self._rows(META_BASELINE)}
        for slot, row in self._rows(META_CIRCUIT):
            self._keep(slot, Circuit.unpack(row))

    def _rows(self, prefix: bytes) -> Iterator[tuple[int, bytes]]:
        cursor = self._writer.cursor(self._writer.tables.meta)
        return ((circuit_rows.slot_of(key), cursor.value()) for key in keys_with_prefix(cursor, prefix))

    def _keep(self, slot: int, circuit: Circuit) -> None:
        self.by_slot[slot] = circuit
        self._earliest_ms = min(self._earliest_ms, _expiry_ms(circuit))
        if circuit.rate and slot not in self.open:
            self.open[slot] = circuit
            self._limited.add(slot)
            if slot < 0:
                add_count(self.tripped_pairs, pair_parts(slot)[1], 1)
        elif not circuit.rate:
            self._lift(slot)

    def _lift(self, slot: int) -> None:
        if self.open.pop(slot, None) and slot < 0:
            add_count(self.tripped_pairs, pair_parts(slot)[1], -1)
        if slot not in self._configured:
            self._limited.discard(slot)

    def put(self, slot: int, circuit: Circuit) -> None:
        self._keep(slot, circuit)
        self._writer.put(self._writer.tables.meta, circuit_rows.key_of(META_CIRCUIT, slot), circuit.pack())

    def put_baseline(self, slot: int, baseline: Baseline) -> None:
        self.put_baselines({slot: baseline})

    def put_baselines(self, changed: Mapping[int, Baseline]) -> None:
        self.baselines.update(changed)
        keys = [circuit_rows.key_of(META_BASELINE, slot) for slot in changed]
        self._writer.put_each(self._writer.tables.meta, keys, [*map(Baseline.pack, changed.values())])

    def remove(self, slots: Iterable[int]) -> list[int]:
        """Removes circuits, and returns their slots."""
        for slot in (removed := sorted(slots)):
            del self.by_slot[slot]
            self._writer.delete(self._writer.tables.meta, circuit_rows.key_of(META_CIRCUIT, slot))
            self._lift(slot)
        return removed

    def remove_baselines(self, slots: set[int]) -> None:
        for slot in sorted(self.baselines.keys() & slots):
            del self.baselines[slot]
            self._writer.delete(self._writer.tables.meta, circuit_rows.key_of(META_BASELINE, slot))

    def excess(self) -> list[int]:
        """Returns the slots to remove beyond MAX_CIRCUITS. Old pairs that have not tripped go first."""
        if (excess := len(self.by_slot) - MAX_CIRCUITS) <= 0:
            return []
        ranked = ((bool(one.rate), slot > 0, one.failed_ms, slot) for slot, one in self.by_slot.items())
        return [rank[-1] for rank in nsmallest(excess + MAX_CIRCUITS // 10, ranked)]

    def expired(self, now_ms: int) -> list[int]:
        """Returns the slots of the circuits that have had no failure for long, in ascending order."""
        if now_ms < self._earliest_ms:
            return []
        expiries_ms = {slot: _expiry_ms(circuit) for slot, circuit in self.by_slot.items()}
        self._earliest_ms = min(expiries_ms.values(), default=now_ms + IDLE_MS)
        return sorted(slot for slot, expiry_ms in expiries_ms.items() if expiry_ms <= now_ms)

    def rewind(self, by_ms: int) -> list[int]:
        """Moves all circuits' times back with the clock, and returns the tripped slots."""
        for slot, circuit in sorted(self.by_slot.items()):
            circuit.streak_ms -= by_ms
            circuit.failed_ms -= by_ms
            circuit.at_ms -= by_ms
            circuit.opened_ms = circuit.opened_ms and max(1, circuit.opened_ms - by_ms)
            self.put(slot, circuit)
        return sorted(self.open)

    def capacity(self, slot: int, now_ms: int) -> int | None:
        """Returns how many more executions the slot's circuit admits now, or None unless it has tripped."""
        circuit = self.open.get(slot)
        return content_at(circuit, now_ms) // EXECUTION if circuit else None

    def refill_ms(self, slot: int, now_ms: int, spent: int) -> int | None:
        """Returns the time of the next token, if the slot's circuit has none once `spent` more have been leased."""
        circuit = self.open.get(slot)
        if circuit is None or (missing := (spent + 1) * EXECUTION - content_at(circuit, now_ms)) <= 0:
            return None
        return now_ms - (-missing // circuit.rate)

    @property
    def kinds(self) -> Container[int]:
        """The other circuits share the slots of limits."""
        return (OF_PAIR,) if self.tripped_pairs else ()

    def positions_by_slot(self, profiles: ProfileColumns, wanted: Mapping[int, object]) -> list[tuple[int, Ints]]:
        """Returns those `wanted` slots of circuits that cover any of the profiles, with the profiles' positions."""
        handlers, tenants = profiles["handler"], profiles["tenant"]
        others = (profiles["queue"] | queue_slot(0), tenants | tenant_slot(0)) if self._limits.breakers else ()
        columns = [handlers | handler_slot(0), *others]
        found = [(slot, own) for column in columns for slot, own in arrays.positions_by_value(column) if slot in wanted]
        # This is `pair_slot` without a Python call for each profile. The slots do not fit into an array.
        namespaces = map(lshift, profiles["namespace"].tolist(), repeat(64))
        slots = [*map(invert, map(or_, namespaces, (handlers << 32 | tenants).view("u8").tolist()))]
        by_pair: dict[int, list[int]] = {}
        for at in compress(range(len(slots)), map(wanted.__contains__, slots)):
            by_pair.setdefault(slots[at], []).append(at)
        return found + [(slot, arrays.ints(own)) for slot, own in sorted(by_pair.items())]

    def charge(self, profiles: ProfileColumns, sign: int, now_ms: int) -> list[int]:
        found = self.positions_by_slot(profiles, self.open)
        return self._add_tokens({slot: -sign * len(own) for slot, own in found}, now_ms)

    def described(self, slots: Iterable[int] | None = None) -> Mapping[int, OpenCircuit]:
        """Any thread may call it."""
        found = {}
        for slot, one in (self.open.copy() if slots is None else {slot: self.open.get(slot) for slot in slots}).items():
            if one:
                name = LimitScope.Name(slot >> 32).removeprefix("LIMIT_SCOPE_").lower() if slot > 0 else ""
                scope = Scope(**{name: slot & 0xFFFF_FFFF}) if name else Scope.of(slot)
                most_leased = self.baselines.get(handler_slot(scope.handler), Baseline()).most_leased
                found[slot] = OpenCircuit(scope, bool(one.opened_ms), one.opened_ms, 0, most_leased)
        return found

    def _add_tokens(self, counts: Mapping[int, int], now_ms: int) -> list[int]:
        """Adds or takes tokens for tripped circuits, and returns their slots."""
        for slot in (slots := sorted(counts)):
            circuit = self.open[slot]
            circuit.content = max(0, content_at(circuit, now_ms) + counts[slot] * EXECUTION)
            circuit.at_ms = now_ms
            self.put(slot, circuit)
        return slots

    def open_slots(self) -> list[int]:
        """Returns the slots of the open breakers."""
        return sorted(slot for slot, circuit in self.open.items() if circuit.opened_ms)
