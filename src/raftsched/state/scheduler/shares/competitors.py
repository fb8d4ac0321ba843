"""Describes the lanes that compete in a division (tiers.py)."""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftsched.store.arrays import Ints


class Lanes(NamedTuple):
    """Competing lanes, as columns.

    Those of one queue are adjacent, and so on down to the tenant. Ranks ascend, and so does `oldest` within a tenant.
    """

    queue: Ints
    rank: Ints
    tenant: Ints
    # The tenant's weight.
    weight: Ints
    handler: Ints
    namespace: Ints
    # The number of ready executions, and the id of the first.
    ready: Ints
    oldest: Ints
    # 1 for a FIFO lane (fifo.py), and otherwise 0.
    fifo: Ints
    # The lane's packed entries. They are needed only for a FIFO lane that may give more than one execution.
    entries: NDArray[np.object_]

    def take(self, positions: Ints) -> "Lanes":
        return Lanes._make([column[positions] for column in self])
