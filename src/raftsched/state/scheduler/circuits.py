"""Circuits: the rate limits that failing work imposes on itself. rules/executions/failing_handlers.py sets them.

A *circuit* counts the recent failures under a slot (limits.py). With enough of them it *trips*, and limits the slot by
a token bucket. A tripped circuit is in one of two states:

* *Paced*: its rate is that at which the handler succeeded before, the handler's *baseline*.
* *Open*, only under a circuit breaker: its rate admits a few probes.

A lease takes a token. A success or a release gives it back, so a successful probe admits the next one at once.
"""

from collections.abc import Container, Iterable, Iterator, Mapping
from heapq import nsmallest

from raftsched.model.limits import HOUR_MS
from raftsched.model.sums import add_count
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.queues import circuit_rows
from raftsched.store.queues.circuit_rows import META_BASELINE, META_CIRCUIT, Baseline, Circuit
from raftsched.store.queues.limit_rows import EXECUTION, content_at
from raftsched.store.writer import Writer

# Beyond this many circuits, the least important tenth is removed.
MAX_CIRCUITS = 10_000
# A circuit is removed after this long without a failure.
IDLE_MS, OPEN_IDLE_MS = 600_000, HOUR_MS
# Expiry times are rounded up to this, so that all circuits are searched at most once in that time.
_EXPIRY_STEP_MS = 60_000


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
    slots that are in `tripped` or in `configured`.
    """

    def __init__(self, writer: Writer, limited: set[int], configured: Container[int]) -> None:
        self._writer = writer
        self._limited, self._configured = limited, configured
        # By slot: all circuits, and those that are paced or open.
        self.by_slot: dict[int, Circuit] = {}
        self.tripped: dict[int, Circuit] = {}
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
        if circuit.rate and slot not in self.tripped:
            self.tripped[slot] = circuit
            self._limited.add(slot)
            if slot < 0:
                add_count(self.tripped_pairs, pair_parts(slot)[1], 1)
        elif not circuit.rate:
            self._lift(slot)

    def _lift(self, slot: int) -> None:
        if self.tripped.pop(slot, None) and slot < 0:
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
        return sorted(self.tripped)

    def capacity(self, slot: int, now_ms: int) -> int | None:
        """Returns how many more executions the slot's circuit admits now, or None unless it has tripped."""
        circuit = self.tripped.get(slot)
        return content_at(circuit, now_ms) // EXECUTION if circuit else None

    def refill_ms(self, slot: int, now_ms: int, spent: int) -> int | None:
        """Returns the time of the next token, if the slot's circuit has none once `spent` more have been leased."""
        circuit = self.tripped.get(slot)
        if circuit is None or (missing := (spent + 1) * EXECUTION - content_at(circuit, now_ms)) <= 0:
            return None
        return now_ms - (-missing // circuit.rate)

    def add_tokens(self, counts: Mapping[int, int], now_ms: int) -> list[int]:
        """Adds or takes tokens for tripped circuits, and returns their slots."""
        for slot in (slots := sorted(counts)):
            circuit = self.tripped[slot]
            circuit.content = max(0, content_at(circuit, now_ms) + counts[slot] * EXECUTION)
            circuit.at_ms = now_ms
            self.put(slot, circuit)
        return slots

    def open_slots(self) -> list[int]:
        """Any thread may call it."""
        return sorted(slot for slot, circuit in self.tripped.copy().items() if circuit.opened_ms)
