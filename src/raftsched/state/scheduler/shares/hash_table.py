"""A map from 64-bit keys to rows of integers, which is read and changed for many keys at once."""

from itertools import repeat

import numpy as np

from raftsched.store import arrays
from raftsched.store.arrays import Ints

_BUCKETS_PER_ROW = 8
_COLLIDED = -1


class HashTable:
    """`keys` and `rows` are in order of insertion. Position 0 has a row of zeros, and stands for each absent key.

    The keys are hashes already, so a key's low bits are its bucket.

    Invariant: a key's bucket has its position, or else it has _COLLIDED, and the position is in `_collided`. Every
    other bucket has 0 or _COLLIDED.
    """

    def __init__(self, columns: int) -> None:
        self._key_space = arrays.ints([])
        self._rebuild(arrays.ints([0]), np.zeros((1, columns), np.int64))

    def __len__(self) -> int:
        return self.keys.size - 1

    def find(self, keys: Ints) -> Ints:
        """Returns the position of each key. Positions are valid until a key is removed."""
        positions: Ints = self._buckets[keys & self._mask].astype(np.int64)
        if (collided := (positions < arrays.ZERO).nonzero()[0]).size:
            positions[collided] = [*map(self._collided.get, keys[collided].tolist(), repeat(0))]
        positions[self.keys[positions] != keys] = arrays.ZERO
        return positions

    def get(self, keys: Ints) -> Ints:
        """Returns a copy of each key's row."""
        return self.rows.take(self.find(keys), axis=0)

    def include(self, keys: Ints) -> Ints:
        """Like `find` for distinct keys, but first appends a row of zeros for each absent one."""
        positions = self.find(keys)
        if (absent := (positions == arrays.ZERO).nonzero()[0]).size:
            start = len(self.keys)
            if start + absent.size > len(self._key_space):
                self._rebuild(self.keys, self.rows, absent.size)
            self._resize(start + absent.size)
            self.keys[start:], self.rows[start:] = keys[absent], 0
            positions[absent] = self._index_from(start)
        return positions

    def remove(self, positions: Ints) -> None:
        """Removes distinct positions above 0. Unless they are the last, that visits the whole table."""
        size = len(self.keys) - len(positions)
        if len(positions) < size == positions.min(initial=size):
            buckets = self.keys[size:] & self._mask
            has_collided = self._buckets[buckets] == _COLLIDED
            self._buckets[buckets[~has_collided]] = 0
            for key in self.keys[size:][has_collided].tolist():
                del self._collided[key]
            self._resize(size)
        else:
            kept = np.delete(arrays.id_range(0, len(self.keys)), positions)
            self._rebuild(self.keys[kept], self.rows.take(kept, axis=0))

    def _rebuild(self, keys: Ints, rows: Ints, spare: int = 0) -> None:
        capacity = 1 << (3 * len(keys) // 2 + spare).bit_length()
        # The first write to new memory is slow, so the old memory is reused if it has the right size.
        if capacity != len(self._key_space):
            self._key_space = np.empty(capacity, np.int64)
            self._row_space = np.empty((capacity, rows.shape[1]), np.int64)
            self._buckets = np.empty(capacity * _BUCKETS_PER_ROW, np.int32)
        self._buckets.fill(0)
        self._mask = arrays.constant(len(self._buckets) - 1)
        self._collided: dict[int, int] = {}
        self._resize(len(keys))
        self.keys[:], self.rows[:] = keys, rows
        self._index_from(1)

    def _resize(self, size: int) -> None:
        self.keys: Ints = self._key_space[:size]
        self.rows: Ints = self._row_space[:size]

    def _index_from(self, start: int) -> Ints:
        """Enters the keys from this position on into their buckets, and returns their positions."""
        positions, buckets = arrays.id_range(start, len(self.keys) - start), self.keys[start:] & self._mask
        earlier = self._buckets[buckets]
        self._buckets[buckets] = positions
        if (contested := buckets[(earlier != 0) | (self._buckets[buckets] != positions)]).size:
            self._buckets[contested] = _COLLIDED
            moved = np.concatenate((earlier[earlier > 0], positions[self._buckets[buckets] == _COLLIDED]))
            self._collided.update(zip(self.keys[moved].tolist(), moved.tolist(), strict=True))
        return positions
