"""Moves retries away from the workers on which they have failed, within one allocation (allocation.py)."""

from collections import deque
from collections.abc import Sequence

import numpy as np

from raftsched.internal.v1.command_pb2 import LeaseShare
from raftsched.store import arrays
from raftsched.store.arrays import Ints

# How many other shares, and how many of their executions, are tried for one retry. This keeps the work linear.
_TRIES = 4


def move_retries(shares: Sequence[LeaseShare], owners: Ints, sizes: Ints, failed_on: Ints) -> tuple[Ints, list[int]]:
    """Returns the changed `owners`, and the positions of the retries for which no other worker was found.

    `failed_on` has the session of each execution's failed attempt, or 0. A retry takes a free slot of another share,
    or else trades places with one of its executions. No share grows beyond its limit in bytes.
    """
    sessions = arrays.ints([share.session for share in shares])
    is_returning = sessions[owners] == failed_on
    if not np.count_nonzero(is_returning):
        return owners, []
    moves, stuck = _Moves(shares, owners, sizes), []
    for session in sorted(set(failed_on[is_returning].tolist())):
        is_own, has_failed = sessions[moves.owners] == session, failed_on == session
        takers = deque(((sessions != session) & (moves.free > 0)).nonzero()[0].tolist())
        partners = deque((~is_own & ~has_failed).nonzero()[0].tolist())
        retries = (is_own & has_failed).nonzero()[0].tolist()
        stuck += [at for at in retries if not (moves.give(at, takers) or moves.trade(at, partners))]
    return moves.owners, [at for at in stuck if sessions[moves.owners[at]] == failed_on[at]]


class _Moves:
    """An allocation while it changes. `free` and `_free_bytes` say what each share can still take."""

    def __init__(self, shares: Sequence[LeaseShare], owners: Ints, sizes: Ints) -> None:
        self.owners, self._sizes = owners.copy(), sizes
        self.free = arrays.ints([share.limit - share.prefetch + share.spare for share in shares])
        total_bytes = int(sizes.sum())
        self._free_bytes = arrays.ints([share.bytes_limit or total_bytes for share in shares])
        np.subtract.at(self.free, owners, 1)
        np.subtract.at(self._free_bytes, owners, sizes)

    def give(self, at: int, takers: deque[int]) -> bool:
        """Tries to move an execution to the next of these shares, which take turns until they are full."""
        for _ in range(min(_TRIES, len(takers))):
            taker = takers.popleft()
            # As in `allocate`, a share's only execution may have any size.
            if fits := self._sizes[at] <= self._free_bytes[taker] or taker not in self.owners:
                self._move(at, taker)
            if self.free[taker] > 0:
                takers.append(taker)
            if fits:
                return True
        return False

    def trade(self, at: int, partners: deque[int]) -> bool:
        """Tries to swap an execution with the next of these."""
        for _ in range(min(_TRIES, len(partners))):
            partner = partners.popleft()
            own, other = self.owners.item(at), self.owners.item(partner)
            more_bytes = self._sizes[at] - self._sizes[partner]
            if not more_bytes or abs(more_bytes) <= self._free_bytes[other if more_bytes > 0 else own]:
                self._move(at, other)
                self._move(partner, own)
                return True
        return False

    def _move(self, at: int, taker: int) -> None:
        for share, change in ((self.owners.item(at), 1), (taker, -1)):
            self.free[share] += change
            self._free_bytes[share] += change * self._sizes[at]
        self.owners[at] = taker
