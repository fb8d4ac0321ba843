"""Keeps the mixed runs of the ready queue (store/ready_runs.py), and lists their executions by lane in memory.

Tenants take turns, so a lease takes a little of very many lanes. With rows for each lane, it would change a row and
dirty a page for nearly every execution. With mixed runs it clears some bits.
"""

from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from functools import partial

from raftsched.model.errors import ImpossibleState
from raftsched.state.memory.queues import Queues
from raftsched.store import keys, ready_runs
from raftsched.store.cursors import seek_back
from raftsched.store.executions import Run
from raftsched.store.writer import Writer

# Bounds the memory (8 bytes each) and the time of a restart. Further executions get rows in their lanes.
MOST_MIXED = 4_000_000
# A run that shrinks to these sizes drops the other lanes, or each execution that is held back could keep 100 kB.
_FEW_LEFT, _FEWEST_LEFT = 128, 8


class MixedLanes:
    """Empty until `load`. It tells `queues` of the executions that it loads and removes."""

    def __init__(self, writer: Writer, queues: Queues) -> None:
        self._writer = writer
        self._table = writer.tables.mixed_runs
        self._queues = queues
        # Ascending, and never empty.
        self._ids: defaultdict[bytes, array[int]] = defaultdict(partial(array, "Q"))
        self._total = 0

    def __len__(self) -> int:
        return self._total

    @property
    def has_room(self) -> bool:
        return self._total < MOST_MIXED

    def load(self) -> dict[bytes, int]:
        """Returns the number of executions in each lane."""
        for level, ready_ms, ready in ready_runs.mixed_runs(self._writer.cursor(self._table)):
            self._append(ready, len(ready))
            self._queues.add_ready(keys.lane_queue(level), ready_ms, len(ready))
        return {lane: len(ids) for lane, ids in self._ids.items()}

    def add(self, first: int, lanes: Sequence[bytes], ready_ms: int) -> None:
        """Adds the newest executions, all of one queue and priority."""
        key = lanes[0][: keys.LEVEL_BYTES] + keys.pack_id(first)
        bits = (1 << len(lanes)) - 1
        values = ready_runs.pack_mixed(ready_ms, bits), ready_runs.pack_lanes(lanes, bits)
        self._writer.put_many(self._table, (key, key + ready_runs.LANES), values)
        self._append(enumerate(lanes, first), len(lanes))

    def _append(self, ready: Iterable[tuple[int, bytes]], count: int) -> None:
        ids = self._ids
        for execution, lane in ready:
            ids[lane].append(execution)
        self._total += count

    def of(self, lane: bytes) -> Sequence[int]:
        return self._ids.get(lane, ())

    def heads(self, queue: bytes, most: int) -> list[tuple[int, bytes]]:
        """The oldest execution of each of a queue's lanes, with the lane. Looks at `most` lanes. Any thread."""
        lanes = list(self._ids)[:most]
        return [(execution, lane) for lane in lanes if lane.startswith(queue) for execution in self.of(lane)[:1]]

    def oldest(self, amounts: Mapping[bytes, int]) -> list[int]:
        """So many executions of each of these lanes. Raises ImpossibleState when a lane has too few."""
        ids, found = self._ids, array("Q")
        for lane, amount in amounts.items():
            found += ids[lane][:amount]
        if len(found) != sum(amounts.values()):
            raise ImpossibleState("a lane of the ready queue has fewer executions than were counted")
        return found.tolist()

    def take(self, level: bytes, amounts: Mapping[bytes, int], runs: Sequence[Run]) -> None:
        """Removes the `oldest` of these lanes, whose ids are the ascending `runs`."""
        by_lane = self._ids
        for lane, amount in amounts.items():
            ids = by_lane[lane]
            del ids[:amount]
            if not ids:
                del by_lane[lane]
        self._clear(level, runs)

    def remove(self, lane: bytes, execution: int) -> bool:
        """Takes one execution out of the middle, and tells whether it was there."""
        ids = self.of(lane)
        at = bisect_left(ids, execution)
        if at == len(ids) or ids[at] != execution:
            return False
        del self._ids[lane][at]
        if not ids:
            del self._ids[lane]
        self._clear(lane[: keys.LEVEL_BYTES], [(execution, 1)])
        return True

    def _clear(self, level: bytes, runs: Sequence[Run]) -> None:
        """Clears the bits of these executions, from the newest mixed run back."""
        cursor, left = self._writer.cursor(self._table), [(first, first + count) for first, count in runs]
        while left:
            if not seek_back(cursor, level + keys.pack_id(left[-1][1] - 1)) or not cursor.key().startswith(level):
                raise ImpossibleState("a ready execution has no mixed run")
            key, gone = cursor.key()[ready_runs.MIXED_KEY], 0
            start = int.from_bytes(key[keys.RUN_FIRST])
            while left and left[-1][1] > start:
                first, end = left.pop()
                if first < start:
                    left.append((first, start))
                    first = start
                gone |= (1 << end - first) - 1 << first - start
            self._clear_bits(key, cursor.get(key) or b"", gone)

    def _clear_bits(self, key: bytes, value: bytes, gone: int) -> None:
        ready_ms, bits = ready_runs.unpack_mixed(value)
        if bits & gone != gone:
            raise ImpossibleState("an execution has left its mixed run twice")
        if bits == gone:
            self._writer.delete_many(self._table, (key, key + ready_runs.LANES))
        else:
            self._writer.put(self._table, key, ready_runs.pack_mixed(ready_ms, bits ^ gone))
            left, before = (bits ^ gone).bit_count(), bits.bit_count()
            if left <= _FEW_LEFT < before or left <= _FEWEST_LEFT < before:
                self._keep_lanes(key + ready_runs.LANES, bits ^ gone)
        self._total -= gone.bit_count()
        self._queues.remove_ready(keys.lane_queue(key), ready_ms, gone.bit_count())

    def _keep_lanes(self, key: bytes, bits: int) -> None:
        (value,) = self._writer.get_all(self._table, [key])
        self._writer.put(self._table, key, ready_runs.pack_lanes(ready_runs.unpack_lanes(value, bits), bits))
