"""Fits the lanes that have won slots into their limits, and divides each exhausted limit by the fair shares.

Slots alone would not divide a limit fairly. For example, two tenants wait for a handler with a concurrency of 1, and
one of them fills its share of the slots with other work. The other tenant would then win that place every time. So if
a lease exhausts a limit, the slots that its lanes have won are divided again among them, by the limit's own ledger.
"""

from collections.abc import Callable, Iterator
from functools import partial
from operator import attrgetter
from typing import NamedTuple

import numpy as np

from raftsched.state.scheduler import scopes
from raftsched.state.scheduler.candidates import Candidates
from raftsched.state.scheduler.limits import Allowance, handler_slot, queue_slot, tenant_slot
from raftsched.state.scheduler.reservations import Reservations
from raftsched.state.scheduler.shares.accounts import Accounts
from raftsched.state.scheduler.shares.competitors import Lanes
from raftsched.state.scheduler.shares.ledgers import Resource, ledgers_of
from raftsched.state.scheduler.shares.tiers import Division, runs_of
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask


class _Scope(NamedTuple):
    """The limits of one scope that apply to any of the lanes."""

    resource: Resource
    # For each limit: the id of what it applies to, its slot (limits.py), and its remaining capacity.
    ids: Ints
    slots: list[int]
    capacity: Ints
    # The positions of the limited lanes, limit after limit, and the position of each one's limit.
    lanes: Ints
    limit: Ints
    # Returns the ids of any lanes, as in `ids`.
    ids_of: Callable[[Lanes], Ints]

    def sums(self, counts: Ints) -> Ints:
        return np.add.reduceat(counts[self.lanes], arrays.run_starts(self.limit))


class LimitedLanes:
    """The limits of queues, tenants and handlers during one pass of a lease. Counts have an item for each lane."""

    def __init__(
        self, found: Candidates, allowance: Allowance, accounts: Accounts, reservations: Reservations | None
    ) -> None:
        self._allowance, self._accounts, self._reservations = allowance, accounts, reservations
        self._scopes: list[_Scope] = []
        if allowance.limited or allowance.has_default:
            self._lanes = found.lanes
            self._scopes += self._find_scopes()
        # The most that each lane could give if it were alone.
        self.supply = found.ready.copy()
        for scope in self._scopes:
            self.supply[scope.lanes] = np.minimum(self.supply[scope.lanes], scope.capacity[scope.limit])
        # The divisions to charge, each with the positions of its lanes. A lane of another worker pool has -1.
        self._divisions: list[tuple[Division, Ints]] = []

    def fit(self, won: Ints) -> Ints:
        """Returns counts that exceed no limit, and add up to at most as many as were `won`."""
        counts, supply = won.copy(), self.supply.copy()
        for scope in self._scopes:
            if np.count_nonzero(is_exhausted := scope.sums(counts) >= scope.capacity):
                elsewhere = None
                if self._reservations:
                    elsewhere = self._reservations.lanes_elsewhere(
                        scope.resource, scope.ids[is_exhausted], scope.ids_of
                    )
                self._divisions += self._divide(scope, is_exhausted, supply, counts, elsewhere)
                divided = scope.lanes[is_exhausted[scope.limit]]
                supply[divided] = counts[divided]
        # A later division may have moved executions under a limit that was not exhausted before.
        for scope in self._scopes[:-1]:
            self._divide(scope, scope.sums(counts) > scope.capacity, counts.copy(), counts)
        return counts

    def divisions(self, counts: Ints) -> list[tuple[Division, Ints]]:
        """Returns the divisions that `fit` has made, each with its part of the final counts."""
        return [(division, counts[own] * (own >= 0)) for division, own in self._divisions]

    def spend(self, counts: Ints) -> set[int]:
        """Subtracts the counts from the allowance, and returns the slots of the limits that they exhaust."""
        for scope in self._scopes:
            if self._reservations:
                self._reservations.note_used(scope.resource, scope.ids[scope.sums(counts) > 0])
        return {
            slot
            for scope in self._scopes
            for slot, count in zip(scope.slots, scope.sums(counts).tolist(), strict=True)
            if count and not self._allowance.spend(slot, count)
        }

    def _divide(
        self, scope: _Scope, is_wanted: Mask, supply: Ints, counts: Ints, elsewhere: Lanes | None = None
    ) -> list[tuple[Division, Ints]]:
        """Divides the capacity of the flagged limits, as far as several lanes compete for it. Changes `counts`."""
        is_contended = is_wanted if elsewhere else is_wanted & (scope.sums(supply) > scope.capacity)
        if not len(limits := is_contended.nonzero()[0]):
            return []
        is_own = is_contended[scope.limit] & (supply[scope.lanes] > 0)
        own, ids, (_, ledger) = scope.lanes[is_own], scope.ids[limits], runs_of(scope.limit[is_own])
        lanes, supply = self._lanes.take(own), supply[own]
        if elsewhere:
            lanes = Lanes._make(map(np.concatenate, zip(lanes, elsewhere, strict=True)))
            ledger = ids.searchsorted(scope.ids_of(lanes))
            order = np.lexsort((lanes.oldest, lanes.tenant, lanes.rank, lanes.queue, ledger))
            own = np.append(own, np.full(len(elsewhere.ready), -1))[order]
            lanes, ledger, supply = lanes.take(order), ledger[order], np.append(supply, elsewhere.ready)[order]
        ledger_keys = np.where(
            [self._allowance.is_bound_by_concurrency(scope.slots[at]) for at in limits.tolist()],
            ledgers_of(scope.resource, ids),
            ledgers_of(Resource.RATE, ledgers_of(scope.resource, ids)),
        )
        self._accounts.prepare(scope.resource)
        division = Division(self._accounts, ledger_keys)
        won = division.among(ledger, lanes, supply, scope.capacity[limits])
        counts[own[own >= 0]] = won[own >= 0]
        if self._reservations and len(places := limits[ledger].repeat(won * (own < 0))):
            by_slot = {scope.slots[at]: count for at, count in arrays.counts_by_value(places).items()}
            self._reservations.reserve(scope.resource, scope.ids[arrays.distinct(places)], by_slot)
        return [(division, own)]

    def _find_scopes(self) -> Iterator[_Scope]:
        circuits, columns = self._allowance.circuits, partial(getattr, self._lanes)
        for kind in filter(circuits.kinds.__contains__, scopes.KINDS) if circuits.open else ():
            slots = scopes.slots_by_id(kind, columns, scopes.ids_of(kind, columns)) | {0: 0}
            yield from self._scope(Resource.RATE, partial(_circuit_ids, circuits.breakers, kind), slots.__getitem__)
        yield from self._scope(Resource.HANDLER, attrgetter("handler"), handler_slot)
        yield from self._scope(Resource.TENANT, attrgetter("tenant"), tenant_slot)
        yield from self._scope(Resource.QUEUE, attrgetter("queue"), queue_slot)

    def _scope(
        self, resource: Resource, ids_of: Callable[[Lanes], Ints], slot_of: Callable[[int], int]
    ) -> Iterator[_Scope]:
        allowance, ids = self._allowance, ids_of(self._lanes)
        limited = arrays.distinct(ids).tolist()
        if not (resource == Resource.TENANT and allowance.has_default):
            limited = [one for one in limited if slot_of(one) in allowance.limited]
        if slots := [*map(slot_of, limited)]:
            (lanes,) = arrays.is_among(ids, arrays.ints(limited)).nonzero()
            lanes, capacity = lanes[ids[lanes].argsort(kind="stable")], arrays.ints([*map(allowance.left, slots)])
            yield _Scope(resource, arrays.ints(limited), slots, capacity, lanes, runs_of(ids[lanes])[1], ids_of)


def _circuit_ids(breakers: set[int], kind: int, lanes: Lanes) -> Ints:
    return scopes.governing_ids(breakers, kind, partial(getattr, lanes))
