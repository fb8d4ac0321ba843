"""Stores ready executions of many lanes together, in *mixed ranges*, and indexes them by lane in memory.

Tenants are served round-robin, so one lease takes a few executions from each of very many lanes. With separate rows for
each lane, the lease would change a row and dirty a page for nearly every execution. A mixed range is a run of
consecutive execution ids with one bit each, so the lease only clears bits. store/earlier/ready_rows.py has the layout.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice

from raftsched.model.errors import ImpossibleState
from raftsched.state.scheduler.queues import Queues
from raftsched.store import keys
from raftsched.store.earlier import ready_rows
from raftsched.store.queues import lane_keys
from raftsched.store.writer import Writer

# The most executions in mixed ranges. This bounds the memory (8 bytes each) and the time of a restart. Further
# executions are stored in ordinary ranges, which have one lane each.
MOST_MIXED = 4_000_000
# A range's row lists the lane of each execution. When the number of executions that are still ready falls to the first
# of these values, and again at the second, the others are dropped from the list. Otherwise a single execution that
# waits for a limit could keep a list of 100 kB stored.
_FEW_LEFT, _FEWEST_LEFT = 128, 8
# From this many bits on, it is faster to set them in a string of digits than in a big integer.
_MANY_BITS, _ONE = 32, ord("1")


@dataclass(slots=True)
class _Range:
    """A decoded mixed range. Bit i of `bits` is set while the range's i-th execution is still ready."""

    key: bytes
    ready_ms: int
    bits: int


class MixedLanes:
    """The mixed ranges of the ready queue. It is empty until `load` is called.

    `ReadyLanes` changes it on the core thread. `load` and removals update the statistics in `queues`; after `add`, the
    caller does that. A *priority prefix* is the start of a lane's key, which has the queue and the priority.

    Invariant: an execution is in `_ids` exactly if its bit is set, both in `_ranges` and in the stored row.
    """

    def __init__(self, writer: Writer, queues: Queues) -> None:
        self._writer = writer
        self._table = writer.tables.mixed_runs
        self._queues = queues
        # By lane: the ids of its executions in mixed ranges, ascending. No array is empty.
        self._ids: defaultdict[bytes, array[int]] = defaultdict(partial(array, "Q"))
        # By priority prefix: the first execution id of each mixed range, ascending. No list is empty.
        self._firsts: dict[bytes, list[int]] = {}
        # By priority prefix: the ranges, parallel to `_firsts`.
        self._ranges: dict[bytes, list[_Range]] = {}
        # The number of executions in `_ids`.
        self._total = 0

    def __len__(self) -> int:
        return self._total

    @property
    def has_capacity(self) -> bool:
        return self._total < MOST_MIXED

    def load(self) -> dict[bytes, int]:
        """Reads the stored ranges, and returns the number of executions in each lane."""
        for priority, ready_ms, ready in ready_rows.mixed_ranges(self._writer.cursor(self._table)):
            self._append(ready, len(ready))
            self._queues.add_ready(lane_keys.lane_queue(priority), ready_ms, len(ready))
        for key, value in islice(self._writer.cursor(self._table), 0, None, 2):
            self._index_range(_Range(key, *ready_rows.unpack_mixed(value)))
        return {lane: len(ids) for lane, ids in self._ids.items()}

    def add(self, first: int, lanes: Sequence[bytes], ready_ms: int) -> None:
        """Adds a range of new executions of one queue and priority. `lanes` has the lane of each id from `first` on."""
        key = lanes[0][: lane_keys.PRIORITY_PREFIX_BYTES] + keys.pack_id(first)
        bits = (1 << len(lanes)) - 1
        values = ready_rows.pack_mixed(ready_ms, bits), ready_rows.pack_lanes(lanes, bits)
        self._writer.put_many(self._table, (key, key + ready_rows.LANES), values)
        self._index_range(_Range(key, ready_ms, bits))
        self._append(enumerate(lanes, first), len(lanes))

    def _index_range(self, newest: _Range) -> None:
        priority = newest.key[: lane_keys.PRIORITY_PREFIX_BYTES]
        self._firsts.setdefault(priority, []).append(keys.unpack_id(newest.key[lane_keys.RANGE_FIRST]))
        self._ranges.setdefault(priority, []).append(newest)

    def _append(self, ready: Iterable[tuple[int, bytes]], count: int) -> None:
        ids = self._ids
        for execution, lane in ready:
            ids[lane].append(execution)
        self._total += count

    def of(self, lane: bytes) -> Sequence[int]:
        return self._ids.get(lane, ())

    def ready_ms(self, priority: bytes, execution: int) -> int:
        """Returns the time at which an execution in a mixed range became ready."""
        return self._ranges[priority][bisect_right(self._firsts[priority], execution) - 1].ready_ms

    def heads(self, queue: bytes, most: int) -> list[tuple[int, bytes]]:
        """Returns (oldest execution, lane) for a queue's lanes that have executions in mixed ranges.

        It examines only `most` lanes in all, including those of other queues, so the result may be incomplete. Any
        thread may call it.
        """
        lanes = list(self._ids)[:most]
        return [(execution, lane) for lane in lanes if lane.startswith(queue) for execution in self.of(lane)[:1]]

    def oldest(self, amounts: Mapping[bytes, int]) -> list[int]:
        """Returns the ids of each lane's oldest `amounts[lane]` executions.

        Raises ImpossibleState if a lane has too few.
        """
        ids, found = self._ids, array("Q")
        for lane, amount in amounts.items():
            found += ids[lane][:amount]
        if len(found) != sum(amounts.values()):
            raise ImpossibleState("a lane of the ready queue has fewer executions than were counted")
        return found.tolist()

    def take(self, priority: bytes, amounts: Mapping[bytes, int], taken: Sequence[int]) -> None:
        """Removes the executions that `oldest(amounts)` returned. `taken` has their ids in ascending order."""
        by_lane = self._ids
        for lane, amount in amounts.items():
            ids = by_lane[lane]
            del ids[:amount]
            if not ids:
                del by_lane[lane]
        self._clear(priority, taken)

    def remove(self, lane: bytes, execution: int) -> bool:
        """Removes one execution from any position of its lane. Returns False if it is not in a mixed range."""
        ids = self.of(lane)
        at = bisect_left(ids, execution)
        if at == len(ids) or ids[at] != execution:
            return False
        del self._ids[lane][at]
        if not ids:
            del self._ids[lane]
        self._clear(lane[: lane_keys.PRIORITY_PREFIX_BYTES], [execution])
        return True

    def _clear(self, priority: bytes, ids: Sequence[int]) -> None:
        """Clears the bits of these executions, given in ascending order, and deletes the ranges that become empty."""
        firsts, ranges, end = self._firsts.get(priority, []), self._ranges.get(priority, []), len(ids)
        by_second: defaultdict[int, int] = defaultdict(int)
        while end:
            if (place := bisect_right(firsts, ids[end - 1]) - 1) < 0:
                raise ImpossibleState("a ready execution has no mixed range")
            first, mixed = firsts[place], ranges[place]
            start = bisect_left(ids, first, 0, end)
            gone = 1 << ids[start] - first if start + 1 == end else _bits_of(ids[start:end], first)
            if mixed.bits & gone != gone:
                raise ImpossibleState("an execution has left its mixed range twice")
            mixed.bits ^= gone
            if left := mixed.bits.bit_count():
                self._writer.put(self._table, mixed.key, ready_rows.pack_mixed(mixed.ready_ms, mixed.bits))
                if left <= _FEW_LEFT < left + end - start or left <= _FEWEST_LEFT < left + end - start:
                    self._compact_lanes(mixed.key + ready_rows.LANES, mixed.bits)
            else:
                self._writer.delete_many(self._table, (mixed.key, mixed.key + ready_rows.LANES))
                del firsts[place], ranges[place]
            by_second[mixed.ready_ms // 1_000] += end - start
            end = start
        if not firsts:
            del self._firsts[priority], self._ranges[priority]
        self._total -= len(ids)
        for second, count in by_second.items():
            self._queues.remove_ready(lane_keys.lane_queue(priority), second * 1_000, count)

    def _compact_lanes(self, key: bytes, bits: int) -> None:
        """Rewrites a range's list of lanes so that it covers only the executions in `bits`."""
        (value,) = self._writer.get_all(self._table, [key])
        self._writer.put(self._table, key, ready_rows.pack_lanes(ready_rows.unpack_lanes(value, bits), bits))


def _bits_of(ids: Sequence[int], first: int) -> int:
    """Returns a bitmap of these ascending ids, in which the lowest bit means the id `first`."""
    if ids[-1] - ids[0] + 1 == len(ids):
        return (1 << len(ids)) - 1 << ids[0] - first
    if len(ids) < _MANY_BITS:
        return sum([1 << execution - first for execution in ids])
    digits, last = bytearray(b"0") * (ids[-1] - first + 1), ids[-1]
    for execution in ids:
        digits[last - execution] = _ONE
    return int(digits, 2)
