"""Makes the FIFO lanes of one tenant queue and namespace a single member of the fair shares.

A *FIFO lane* holds jobs with the setting `fifo`. It is still the lane of one handler, so limits, circuits and worker
groups stop it without stopping the others. The lanes that remain are merged by id only when their member has won slots.
"""

import numpy as np

from raftsched.state.scheduler.lanes import ENTRY, ENTRY_BYTES
from raftsched.state.scheduler.shares.competitors import Lanes
from raftsched.state.scheduler.shares.rule import ordered
from raftsched.store import arrays
from raftsched.store.arrays import Ints

# A lane whose entries have all won is read again, this many times as far.
_GROWTH = 8


class FifoMerge:
    """Maps lanes to members. A lane that is not FIFO is a member by itself."""

    def __init__(self, tenant_queue: Ints, lanes: Lanes) -> None:
        """`tenant_queue` has an ascending number for each lane."""
        self._lanes = lanes
        (self._fifo,) = lanes.fifo.nonzero()
        keys = tenant_queue[self._fifo] << 32 | lanes.namespace[self._fifo]
        order = arrays.stable_order(keys)
        starts, positions = arrays.run_starts(keys[order]), self._fifo[order]
        first = arrays.id_range(0, len(tenant_queue)).copy()
        first[positions] = positions[starts].repeat(arrays.run_lengths(starts, len(order)))
        # The position of each member's first lane, and of each lane's member.
        self.firsts = arrays.distinct(first)
        self.member = self.firsts.searchsorted(first)

    def members(self) -> Lanes:
        return self._lanes.take(self.firsts)._replace(ready=self.sums(self._lanes.ready))

    def sums(self, counts: Ints) -> Ints:
        """Adds up the lanes' counts for each member."""
        found = np.zeros(len(self.firsts), np.int64)
        np.add.at(found, self.member, counts)
        return found

    def spread(self, granted: Ints, supply: Ints) -> Ints:
        """Divides what each member was `granted` among its lanes, so that its oldest executions win.

        Reading that many entries of every lane would cost lanes × executions. So each is first read only a little way.
        """
        counts = np.minimum(supply, granted[self.member])
        if not len(own := self._fifo[counts[self._fifo] > 0]):
            return counts
        member, most = self.member[own], counts[own]
        read = np.minimum(most, 2 * granted[member] // arrays.ints(np.bincount(member))[member] + 2)
        while True:
            lane, ids = self._leading(own, read)
            lane = lane[ordered(member[lane], ids - ids.min())]
            places = arrays.id_range(0, len(lane)) - member[lane].searchsorted(member[lane])
            counts[own] = won = np.bincount(lane[places < granted[member[lane]]], minlength=len(own))
            if not np.count_nonzero(wants_more := (won == read) & (read < most)):
                return counts
            read = np.where(wants_more, np.minimum(most, _GROWTH * read), read)

    def _leading(self, own: Ints, counts: Ints) -> tuple[Ints, Ints]:
        """Returns the first executions of these lanes, one or more each, as positions in `own` and ids."""
        (longer,), lane = (counts > 1).nonzero(), arrays.id_range(0, len(own))
        parts = zip(self._lanes.entries[own[longer]].tolist(), (counts[longer] * ENTRY_BYTES).tolist(), strict=True)
        rest = np.frombuffer(b"".join([entries[ENTRY_BYTES:stop] for entries, stop in parts]), ENTRY)["execution"]
        return np.append(lane, lane.repeat(counts - 1)), np.append(self._lanes.oldest[own], arrays.ints(rest))
