"""Adds up the values of a batch of executions for each account that they count in."""

import numpy as np

from raftsched.state.scheduler.shares.ledgers import HANDLER, LANE, PRIORITY, TENANT, hashed
from raftsched.store import arrays
from raftsched.store.arrays import Ints


class ByAccount:
    """Groups the columns of `ledgers.paths`. Arguments have an item for each column, and results one for each key.

    Columns that differ only in their tenant are of one *kind*. A batch has few kinds, so the tiers that do not depend
    on the tenant are added up from the kinds' totals. No result depends on the order of equal keys, so the faster,
    unstable sort will do.
    """

    def __init__(self, paths: Ints) -> None:
        self._width: int = paths.shape[1]
        kinds = hashed(paths[HANDLER]) + paths[PRIORITY]
        self._by_kind = kinds.argsort()
        self._kind_starts = arrays.run_starts(kinds[self._by_kind])
        upper = paths[:TENANT].take(self._by_kind[self._kind_starts], axis=1)
        keys = np.concatenate((paths[LANE], paths[TENANT], upper.ravel()))
        self._order = keys.argsort()
        self._starts = arrays.run_starts(keys := keys[self._order])
        self.keys: Ints = keys[self._starts]

    def sums(self, values: Ints) -> Ints:
        return self._reduced(np.add, values)

    def maxima(self, values: Ints) -> Ints:
        return self._reduced(np.maximum, values)

    def lanes(self) -> tuple[Ints, Ints]:
        """Returns the positions of the lanes' keys, and for each any one of its columns."""
        examples = self._order[self._starts]
        (positions,) = (examples < self._width).nonzero()
        return positions, examples[positions]

    def _reduced(self, operation: np.ufunc, values: Ints) -> Ints:
        of_kinds = operation.reduceat(values[self._by_kind], self._kind_starts)
        return operation.reduceat(np.concatenate((values, values, *[of_kinds] * TENANT))[self._order], self._starts)
