"""The limits that are set, and how much is leased under each: how many executions more each of them lets through.

Leased executions are counted in memory only, from the lease blocks, for every queue, tenant, handler and concurrency
key. A rate limit is a bucket that fills by the replicated clock; its row stores the content.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from raftsched.model.sums import sums
from raftsched.state.memory.catalog import Catalog, Profile
from raftsched.store import keys, rows
from raftsched.store.queues import limit_rows
from raftsched.store.writer import Writer
from raftsched.v1 import limit_pb2

# The units that one execution takes from a bucket. A rate in executions per 1,000 s is thus units per millisecond.
EXECUTION = 1_000_000

_QUEUE = limit_pb2.LIMIT_SCOPE_QUEUE << 32
_TENANT = limit_pb2.LIMIT_SCOPE_TENANT << 32
_HANDLER = limit_pb2.LIMIT_SCOPE_HANDLER << 32
# The scope of concurrency keys, which have no limits of their own: jobs name the limit with the key.
_KEY = 15 << 32


def queue_slot(queue: int) -> int:
    """The number under which a queue's limit and its count of leased executions are kept."""
    return _QUEUE | queue


def tenant_slot(tenant: int) -> int:
    return _TENANT | tenant


def handler_slot(handler: int) -> int:
    return _HANDLER | handler


def key_slot(concurrency_key: int) -> int:
    return _KEY | concurrency_key


def _is_of_tenant(slot: int) -> bool:
    return slot >> 32 == limit_pb2.LIMIT_SCOPE_TENANT


def slot_of_row(key: bytes, row: limit_rows.LimitRow) -> int:
    return key[keys.KIND] << 32 | row.id


def slots_of(profile: Profile) -> tuple[int, ...]:
    """The slots that an execution counts for."""
    slots = (_QUEUE | profile.queue, _TENANT | profile.tenant, _HANDLER | profile.handler)
    return (*slots, _KEY | profile.concurrency_key) if profile.concurrency_key else slots


def content_at(row: limit_rows.LimitRow, now_ms: int) -> int:
    """The content of a limit's bucket. Just after a rewind of the clock, `at_ms` may lie in the future."""
    return min(row.burst * EXECUTION, row.content + row.rate * max(0, now_ms - row.at_ms))


class Limits:
    """Used on the core thread."""

    def __init__(self, writer: Writer, catalog: Catalog) -> None:
        self._writer = writer
        self._catalog = catalog
        self._table = writer.tables.limits
        # By slot: key and row.
        self._limits: dict[int, tuple[bytes, limit_rows.LimitRow]] = {}
        self._leased: dict[int, int] = {}
        # The tenants and the handlers that have a limit or weight, as they stand in lanes.
        self.tenants: set[bytes] = set()
        self.handlers: set[bytes] = set()
        for key, value in writer.cursor(self._table):
            row = limit_rows.LimitRow.unpack(value)
            self._keep(slot_of_row(key, row), key, row)
        # A block may have a tenant for each execution, so tenants are counted only once one of them has a limit.
        self._counts_tenants = bool(self.tenants)
        for profiles in self._blocks():
            self._count(self._by_slot(profiles), 1)

    def _blocks(self) -> Iterator[Mapping[int, int]]:
        for _, value in self._writer.cursor(self._writer.tables.leases):
            yield rows.LeaseRow.unpack(value).profiles

    def __len__(self) -> int:
        return len(self._limits)

    def find(self, slot: int) -> limit_rows.LimitRow | None:
        found = self._limits.get(slot)
        return found[1] if found is not None else None

    def put(self, slot: int, key: bytes, row: limit_rows.LimitRow) -> None:
        if not self._counts_tenants and _is_of_tenant(slot):
            self._counts_tenants = True
            for profiles in self._blocks():
                self._count(self._by_tenant(profiles), 1)
        self._keep(slot, key, row)
        self._writer.put(self._table, key, row.pack())

    def _keep(self, slot: int, key: bytes, row: limit_rows.LimitRow) -> None:
        self._limits[slot] = (key, row)
        self._names_of(slot).add(keys.pack_small_id(row.id))

    def _names_of(self, slot: int) -> set[bytes]:
        return self.tenants if _is_of_tenant(slot) else self.handlers if slot >> 32 == _HANDLER >> 32 else set()

    def delete(self, slot: int) -> None:
        key, row = self._limits.pop(slot)
        self._names_of(slot).discard(keys.pack_small_id(row.id))
        self._writer.delete(self._table, key)

    def leased(self, slot: int) -> int:
        """Executions leased or running now. A tenant needs a limit for this."""
        return self._leased.get(slot, 0)

    def concurrencies(self) -> list[tuple[bytes, int, int]]:
        """The key, the leased executions and the bound of each concurrency limit. Any thread."""
        limits = self._limits.copy().items()
        return [(key, self.leased(slot), row.concurrency) for slot, (key, row) in limits if row.concurrency]

    def weight(self, tenant: int) -> int:
        row = self.find(_TENANT | tenant)
        return row.weight if row is not None else 1

    def capacity(self, slot: int, now_ms: int) -> int | None:
        """How many more may be leased now; None: any number."""
        row = self.find(slot)
        if row is None or not (row.concurrency or row.rate):
            return None
        capacities = []
        if row.concurrency:
            capacities.append(row.concurrency - self._leased.get(slot, 0))
        if row.rate:
            capacities.append(content_at(row, now_ms) // EXECUTION)
        return max(0, min(capacities))

    def key_capacity(self, concurrency_key: int, concurrency_limit: int) -> int:
        """Like `capacity`, for jobs that name this key with this limit."""
        return max(0, concurrency_limit - self._leased.get(_KEY | concurrency_key, 0))

    def refill_ms(self, slot: int, now_ms: int) -> int | None:
        """When the next execution may be leased; None when that does not depend on time alone."""
        row = self.find(slot)
        if row is None or not row.rate or (row.concurrency and row.concurrency <= self._leased.get(slot, 0)):
            return None
        missing = EXECUTION - content_at(row, now_ms)
        return now_ms + max(0, -(-missing // row.rate))

    def began(self, profiles: Mapping[int, int], now_ms: int) -> None:
        """Counts new leases, by profile."""
        self._count(slots := self._by_slot(profiles), 1)
        rated = {slot for slot in slots if (row := self.find(slot)) is not None and row.rate} if self._limits else ()
        if not rated:
            return
        for profile, count in zip(self._catalog.by_id(profiles), profiles.values(), strict=True):
            for slot in slots_of(profile):
                if slot in rated:
                    key, row = self._limits[slot]
                    content = content_at(row, now_ms) - count * EXECUTION
                    self.put(slot, key, replace(row, content=content, at_ms=now_ms))

    def ended(self, profiles: Mapping[int, int]) -> list[int]:
        """Counts ended leases, by profile. Returns the slots of limits that have more room.

        A mere rate is not among them: every worker would ask it in vain.
        """
        slots, limits = self._by_slot(profiles), self._limits
        self._count(slots, -1)
        return [slot for slot in slots if slot >= _KEY or (slot in limits and limits[slot][1].concurrency)]

    def _by_slot(self, profiles: Mapping[int, int]) -> dict[int, int]:
        slots = self._by_tenant(profiles) if self._counts_tenants else {}
        found = self._catalog.traits(profiles)
        for traits, count in found.items():
            for slot in (_QUEUE | traits.queue, _HANDLER | traits.handler):
                slots[slot] = slots.get(slot, 0) + count
        if any(traits.has_concurrency_key for traits in found):
            slots |= sums(
                [_KEY | profile.concurrency_key for profile in self._catalog.by_id(profiles)], profiles.values()
            )
            # The key 0 stands for none.
            slots.pop(_KEY, None)
        return slots

    def _by_tenant(self, profiles: Mapping[int, int]) -> dict[int, int]:
        return sums([_TENANT | profile.tenant for profile in self._catalog.by_id(profiles)], profiles.values())

    def _count(self, slots: Mapping[int, int], sign: int) -> None:
        leased = self._leased
        for slot, count in slots.items():
            if total := leased.get(slot, 0) + sign * count:
                leased[slot] = total
            else:
                del leased[slot]
