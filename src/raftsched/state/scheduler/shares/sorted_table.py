"""A map from 64-bit keys to rows of integers, which is read and changed for many keys at once."""

import numpy as np

from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask


class SortedTable:
    """Invariant: `keys` ascends. Position 0 has the lowest key and a row of zeros, and stands for each absent key."""

    def __init__(self, columns: int) -> None:
        self.keys = arrays.ints([-(1 << 63)])
        self.rows: Ints = np.zeros((1, columns), np.int64)

    def __len__(self) -> int:
        return len(self.keys) - 1

    def find(self, keys: Ints) -> Ints:
        """Returns the position of each key. Positions are valid until a key is added or removed."""
        positions = self.keys.searchsorted(keys, "right") - 1
        positions *= self.keys.take(positions) == keys
        return positions

    def get(self, keys: Ints) -> Ints:
        """Returns a copy of each key's row."""
        return self.rows.take(self.find(keys), axis=0)

    def include(self, keys: Ints) -> Ints:
        """Like `find`, but first adds a row of zeros for each absent key."""
        positions = self.find(keys)
        if np.count_nonzero(positions) == len(keys):
            return positions
        merged = np.concatenate((self.keys, arrays.distinct(keys[positions == 0])))
        order = merged.argsort(kind="stable")
        self.keys, self.rows = merged[order], self.rows.take(order * (order < len(self.keys)), axis=0)
        return self.find(keys)

    def remove(self, is_unwanted: Mask) -> Ints:
        """Removes the flagged positions, except for position 0. Returns their keys."""
        is_kept = ~is_unwanted
        is_kept[0] = True
        removed = self.keys[~is_kept]
        self.keys, self.rows = self.keys[is_kept], self.rows.compress(is_kept, axis=0)
        return removed
