"""A sorted set of numbers that is traversed in a circle."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Collection
from itertools import chain, filterfalse

from raftsched.state.scheduler.acyclic import untrack

# A chunk that grows beyond this is split, so that a change never moves more items.
CHUNK = 2_048
# A single change costs as much as visiting this many members.
_VISITS_PER_SEARCH = 10


def order_after(position: int, number: int) -> tuple[bool, int]:
    """Returns a sort key for going around a ring from `position`, which itself comes last."""
    return number <= position, number


class Ring:
    """Keeps its members in sorted lists, the *chunks*: those in `_chunks`, and then `_last`. Most need only `_last`.

    Invariant: the chunks together ascend, and only `_last` may be empty. `_bounds[i]` is at least every member of
    `_chunks[i]`, and less than all later members.
    """

    __slots__ = ("_bounds", "_chunks", "_last", "size")

    def __init__(self) -> None:
        self._chunks: tuple[list[int], ...] = ()
        self._bounds: tuple[int, ...] = ()
        self._last: list[int] = []
        self.size = 0

    def __contains__(self, number: int) -> bool:
        return self.size > 0 and self.after(number - 1) == number

    def untrack(self) -> None:
        """Hides the ring from the garbage collector. The lists in `_chunks` are always hidden."""
        untrack(self, self._last)

    def members(self) -> list[int]:
        return [*chain(*self._chunks), *self._last] if self._chunks else self._last.copy()

    def after(self, position: int) -> int:
        """Returns the lowest member above `position`, or else the lowest of all. The ring must not be empty."""
        if not self._chunks:
            return self._last[bisect_right(self._last, position) % self.size]
        at = bisect_right(self._bounds, position)
        if at < len(self._chunks) and self._chunks[at][-1] <= position:
            at += 1
        chunk = self._chunks[at] if at < len(self._chunks) else self._last
        if chunk and position < chunk[-1]:
            return chunk[bisect_right(chunk, position)]
        return self._chunks[0][0]

    def following(self, position: int, most: int) -> list[int]:
        """Returns up to `most` consecutive members, from `after(position)` on. Only an empty ring returns none."""
        if not self.size:
            return []
        first = self.after(position)
        chunk = self._chunk_of(first) if self._chunks else self._last
        start = bisect_left(chunk, first)
        return chunk[start : start + most]

    def add(self, number: int) -> None:
        """Adds a number that is not a member."""
        self.size += 1
        chunk = self._chunk_of(number) if self._chunks else self._last
        insort(chunk, number)
        if len(chunk) > CHUNK:
            at, half = bisect_left(self._bounds, number), CHUNK // 2
            front = chunk[:half]
            untrack(front)
            del chunk[:half]
            self._chunks = (*self._chunks[:at], front, *self._chunks[at:])
            self._bounds = (*self._bounds[:at], front[-1], *self._bounds[at:])

    def add_all(self, numbers: Collection[int]) -> None:
        """Adds distinct numbers that are not members."""
        if self._is_worth_rebuilding(len(numbers)) and self.size + len(numbers) <= CHUNK:
            self._last += numbers
            self._last.sort()
            self.size = len(self._last)
        else:
            for number in numbers:
                self.add(number)

    def remove_all(self, members: set[int]) -> None:
        if self._is_worth_rebuilding(len(members)):
            self._last[:] = filterfalse(members.__contains__, self._last)
            self.size = len(self._last)
        else:
            for member in members:
                self.remove(member)

    def _is_worth_rebuilding(self, changes: int) -> bool:
        return not self._chunks and self.size <= _VISITS_PER_SEARCH * changes

    def remove(self, member: int) -> None:
        self.size -= 1
        chunk = self._chunk_of(member) if self._chunks else self._last
        del chunk[bisect_left(chunk, member)]
        if not chunk and chunk is not self._last:
            at = bisect_left(self._bounds, member)
            self._chunks = self._chunks[:at] + self._chunks[at + 1 :]
            self._bounds = self._bounds[:at] + self._bounds[at + 1 :]

    def _chunk_of(self, number: int) -> list[int]:
        return self._last if number > self._bounds[-1] else self._chunks[bisect_left(self._bounds, number)]
