"""Fits the executions that have won slots into their concurrency keys.

A key admits executions ahead of time (key_queues.py), and may admit too many: the tokens of its rate depend on the time
of the lease, and each priority has its own key queue. A key that several priorities exhaust is divided like a limit
(contended_limits.py), also across worker pools (reservations.py).
"""

from collections import Counter
from collections.abc import Callable

import numpy as np

from raftsched.state.scheduler.buckets import rate_of
from raftsched.state.scheduler.key_queues import KeyQueues
from raftsched.state.scheduler.limits import Allowance, key_slot
from raftsched.state.scheduler.reservations import Reservations
from raftsched.state.scheduler.shares.accounts import Accounts
from raftsched.state.scheduler.shares.competitors import Lanes
from raftsched.state.scheduler.shares.ledgers import Resource, ledgers_of
from raftsched.state.scheduler.shares.tiers import Division, runs_of
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.queues.ready_blocks import FIFO_LANE, LANE_FLAGS

_TERMS = ["concurrency_key", "concurrency_limit", "concurrency_rate"]
_LIMITED = ["queue", "tenant", "handler", "namespace"]


class KeyedWinners:
    """The keyed executions that have won slots in one pass of a lease. Masks have an item for each of `records`."""

    def __init__(
        self, records: Records, key_queues: KeyQueues, allowance: Allowance, reservations: Reservations | None
    ) -> None:
        self._key_queues, self._allowance, self._reservations = key_queues, allowance, reservations
        terms = records[_TERMS].tolist()
        self._keys: list[int] = records["concurrency_key"].tolist()
        won = Counter(self._keys)
        # By key: the capacity that `divide` gives out.
        self.contended: dict[int, int] = {}
        if contested := key_queues.contested(won):
            left = {one[0]: self._left(*one) for one in sorted(terms) if one[0] in contested}
            self.contended = {key: count for key, count in left.items() if won[key] >= count}
            if reservations:
                reservations.note_used(Resource.CONCURRENCY_KEY, arrays.ints(sorted(contested - {*self.contended})))
        self.is_taken: Mask = np.zeros(len(records), np.bool_)
        order = arrays.ints(records["execution"]).argsort().tolist()
        self.is_taken[order] = [terms[at][0] not in self.contended and self._take(*terms[at]) for at in order]

    def divide(self, accounts: Accounts, can_run: Callable[[Records], Mask]) -> tuple[Records, Division, Ints]:
        """Returns the waiters that get the contended keys, and a division with the counts to charge to it.

        The caller must have subtracted all other executions of the pass from the allowance.
        """
        waiters = self._key_queues.admitted(self.contended)
        has_room = [
            all(map(self._allowance.left, self._allowance.slots_for(*one))) for one in waiters[_LIMITED].tolist()
        ]
        is_own = can_run(waiters)
        competes = is_own.copy()
        if self._reservations and not is_own.all():
            competes[~is_own] = self._reservations.waiters_elsewhere(waiters.compress(~is_own))
        order = ("concurrency_key", "queue", "rank", "tenant", "execution")
        positions = np.lexsort([arrays.ints(waiters[field]) for field in reversed(order)])
        positions = positions[(competes & has_room)[positions]]
        waiters, is_own = waiters.take(positions), is_own[positions]
        key, queue, rank, tenant, oldest = (arrays.ints(waiters[field]) for field in order)
        (firsts, ledger), ones = runs_of(key), np.ones(len(key), np.int64)
        handler, namespace = arrays.ints(waiters["handler"]), arrays.ints(waiters["namespace"])
        accounts.prepare(Resource.CONCURRENCY_KEY)
        division = Division(accounts, ledgers_of(Resource.CONCURRENCY_KEY, key[firsts]))
        wanted = arrays.ints([self.contended[one] for one in key[firsts].tolist()])
        sizes = arrays.ints([*map(self._key_queues.size, rank.tolist(), key.tolist())])
        fifo = np.sign(arrays.ints(waiters["concurrency_limit"]) & FIFO_LANE)
        lanes = Lanes(queue, rank, tenant, ones, handler, namespace, sizes, oldest, fifo, np.empty(len(key), object))
        counts = division.among(ledger, lanes, ones, wanted)
        for at in counts.nonzero()[0].tolist():
            slots = self._allowance.slots_for(*waiters[_LIMITED].item(at))
            counts[at] = all(map(self._allowance.left, slots)) and self._take(*waiters[_TERMS].item(at))
            for slot in slots if counts[at] and is_own[at] else ():
                self._allowance.spend(slot, 1)
        counts, reserved = counts * is_own, counts * ~is_own
        if self._reservations:
            self._reservations.note_used(Resource.CONCURRENCY_KEY, arrays.distinct(key.compress(counts)))
            self._reservations.note_reserved(Resource.CONCURRENCY_KEY, arrays.distinct(key.compress(reserved)))
        return waiters.compress(counts), division, counts

    def replaced_by(self, waiters: Records) -> Mask:
        """Returns the winners whose slots go to the waiters that `divide` has returned."""
        left, found = Counter(waiters["concurrency_key"].tolist()), []
        for key in self._keys:
            found.append(left[key] > 0)
            left[key] -= 1
        return np.array(found, np.bool_)

    def _left(self, key: int, limit: int, rate: int) -> int:
        return self._allowance.key_left(key, limit & ~LANE_FLAGS, rate_of(rate) if rate else None)

    def _take(self, key: int, limit: int, rate: int) -> bool:
        if self._left(key, limit, rate) <= 0:
            return False
        self._allowance.spend(key_slot(key), 1)
        if rate:
            self._allowance.take_tokens(key, rate_of(rate), 1)
        return True
