"""The token buckets of the default limit's tenants and of concurrency keys, of which there may be millions.

A bucket is stored as the time at which it is full again (the generic cell rate algorithm). Each lease moves that time
on by 1 / rate, so jobs that state different rates can share a bucket. A missing bucket is full, and Reclaim removes
the full ones.

A lease that takes the last token flags the bucket as *empty*. It then admits nothing until a later Lease command clears
the flag. Time alone would not do: after a pause, one lease would have to unthrottle every tenant and key at once, or
else differ from that of a restarted replica, which has throttled less.
"""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import NamedTuple

from raftsched.state.scheduler.ring import Ring
from raftsched.store import keys
from raftsched.store.queues.limit_rows import BUCKET_BYTES, BUCKET_REFILL_BITS, burst_of
from raftsched.store.writer import Writer

# *Fine* times are milliseconds with this many binary places, so that rounding 1 / rate never adds up to a token.
_FINE = 64
_SLOT_BITS = 40
# Removal times are rounded up to 2 ** 12 ms, so that most leases leave their index unchanged.
_REMOVAL_BITS = 12


class Rate(NamedTuple):
    """One token refills in the fine time `interval`, and all but one of the `burst` in `tolerance`."""

    interval: int
    tolerance: int
    burst: int


@lru_cache(maxsize=1_024)
def rate_of(per_1000_s: int, burst: int = 0) -> Rate:
    interval = (1_000_000 << _FINE) // per_1000_s
    burst = burst_of(per_1000_s, burst)
    return Rate(interval, (burst - 1) * interval, burst)


# Numbers of tokens, each with the rate of the jobs that take them. A refund is negative.
Charges = Iterable[tuple[Rate, int]]


class Buckets:
    """The buckets of one scope by slot (limits.py), with a complete copy in memory. Only the core thread changes it.

    Their times are by the *bucket clock*, which is `ahead_ms` ahead of the replicated clock. Moving that clock changes
    all buckets in one step. Arguments named `now_ms` are by the replicated clock.

    Invariant: `_removals` has one member for each key of `_full`, and `_refills` one for each key of `empty`.
    """

    def __init__(self, writer: Writer, scope: int) -> None:
        """`scope` is the slot with id 0, whose row has `ahead_ms`."""
        self._writer, self._table, self._scope = writer, writer.tables.buckets, scope
        self.ahead_ms = 0
        # The fine time at which each bucket is full, and the millisecond at which each empty one has a token again.
        self._full: dict[int, int] = {}
        self.empty: dict[int, int] = {}
        # The same in order of time. A member is a time in milliseconds, followed by the bits of a slot.
        self._removals, self._refills = Ring(), Ring()
        for key, value in writer.cursor(self._table):
            if (slot := keys.unpack_id(key)) == scope:
                self.ahead_ms = int.from_bytes(value)
            elif slot >> 32 == scope >> 32:
                self._keep(slot, *divmod(int.from_bytes(value), 1 << BUCKET_REFILL_BITS))

    def __contains__(self, slot: int) -> bool:
        return slot in self._full

    def tokens(self, slot: int, rate: Rate, now_ms: int, charges: Charges) -> int:
        """Returns how many tokens a lease may take at this rate, after those in `charges`."""
        now = now_ms + self.ahead_ms << _FINE
        full, refill_ms = self._charged(slot, charges, now)
        if refill_ms or slot in self.empty:
            return 0
        # A bucket that is not empty has a token at any rate, or jobs with a higher rate would starve the others.
        return max(0, now + rate.tolerance - full) // rate.interval + 1

    def refill_ms(self, slot: int, now_ms: int, charges: Charges) -> int | None:
        """Returns the bucket clock's time of the next token, if the bucket is empty after these charges."""
        return self.empty.get(slot) or self._charged(slot, charges, now_ms + self.ahead_ms << _FINE)[1] or None

    def content(self, slot: int, rate: Rate, now_ms: int) -> int:
        """Returns the tokens that a bucket with one rate has by now, whatever its flag says. For any thread."""
        missing = self._full.get(slot, 0) - (now_ms + self.ahead_ms << _FINE)
        return max(0, rate.burst + -missing // rate.interval) if missing > 0 else rate.burst

    def lacks_token(self, slot: int, now_ms: int) -> bool:
        """Whether the bucket is empty, and its next token is not due yet. For any thread."""
        return self.empty.get(slot, 0) > now_ms + self.ahead_ms

    def charge(self, by_slot: Mapping[int, Charges], now_ms: int) -> None:
        now = now_ms + self.ahead_ms << _FINE
        for slot, charges in by_slot.items():
            self._keep(slot, *self._charged(slot, charges, now))
        self._write(sorted(by_slot))

    def refill(self, now_ms: int, most: int) -> list[int]:
        """Clears the flags of up to `most` empty buckets that have a token by now. Returns their slots."""
        for slot in (slots := self._due(self._refills, now_ms, most)):
            self._set_refill(slot, 0)
        self._write(slots)
        return slots

    def has_full(self, now_ms: int) -> bool:
        return bool(self._due(self._removals, now_ms, 1))

    def remove_full(self, now_ms: int, most: int) -> list[int]:
        """Removes up to `most` full buckets, and returns their slots. Some may still have been flagged as empty."""
        for slot in (slots := self._due(self._removals, now_ms, most)):
            self._set_refill(slot, 0)
            self._removals.remove(_removal(slot, self._full.pop(slot)))
            self._writer.delete(self._table, keys.pack_id(slot))
        if self.ahead_ms and not self._full:
            self.ahead_ms = 0
            self._writer.delete(self._table, keys.pack_id(self._scope))
        return slots

    def advance(self, by_ms: int) -> None:
        """Moves the bucket clock ahead. It returns to the replicated clock when the last bucket is removed."""
        if self._full:
            self.ahead_ms += by_ms
            self._writer.put(self._table, keys.pack_id(self._scope), self.ahead_ms.to_bytes(BUCKET_BYTES))

    def _charged(self, slot: int, charges: Charges, now: int) -> tuple[int, int]:
        """Returns when the bucket would be full, and its time in `empty` or 0. The order of charges does not matter."""
        full, tolerance = self._full.get(slot, 0), None
        if full < now:
            full = now
        for (interval, own_tolerance, _), count in charges:
            full += count * interval
            if tolerance is None or own_tolerance < tolerance:
                tolerance = own_tolerance
        if tolerance is None or full - tolerance <= now:
            return full if full > now else now, 0
        return full, -(tolerance - full >> _FINE)

    def _keep(self, slot: int, full: int, refill_ms: int) -> None:
        old, self._full[slot] = self._full.get(slot), full
        if old is None or (old ^ full) >> _FINE + _REMOVAL_BITS:
            if old is not None:
                self._removals.remove(_removal(slot, old))
            self._removals.add(_removal(slot, full))
        if refill_ms or slot in self.empty:
            self._set_refill(slot, refill_ms)

    def _set_refill(self, slot: int, refill_ms: int) -> None:
        if slot in self.empty:
            self._refills.remove(self.empty.pop(slot) << _SLOT_BITS | slot)
        if refill_ms:
            self.empty[slot] = refill_ms
            self._refills.add(refill_ms << _SLOT_BITS | slot)

    def _write(self, slots: list[int]) -> None:
        if slots:
            full, empty = self._full, self.empty
            values = [(full[slot] << BUCKET_REFILL_BITS | empty.get(slot, 0)).to_bytes(BUCKET_BYTES) for slot in slots]
            self._writer.put_many(self._table, [*map(keys.pack_id, slots)], values)

    def _due(self, index: Ring, now_ms: int, most: int) -> list[int]:
        slots, member = [], 0
        for _ in range(min(most, index.size)):
            time_ms, slot = divmod(member := index.after(member), 1 << _SLOT_BITS)
            if time_ms > now_ms + self.ahead_ms:
                break
            slots.append(slot)
        return slots


def _removal(slot: int, full: int) -> int:
    time_ms = ((full >> _FINE + _REMOVAL_BITS) + 1) << _REMOVAL_BITS
    return time_ms << _SLOT_BITS | slot
