"""Caches by id, which look up and store whole arrays at once: one of fixed-size records, and one of objects."""

from collections.abc import Callable, Iterable
from typing import Any, Generic, TypeVar, cast

import numpy as np
from numpy.typing import NDArray

from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask, Records

# The first write to new memory can take 2 ms per megabyte in a virtual machine. A growing cache therefore touches only
# this many new slots at a time.
TOUCHED_AT_ONCE = 1 << 18

T = TypeVar("T")


class IdCache:
    """A direct-mapped cache: an id's slot is the id modulo `size`, and a record evicts the one that is in its slot.

    Ids are assigned consecutively, so the newest `size` ids never evict each other. One thread owns the cache.
    """

    def __init__(self, dtype: np.dtype[Any], size: int) -> None:
        self._dtype = dtype
        # NumPy copies opaque bytes much faster than it copies a record field by field.
        self._opaque = np.dtype((np.void, dtype.itemsize))
        self._allocate(size)

    def _allocate(self, size: int) -> None:
        # A power of two, and at least 2.
        self.size = size
        # The id in each slot. An empty slot has an id that belongs in another slot, so no lookup matches it.
        self._ids = arrays.id_range(1, size)
        self._records: Records = np.zeros(size, self._opaque)
        # While the cache prepares to grow: its future records, and how many of them have been touched.
        self._larger: Records | None = None
        self._touched = 0

    def get(self, ids: Ints) -> tuple[Records, Mask]:
        """Returns a new array with a record for each id, and whether each was cached.

        The record of an id that was not cached has arbitrary content.
        """
        slots = ids & (self.size - 1)
        return np.frombuffer(self._records.take(slots), self._dtype), self._ids[slots] == ids

    def has(self, ids: Ints) -> Mask:
        found: Mask = self._ids[ids & (self.size - 1)] == ids
        return found

    def get_one(self, number: int) -> bytes | None:
        slot = number & (self.size - 1)
        return cast("bytes", self._records.item(slot)) if self._ids.item(slot) == number else None

    def put(self, ids: Ints, records: Records) -> None:
        """Stores the records of distinct ids. They must be contiguous in memory."""
        slots, opaque = ids & (self.size - 1), np.frombuffer(records, self._opaque)
        self._ids[slots] = ids
        # If two of the ids share a slot, NumPy does not promise which of them was stored. So the slots are read back,
        # and only the records of the stored ids are written.
        if False in (is_stored := self._ids[slots] == ids).tobytes():
            slots, opaque = slots[is_stored], opaque[is_stored]
        self._records[slots] = opaque

    def forget(self, ids: Ints) -> None:
        slots = ids & (self.size - 1)
        slots = slots[self._ids[slots] == ids]
        self._ids[slots] = slots + 1

    def forget_one(self, number: int) -> None:
        if self._ids.item(slot := number & (self.size - 1)) == number:
            self._ids[slot] = slot + 1

    def resize(self, size: int) -> None:
        """Changes the number of slots. A cache that grows keeps its records, and one that shrinks is emptied.

        A large cache grows only after several calls, so repeat the call while the cache is too small.
        """
        if size <= self.size:
            self._allocate(size)
            return
        if self._larger is None or len(self._larger) != size:
            self._larger, self._touched = np.empty(size, self._opaque), 0
        if self._touched + TOUCHED_AT_ONCE < size:
            self._larger[self._touched : self._touched + TOUCHED_AT_ONCE].view(np.uint8).fill(0)
            self._touched += TOUCHED_AT_ONCE
            return
        # One copy of each record lands in its id's new slot. The slots of the other copies count as empty.
        self._larger.reshape(-1, self.size)[:] = self._records
        self._ids = np.tile(self._ids, size // self.size)
        self._records, self._larger, self.size = self._larger, None, size


class ObjectCache(Generic[T]):
    """A direct-mapped cache of objects that never change. `most_slots` must be a power of two.

    Invariant: `_objects[slot]` belongs to `_ids[slot]`, and an empty slot has the id -1.
    """

    def __init__(self, most_slots: int) -> None:
        self._most_slots = most_slots
        self._ids, self._objects = arrays.filled(1, -1), np.empty(1, object)

    def get(self, ids: Ints, load: Callable[[list[int]], Iterable[T]]) -> list[T]:
        """Returns the object of each id. Those that the cache lacks are loaded together."""
        slots = ids & self._ids.size - 1
        found = self._objects.take(slots)
        if True in (is_missing := self._ids[slots] != ids).tobytes():
            missing = arrays.distinct(wanted := ids[is_missing])
            loaded = np.fromiter(load(missing.tolist()), object)
            found[is_missing] = loaded[missing.searchsorted(wanted)]
            self._put(missing, loaded)
        return cast("list[T]", found.tolist())

    def forget_one(self, number: int) -> None:
        self._ids[number & self._ids.size - 1] = -1

    def _put(self, ids: Ints, objects: NDArray[np.object_]) -> None:
        """Takes ascending ids. The cache grows until each id has its own slot, or it has `most_slots`."""
        if (copies := min(1 << ids.item(-1).bit_length(), self._most_slots) // self._ids.size) > 1:
            self._ids, self._objects = np.tile(self._ids, copies), np.tile(self._objects, copies)
        kept = arrays.last_positions(slots := ids & self._ids.size - 1)
        self._ids[slots[kept]], self._objects[slots[kept]] = ids[kept], objects[kept]
