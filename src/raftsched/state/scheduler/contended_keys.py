"""Fits the executions that have won slots into their concurrency keys.

A key admits executions ahead of time (key_queues.py), and may admit too many: the tokens of its rate depend on the time
of the lease, and each priority has its own key queue. A key that several priorities exhaust is divided like a limit
(contended_limits.py).
"""

from collections import Counter
from collections.abc import Callable

import numpy as np

from raftsched.state.scheduler.buckets import rate_of
from raftsched.state.scheduler.key_queues import KeyQueues
from raftsched.state.scheduler.limits import Allowance, handler_slot, key_slot, pair_slot, queue_slot, tenant_slot
from raftsched.state.scheduler.shares.accounts import Accounts
from raftsched.state.scheduler.shares.ledgers import Resource, ledgers_of
from raftsched.state.scheduler.shares.tiers import Division, Lanes, runs_of
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.queues.ready_blocks import LARGE_LANE

_TERMS = ["concurrency_key", "concurrency_limit", "concurrency_rate"]
_LIMITED = ["queue", "tenant", "handler"]


class KeyedWinners:
    """The keyed executions that have won slots in one pass of a lease. Masks have an item for each of `records`."""

    def __init__(self, records: Records, key_queues: KeyQueues, allowance: Allowance) -> None:
        self._key_queues, self._allowance = key_queues, allowance
        terms = records[_TERMS].tolist()
        won = Counter(records["concurrency_key"].tolist())
        # By key: the capacity that `divide` gives out.
        self.contended: dict[int, int] = {}
        if contested := key_queues.contested(won):
            left = {one[0]: self._left(*one) for one in sorted(terms) if one[0] in contested}
            self.contended = {key: count for key, count in left.items() if won[key] >= count}
        self.is_contended: Mask = np.array([one[0] in self.contended for one in terms], np.bool_)
        self.is_taken: Mask = np.zeros(len(records), np.bool_)
        order = arrays.ints(records["execution"]).argsort().tolist()
        self.is_taken[order] = [terms[at][0] not in self.contended and self._take(*terms[at]) for at in order]

    def divide(self, accounts: Accounts, can_run: Callable[[Records], Mask]) -> tuple[Records, Division, Ints]:
        """Returns the waiters that get the contended keys, and a division with the counts to charge to it.

        The caller must have subtracted all other executions of the pass from the allowance.
        """
        waiters = self._key_queues.admitted(self.contended)
        has_room = [all(map(self._allowance.left, _slots(*one))) for one in waiters[_LIMITED].tolist()]
        waiters = waiters.compress(can_run(waiters) & has_room)
        order = ("concurrency_key", "queue", "rank", "tenant", "execution")
        waiters = waiters.take(np.lexsort([arrays.ints(waiters[field]) for field in reversed(order)]))
        key, queue, rank, tenant, oldest = (arrays.ints(waiters[field]) for field in order)
        (firsts, ledger), ones = runs_of(key), np.ones(len(key), np.int64)
        handler, namespace = arrays.ints(waiters["handler"]), arrays.ints(waiters["namespace"])
        accounts.prepare(Resource.CONCURRENCY_KEY)
        division = Division(accounts, ledgers_of(Resource.CONCURRENCY_KEY, key[firsts]))
        wanted = arrays.ints([self.contended[one] for one in key[firsts].tolist()])
        sizes = arrays.ints([*map(self._key_queues.size, rank.tolist(), key.tolist())])
        lanes = Lanes(queue, rank, tenant, ones, handler, namespace, sizes, oldest)
        counts = division.among(ledger, lanes, ones, wanted)
        for at in counts.nonzero()[0].tolist():
            slots = _slots(*waiters[_LIMITED].item(at))
            counts[at] = all(map(self._allowance.left, slots)) and self._take(*waiters[_TERMS].item(at))
            for slot in slots if counts[at] else ():
                self._allowance.spend(slot, 1)
        return waiters.compress(counts), division, counts

    def _left(self, key: int, limit: int, rate: int) -> int:
        return self._allowance.key_left(key, limit & ~LARGE_LANE, rate_of(rate) if rate else None)

    def _take(self, key: int, limit: int, rate: int) -> bool:
        if self._left(key, limit, rate) <= 0:
            return False
        self._allowance.spend(key_slot(key), 1)
        if rate:
            self._allowance.take_tokens(key, rate_of(rate), 1)
        return True


def _slots(queue: int, tenant: int, handler: int) -> tuple[int, ...]:
    return queue_slot(queue), tenant_slot(tenant), handler_slot(handler), pair_slot(tenant, handler)
