"""Lets a lease leave a part of a contended limit or concurrency key to other worker pools.

A tenant's limit may cover short jobs in one service and long jobs in another. If each lease took all free places, the
long jobs would soon hold them all. So a limit is also divided among the lanes that only other workers can run, provided
that those workers have a free slot. The places that these lanes win are *reserved*: the lease leaves them free.
"""

from collections.abc import Callable, Collection, Mapping
from functools import partial

import numpy as np

from raftsched.model.handler_sets import HandlerSet
from raftsched.state.scheduler import candidates
from raftsched.state.scheduler.candidates import Candidates, Window
from raftsched.state.scheduler.limits import Allowance
from raftsched.state.scheduler.shares.competitors import Lanes
from raftsched.state.scheduler.shares.ledgers import Resource, ledgers_of
from raftsched.state.scheduler.source import Source
from raftsched.state.scheduler.tenant_queues import TenantQueues
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.queues.account_rows import CHARGED_MS, LEDGER, USED, WEIGHT

# If no other pool uses a limit this soon after a reservation, their workers may be dead. The limit then has no
# reservations until one does, or until the second time has passed.
PATIENCE_MS, _RETRY_MS = 500, 10_000
# The search for lanes ends after about this many tenants.
_MOST_TENANTS = 1_024


class Reservations:
    """The reservations of one lease. Limits are given as a resource and the ids of what they apply to.

    A limit's unused reservation is stored like an account, just before the root of its ledger. CHARGED_MS has its time,
    and USED the pool that has made it, or 0 once another pool has used the limit.
    """

    def __init__(
        self, source: Source, allowance: Allowance, queues: Collection[int], handlers: HandlerSet, pool: int
    ) -> None:
        self._source, self._accounts, self._allowance = source, source.accounts, allowance
        self._queues, self._handlers, self._pool = queues, handlers, pool
        # The slots (limits.py) with reserved places. The allowance counts those as spent.
        self.slots: list[int] = []

    def lanes_elsewhere(self, resource: Resource, ids: Ints, ids_of: Callable[[Lanes], Ints]) -> Lanes | None:
        """Returns the lanes under these limits that this lease cannot serve, and that a worker with room can."""
        if not (wanted := set(ids[self._may_reserve(resource, ids)].tolist())):
            return None
        windows, left = [], _MOST_TENANTS
        for queue, name in self._source.unpaused_queues():
            if left > 0 and (resource != Resource.QUEUE or queue in wanted):
                for rank, ready in sorted(self._source.open_priorities(queue, self._allowance).items()):
                    if (window := self._window(resource, wanted, name, rank, ready)) and window.tenants:
                        windows.append(window)
                        left -= len(window.tenants)
        if not windows:
            return None
        lanes = Candidates(windows, self._allowance).lanes
        # The windows of circuits, whose resource is RATE, have other lanes too.
        (covered,) = arrays.is_among(ids_of(lanes), arrays.ints(sorted(wanted))).nonzero()
        return lanes.take(covered) if len(covered) else None

    def waiters_elsewhere(self, waiters: Records) -> Mask:
        """Returns the admitted waiters of keys (key_queues.py) that a worker with room can run."""
        found, queues = np.zeros(len(waiters), np.bool_), set(waiters["queue"].tolist())
        for queue, name in self._source.unpaused_queues():
            for handlers in self._accounts.pools.groups_with_room(name) if queue in queues else ():
                found |= (waiters["queue"] == queue) & self._source.can_run(handlers, waiters)
        return found & self._may_reserve(Resource.CONCURRENCY_KEY, arrays.ints(waiters["concurrency_key"]))

    def reserve(self, resource: Resource, ids: Ints, counts: Mapping[int, int]) -> None:
        """Reserves places under these limits. `counts` has their number by slot."""
        for slot, count in counts.items():
            self._allowance.spend(slot, count)
        self.slots += counts
        self.note_reserved(resource, ids)

    def note_reserved(self, resource: Resource, ids: Ints) -> None:
        """Stores the time of each limit's reservation, unless an earlier one is still unused."""
        ledgers = ledgers_of(resource, ids[self._ages_ms(resource, ids) >= _RETRY_MS])
        positions = self._accounts.open(ledgers - 1)
        for column, value in ((LEDGER, ledgers), (WEIGHT, 1), (USED, self._pool), (CHARGED_MS, self._allowance.now_ms)):
            self._accounts.table.rows[positions, column] = value

    def note_used(self, resource: Resource, ids: Ints) -> None:
        """Ends the other pools' reservations under limits that this lease has used."""
        table, keys = self._accounts.table, ledgers_of(resource, ids) - 1
        pools = table.get(keys)[:, USED]
        if len(ended := keys[(pools != 0) & (pools != self._pool)]):
            table.rows[self._accounts.open(ended), USED] = 0

    def _may_reserve(self, resource: Resource, ids: Ints) -> Mask:
        ages_ms = self._ages_ms(resource, ids)
        return (ages_ms < PATIENCE_MS) | (ages_ms >= _RETRY_MS)

    def _ages_ms(self, resource: Resource, ids: Ints) -> Ints:
        """Returns the age of each limit's unused reservation, or _RETRY_MS if it has none."""
        rows = self._accounts.table.get(ledgers_of(resource, ids) - 1)
        return np.where(rows[:, USED], np.abs(self._allowance.now_ms - rows[:, CHARGED_MS]), _RETRY_MS)

    def _window(self, resource: Resource, ids: set[int], queue: str, rank: int, ready: TenantQueues) -> Window | None:
        if resource == Resource.TENANT and ready.tenants.keys().isdisjoint(ids):
            return None
        groups = ready.foreign_groups(self._handlers) if ready.queue in self._queues else ready.groups.values()
        groups = {one for one in groups if resource != Resource.HANDLER or one.handler_id in ids}
        with_room = self._accounts.pools.groups_with_room(queue) if groups else []
        if not (groups := {one for handlers in with_room for one in groups - ready.foreign_groups(handlers)}):
            return None
        wait = partial(self._source.wait, ready.queue, self._allowance)
        window = Window(rank, ready, {*ready.groups.values()} - groups, {}, self._allowance, wait)
        if resource == Resource.TENANT:
            window.include(sorted(ready.tenants.keys() & ids))
        else:
            window.extend_to(1 + candidates.SPARE_TENANTS)
        return window
