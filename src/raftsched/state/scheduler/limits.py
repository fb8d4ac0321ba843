"""Concurrency limits, rate limits and tenants' weights, and the remaining capacity under each limit.

A *slot* is the number that identifies a queue, tenant, handler or concurrency key here: its scope in the high bits, and
its interned id in the low 32. Leased executions are counted by slot in memory only; a restart recounts them from the
stored leases. A rate limit is a token bucket that fills by the replicated clock, and its row stores the content.

The *default limit* applies to each named tenant that has no row. Its token buckets, and those of concurrency keys, are
in buckets.py. The limits that failures impose are in circuits.py.
"""

from __future__ import annotations

import copy
from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from heapq import nsmallest
from itertools import filterfalse
from operator import attrgetter

from raftsched.model.limits import ALL_HANDLERS, DEFAULT_LIMIT_TENANT
from raftsched.model.sums import add_count
from raftsched.state.memory.catalog import Catalog, Profile
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.state.scheduler.buckets import Buckets, Charges, Rate, rate_of
from raftsched.state.scheduler.circuits import Circuits
from raftsched.state.scheduler.scopes import Scope, governors, slots_over
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.jobs import key_holders
from raftsched.store.queues import limit_rows
from raftsched.store.queues.limit_rows import EXECUTION, content_at
from raftsched.store.writer import Writer
from raftsched.v1 import limit_pb2

_QUEUE = limit_pb2.LIMIT_SCOPE_QUEUE << 32
_TENANT = limit_pb2.LIMIT_SCOPE_TENANT << 32
_HANDLER = limit_pb2.LIMIT_SCOPE_HANDLER << 32
# The scope of concurrency keys. They have no limit rows: each job states the limit together with its key.
_KEY = 15 << 32
# More than any lease asks for.
_UNLIMITED = 1 << 29
_MOST_HEAVY = 256
_HAS_KEY = attrgetter("has_concurrency_key")
DEFAULT_KEY = keys.limit(limit_pb2.LIMIT_SCOPE_TENANT, DEFAULT_LIMIT_TENANT)
ALL_HANDLERS_KEY = keys.limit(limit_pb2.LIMIT_SCOPE_HANDLER, ALL_HANDLERS)


def queue_slot(queue: int) -> int:
    """Returns the slot under which a queue's limit and its count of leased executions are kept."""
    return _QUEUE | queue


def tenant_slot(tenant: int) -> int:
    return _TENANT | tenant


def handler_slot(handler: int) -> int:
    return _HANDLER | handler


def key_slot(concurrency_key: int) -> int:
    return _KEY | concurrency_key


def keys_among(slots: Iterable[int]) -> list[int]:
    """Returns the concurrency keys that any of these slots stand for."""
    return [slot - _KEY for slot in slots if slot > _KEY]


def lane_slots(queue: int, tenant: int, handler: int, namespace: int) -> tuple[int, ...]:
    """Returns the slots whose circuits and limits cover a lane."""
    return *slots_over(queue, tenant, handler, namespace), _HANDLER | handler, _TENANT | tenant, _QUEUE | queue


def owner_of(slot: int) -> int:
    """Returns the slot of the limit whose circuit breaker would cover a circuit's slot."""
    if slot > 0:
        return slot
    queue, _, handler, tenant = Scope.of(slot)
    return _HANDLER | handler if handler else _TENANT | tenant if tenant else _QUEUE | queue


def _is_of_tenant(slot: int) -> bool:
    return slot >> 32 == limit_pb2.LIMIT_SCOPE_TENANT


def slot_of_row(key: bytes, row: limit_rows.LimitRow) -> int:
    return key[keys.KIND] << 32 | row.id


def slots_of(profile: Profile) -> tuple[int, ...]:
    """Returns the slots that a leased execution with this profile counts against."""
    slots = (_QUEUE | profile.queue, _TENANT | profile.tenant, _HANDLER | profile.handler)
    return (*slots, _KEY | profile.concurrency_key) if profile.concurrency_key else slots


def lendable_slots(profiles: ProfileColumns) -> list[Ints]:
    """Like `slots_of` for many profiles, with a column for each scope but that of concurrency keys."""
    scopes = {"queue": _QUEUE, "tenant": _TENANT, "handler": _HANDLER}
    return [profiles[field] | scope for field, scope in scopes.items()]


class Limits:
    """The table `limits` with a complete copy in memory, and the number of leased executions under each slot.

    Only the core thread changes it. The PutLimit command sets a row, a lease takes from the token buckets in the rows,
    a Release command refunds to them, and the start and end of each lease change the counts.

    Invariant: `_leased` equals the totals over all stored leases, whether or not a slot has a limit. Tenants are the
    exception until `_counts_tenants` is set. The counts also include the stopping handlers.
    """

    def __init__(self, writer: Writer, catalog: Catalog) -> None:
        self._writer = writer
        self._catalog = catalog
        self._table = writer.tables.limits
        # By slot: the key and the decoded row of its limit.
        self._limits: dict[int, tuple[bytes, limit_rows.LimitRow]] = {}
        # By slot: the number of LEASED and RUNNING executions. Holds no zeros.
        self._leased: dict[int, int] = {}
        self.slots: Container[int] = self._limits
        # The slots that have a row or an open circuit.
        self.limited: set[int] = set()
        self.circuits = Circuits(writer, self.limited)
        # The row of the handler `*`.
        self._all_handlers: limit_rows.LimitRow | None = None
        # The keys of the limits that have a circuit breaker.
        self.breakers: set[bytes] = set()
        self.leased_by_slot: Mapping[int, int] = self._leased
        # By id: the weight of each tenant that has a row.
        self.weights: dict[int, int] = {}
        # Caches `heaviest_tenants` until a weight changes.
        self._heaviest: list[int] | None = None
        # The default limit. It has no slot, and is in none of the fields above.
        self.default: limit_rows.LimitRow | None = None
        self.tenant_buckets, self.key_buckets = self.buckets = Buckets(writer, _TENANT), Buckets(writer, _KEY)
        for key, value in writer.cursor(self._table):
            row = limit_rows.LimitRow.unpack(value)
            if row.is_default:
                self.default = row
            else:
                self._keep(slot_of_row(key, row), key, row)
        # Every execution of a lease may have a different tenant, which makes counting them costly. Tenants are
        # therefore counted only once any tenant has a limit.
        self._counts_tenants = bool(self.weights or self.default)
        # By profile: the number of stopping handlers (rules/executions/stopping_handlers.py). Holds no zeros.
        self.stopping_profiles: dict[int, int] = {}
        for profiles in self._blocks():
            self._count(self._by_slot(profiles), 1)
        # The stopping handlers by slot of their queue. Rows that earlier releases wrote may have no profile, and then
        # count under their concurrency key instead. Holds no zeros.
        self._stopping: dict[int, int] = {}
        self.count_stopping(list(key_holders.handlers(writer)), 1)

    def _blocks(self) -> Iterator[ProfileColumns]:
        """Yields the profiles of the executions of each stored lease, and those of the stopping handlers."""
        leases = (rows.LeaseRow.unpack(value).profiles for _, value in self._writer.cursor(self._writer.tables.leases))
        for counts in filter(None, (*leases, self.stopping_profiles)):
            yield self._catalog.columns(arrays.ints(list(counts)).repeat(list(counts.values())))

    def __len__(self) -> int:
        return len(self._limits) + bool(self.default)

    def find(self, slot: int) -> limit_rows.LimitRow | None:
        found = self._limits.get(slot)
        return found[1] if found is not None else None

    def of_tenants(self) -> list[tuple[int, bytes, limit_rows.LimitRow]]:
        """Returns the slot, key and row of each tenant's limit, in order of slot."""
        return [(slot, *self._limits[slot]) for slot in sorted(filter(_is_of_tenant, self._limits))]

    def default_for(self, slot: int) -> limit_rows.LimitRow | None:
        """Returns the default limit, if it applies to this slot."""
        row = self.default
        applies = row and _TENANT < slot < _HANDLER and slot != _TENANT | row.id and slot not in self._limits
        return row if applies else None

    def refers_to(self, slot: int) -> bool:
        """Whether a row needs the slot's name to keep its id."""
        is_default = self.default is not None and slot == _TENANT | self.default.id
        return is_default or slot in self._limits or slot in self._stopping

    def set_default(self, row: limit_rows.LimitRow | None) -> list[int]:
        """Puts or deletes the default limit. Returns the slots that the old concurrency may have throttled.

        Another rate or burst starts with full buckets: their clock skips the time that an empty one takes to fill.
        """
        old, self.default = self.default, row
        if old and old.rate and (row is None or (row.rate, row.burst) != (old.rate, old.burst)):
            self.tenant_buckets.advance(old.burst * EXECUTION // old.rate + 1)
        if row is None:
            self._writer.delete(self._table, DEFAULT_KEY)
        else:
            self._count_tenants()
            self._writer.put(self._table, DEFAULT_KEY, row.pack())
        return [*filter(_is_of_tenant, self._leased)]

    def _count_tenants(self) -> None:
        if not self._counts_tenants:
            self._counts_tenants = True
            for profiles in self._blocks():
                self._count(self._by_tenant(profiles), 1)

    def put(self, slot: int, key: bytes, row: limit_rows.LimitRow) -> None:
        if _is_of_tenant(slot):
            self._count_tenants()
        self._keep(slot, key, row)
        self._writer.put(self._table, key, row.pack())

    def _keep(self, slot: int, key: bytes, row: limit_rows.LimitRow) -> None:
        self._limits[slot] = (key, row)
        self.limited.add(slot)
        self._all_handlers = row if key == ALL_HANDLERS_KEY else self._all_handlers
        (self.breakers.add if row.circuit_breaker else self.breakers.discard)(key)
        if _is_of_tenant(slot) and self.weights.get(row.id) != row.weight:
            self.weights[row.id], self._heaviest = row.weight, None

    def delete(self, slot: int) -> None:
        key, row = self._limits.pop(slot)
        self.breakers.discard(key)
        self._all_handlers = None if key == ALL_HANDLERS_KEY else self._all_handlers
        if slot not in self.circuits.open:
            self.limited.remove(slot)
        if _is_of_tenant(slot):
            del self.weights[row.id]
            self._heaviest = None
        self._writer.delete(self._table, key)

    def has_breaker(self, slot: int) -> bool:
        """Whether a circuit's slot is under a circuit breaker."""
        row = self._deciding_row(owner_of(slot))
        return row is not None and row.circuit_breaker

    def ignores_streaks(self, handler: int) -> bool:
        row = self._deciding_row(_HANDLER | handler) if self._limits else None
        return row is not None and row.ignore_streaks

    def _deciding_row(self, slot: int) -> limit_rows.LimitRow | None:
        """A handler whose own limit says nothing about failures follows the limit of the handler `*`."""
        row = self.find(slot)
        return row if slot < _HANDLER or (row and (row.circuit_breaker or row.ignore_streaks)) else self._all_handlers

    def open_circuits(self) -> Counter[bytes]:
        """Counts the open breakers by the key of each limit that covers them. Any thread may call it."""
        owners = [owner_of(slot) for slot, one in self.circuits.described().items() if one.is_breaker]
        counts = Counter(found[0] for found in map(self._limits.get, owners) if found and found[1].circuit_breaker)
        counts[ALL_HANDLERS_KEY] = sum(owner >= _HANDLER for owner in owners)
        return counts

    def leased(self, slot: int) -> int:
        """Counts leased executions and stopping handlers. Tenants are counted only once any tenant has a limit."""
        return self._leased.get(slot, 0)

    def leased_from(self, queue: int) -> int:
        """Returns the number of the queue's LEASED and RUNNING executions. Any thread may call it."""
        return max(0, self.leased(_QUEUE | queue) - self._stopping.get(_QUEUE | queue, 0))

    def full_slots(self, profile: Profile) -> set[int]:
        """Returns the slots of the concurrency limits that admit no further execution with this profile."""
        found = {slot: self.find(slot) or self.default_for(slot) for slot in slots_of(profile)}
        most = {slot: row.concurrency for slot, row in found.items() if row}
        most[_KEY | profile.concurrency_key] = profile.message.concurrency_limit
        return {slot for slot, limit in most.items() if 0 < limit <= self.leased(slot)}

    def without_leases(self) -> Limits:
        """Returns a view for reading during one command, in which nothing is leased. The token buckets are the same."""
        view = copy.copy(self)
        view._leased, view.leased_by_slot = {}, {}
        return view

    def concurrencies(self) -> list[tuple[bytes, int, int]]:
        """Returns (key, leased executions, maximum) for each concurrency limit. Any thread may call it.

        The default limit has the count of its busiest tenant.
        """
        limits = self._limits.copy().items()
        found = [(key, self.leased(slot), row.concurrency) for slot, (key, row) in limits if row.concurrency]
        if (default := self.default) and default.concurrency:
            counts = [count for slot, count in self._leased.copy().items() if self.default_for(slot)]
            found.append((DEFAULT_KEY, max(counts, default=0), default.concurrency))
        return found

    def weight(self, tenant: int) -> int:
        default = self.default
        return self.weights.get(tenant, default.weight if default and tenant != default.id else 1)

    def heaviest_tenants(self) -> list[int]:
        """Returns the tenants with a weight above 1, or the first _MOST_HEAVY of them by weight."""
        if self._heaviest is None:
            ranked = nsmallest(_MOST_HEAVY, [(-weight, one) for one, weight in self.weights.items() if weight > 1])
            self._heaviest = [tenant for _, tenant in ranked]
        return self._heaviest

    def capacity(self, slot: int, now_ms: int) -> int | None:
        """Returns how many more executions the slot admits now, or None if the slot is unlimited."""
        configured = self.configured_capacity(slot, now_ms)
        if (tokens := self.circuits.capacity(slot, now_ms)) is None:
            return configured
        return tokens if configured is None else min(tokens, configured)

    def configured_capacity(self, slot: int, now_ms: int) -> int | None:
        """Like `capacity`, without the slot's circuit."""
        if (row := self.find(slot)) is None:
            return self.default_capacity(slot, now_ms)
        if not (row.concurrency or row.rate):
            return None
        capacities = []
        if row.concurrency:
            capacities.append(row.concurrency - self._leased.get(slot, 0))
        if row.rate:
            capacities.append(content_at(row, now_ms) // EXECUTION)
        return max(0, min(capacities))

    def default_capacity(self, slot: int, now_ms: int) -> int | None:
        """Like `capacity`, by the default limit alone."""
        if (row := self.default_for(slot)) is None or not (row.concurrency or row.rate):
            return None
        free = row.concurrency - self._leased.get(slot, 0) if row.concurrency else _UNLIMITED
        if row.rate and (tokens := self.tenant_buckets.content(slot, rate_of(row.rate, row.burst), now_ms)) < free:
            return tokens
        return free if free > 0 else 0

    def key_capacity(self, concurrency_key: int, concurrency_limit: int) -> int:
        """Returns how many more executions a concurrency key admits, for jobs that state this limit."""
        return max(0, concurrency_limit - self._leased.get(_KEY | concurrency_key, 0))

    def refill_ms(self, slot: int, now_ms: int, spent: int = 0) -> int | None:
        """Returns the time at which a rate limit admits its next execution, once `spent` more have been leased.

        Returns None if the slot has no rate limit, or if its concurrency limit is exhausted too.
        """
        if (token_ms := self.circuits.refill_ms(slot, now_ms, spent)) is not None:
            return token_ms
        row = self.find(slot)
        if row is None or not row.rate or 0 < row.concurrency <= self._leased.get(slot, 0) + spent:
            return None
        missing = (spent + 1) * EXECUTION - content_at(row, now_ms)
        return now_ms + max(0, -(-missing // row.rate))

    def acquire(self, profiles: ProfileColumns, now_ms: int) -> None:
        """Counts newly leased executions, and charges them to the rate limits."""
        self._count(slots := self._by_slot(profiles), 1)
        for slot in self._rated(slots) if self._limits else ():
            self._change_bucket(slot, -slots[slot], now_ms)
        self._charge(profiles, slots, 1, now_ms)

    def _charge(self, profiles: ProfileColumns, slots: Mapping[int, int], sign: int, now_ms: int) -> list[int]:
        """Takes tokens from the buckets of the default limit, keys and circuits, or refunds. Returns their slots."""
        of_tenants: dict[int, Charges] = {}
        if self.default and self.default.rate:
            rate = rate_of(self.default.rate, self.default.burst)
            of_tenants = {slot: ((rate, sign * slots[slot]),) for slot in self._under_default(slots, self.default)}
            self.tenant_buckets.charge(of_tenants, now_ms)
        of_keys: dict[int, list[tuple[Rate, int]]] = {}
        if any(map(_HAS_KEY, profiles.counts)):
            rated = profiles.take(profiles["concurrency_rate"].nonzero()[0])
            pairs = zip(rated["concurrency_key"].tolist(), rated["concurrency_rate"].tolist(), strict=True)
            for (key, per_1000_s), count in Counter(pairs).items():
                of_keys.setdefault(_KEY | key, []).append((rate_of(per_1000_s), sign * count))
            self.key_buckets.charge(of_keys, now_ms)
        of_circuits = self.circuits.charge(profiles, sign, now_ms) if self.circuits.open else ()
        return [*of_tenants, *of_keys, *of_circuits]

    def _under_default(self, slots: Mapping[int, int], default: limit_rows.LimitRow) -> list[int]:
        exempt, limits = _TENANT | default.id, self._limits
        return [slot for slot in slots if _TENANT < slot < _HANDLER and slot != exempt and slot not in limits]

    def release(self, profiles: ProfileColumns) -> list[int]:
        """Counts the end of leases. Returns the slots whose concurrency capacity grew.

        The caller lets leases try those slots again. A slot with only a rate limit is not returned, because the end of
        a lease does not refill its bucket: every worker would ask for a lease in vain.
        """
        slots, limits = self._by_slot(profiles), self._limits
        self._count(slots, -1)
        eased = [slot for slot in slots if slot >= _KEY or (slot in limits and limits[slot][1].concurrency)]
        if self.default and self.default.concurrency:
            eased += filterfalse(self.tenant_buckets.empty.__contains__, self._under_default(slots, self.default))
        return eased

    def count_stopping(self, handlers: Sequence[key_holders.StoppingHandler], change: int) -> list[int]:
        """Counts stopping handlers like leases, or with -1 their ends, for which it returns what `release` does."""
        slots = [key_slot(one.concurrency_key) for one in handlers if one.concurrency_key and not one.profile]
        for slot in slots:
            add_count(self._stopping, slot, change)
            add_count(self._leased, slot, change)
        if profiles := [one.profile for one in handlers if one.profile]:
            for profile in profiles:
                add_count(self.stopping_profiles, profile, change)
            columns = self._catalog.columns(arrays.ints(profiles))
            for traits, count in columns.counts.items():
                add_count(self._stopping, _QUEUE | traits.queue, change * count)
            if change < 0:
                return slots + self.release(columns)
            self._count(self._by_slot(columns), 1)
        return slots

    def refund(self, profiles: ProfileColumns, now_ms: int) -> list[int]:
        """Returns the tokens of unstarted executions to their buckets, up to the burst. Returns the buckets' slots."""
        slots = self._by_slot(profiles)
        for slot in (rated := self._rated(slots)):
            self._change_bucket(slot, slots[slot], now_ms)
        return rated + self._charge(profiles, slots, -1, now_ms)

    def _rated(self, slots: Mapping[int, int]) -> list[int]:
        return sorted([slot for slot in self._limits.keys() & slots.keys() if self._limits[slot][1].rate])

    def _change_bucket(self, slot: int, executions: int, now_ms: int) -> None:
        key, row = self._limits[slot]
        content = min(row.burst * EXECUTION, content_at(row, now_ms) + executions * EXECUTION)
        self.put(slot, key, replace(row, content=content, at_ms=now_ms))

    def _by_slot(self, profiles: ProfileColumns) -> dict[int, int]:
        slots = self._by_tenant(profiles) if self._counts_tenants else {}
        for traits, count in (counts := profiles.counts).items():
            queue, handler = _QUEUE | traits.queue, _HANDLER | traits.handler
            slots[queue] = slots.get(queue, 0) + count
            slots[handler] = slots.get(handler, 0) + count
        if any(map(_HAS_KEY, counts)):
            slots.update(arrays.counts_by_value(profiles["concurrency_key"] | _KEY))
            # Concurrency key 0 means that the profile has no key.
            slots.pop(_KEY, None)
        return slots

    def _by_tenant(self, profiles: ProfileColumns) -> dict[int, int]:
        return arrays.counts_by_value(profiles["tenant"] | _TENANT)

    def _count(self, slots: Mapping[int, int], sign: int) -> None:
        leased = self._leased
        for slot, count in slots.items():
            if total := leased.get(slot, 0) + sign * count:
                leased[slot] = total
            else:
                del leased[slot]


class Allowance:
    """What the limits still admit while one lease is being chosen. The limits themselves do not change meanwhile."""

    def __init__(self, limits: Limits, now_ms: int) -> None:
        self._limits = limits
        self.now_ms = now_ms
        # The slots that have a row or an open circuit, and the weights of the tenants that have a row.
        self.limited, self.weights = limits.limited, limits.weights
        self.weight, self.heaviest_tenants = limits.weight, limits.heaviest_tenants
        self.circuits = limits.circuits
        # By slot: how many executions the lease has taken so far, and the capacity before it.
        self.spent: dict[int, int] = {}
        self._capacities: dict[int, int] = {}
        # Whether tenants without a row may be limited. Empty buckets outlast a deleted default by a few leases.
        self.has_default = bool(limits.default or limits.tenant_buckets.empty)
        # By slot of a concurrency key: the tokens that the lease has taken at each rate.
        self._tokens: dict[int, dict[Rate, int]] = {}

    def left(self, slot: int) -> int:
        """Returns how many more executions the limit of a queue, tenant or handler admits."""
        if (capacity := self._capacities.get(slot)) is None:
            if slot in self.limited:
                capacity = self._limits.capacity(slot, self.now_ms)
            elif slot in self._limits.tenant_buckets.empty:
                capacity = 0
            else:
                capacity = self._limits.default_capacity(slot, self.now_ms)
            capacity = self._capacities[slot] = _UNLIMITED if capacity is None else capacity
        return capacity - self.spent.get(slot, 0)

    def governors(self, queue: int, tenant: int, handler: int, namespace: int) -> tuple[int, ...]:
        return governors(self.circuits.open, self.circuits.breakers, queue, tenant, handler, namespace)

    def slots_for(self, queue: int, tenant: int, handler: int, namespace: int) -> tuple[int, ...]:
        """Returns the slots that must admit an execution of a lane: the circuits that govern it, and its limits."""
        return *self.governors(queue, tenant, handler, namespace), _HANDLER | handler, _TENANT | tenant, _QUEUE | queue

    def is_bound_by_concurrency(self, slot: int) -> bool:
        """Whether a concurrency limit, and not a rate, decides the result of `left`."""
        row = self._limits.find(slot) or self._limits.default_for(slot)
        used = self._limits.leased(slot) + self.spent.get(slot, 0)
        return row is not None and 0 < row.concurrency <= used + self.left(slot)

    def key_left(self, concurrency_key: int, concurrency_limit: int, rate: Rate | None) -> int:
        """Returns how many more executions a key admits, for jobs with this limit and rate. It may be negative."""
        slot = _KEY | concurrency_key
        left = concurrency_limit - self._limits.leased_by_slot.get(slot, 0) - self.spent.get(slot, 0)
        if not rate:
            return left
        return min(left, self._limits.key_buckets.tokens(slot, rate, self.now_ms, self._tokens.get(slot, {}).items()))

    def take_tokens(self, concurrency_key: int, rate: Rate, count: int) -> None:
        add_count(self._tokens.setdefault(_KEY | concurrency_key, {}), rate, count)

    def default_refill_ms(self, slot: int) -> int | None:
        """Returns `Buckets.refill_ms` for a tenant without a row."""
        row = self._limits.default
        charges = [(rate_of(row.rate, row.burst), self.spent.get(slot, 0))] if row and row.rate else []
        return self._limits.tenant_buckets.refill_ms(slot, self.now_ms, charges)

    def spend(self, slot: int, count: int) -> int:
        """Returns the new result of `left`, if that has been called for the slot."""
        spent = self.spent[slot] = self.spent.get(slot, 0) + count
        return self._capacities.get(slot, _UNLIMITED) - spent

    def refill_ms(self, slot: int) -> int | None:
        return self._limits.refill_ms(slot, self.now_ms, self.spent.get(slot, 0))
