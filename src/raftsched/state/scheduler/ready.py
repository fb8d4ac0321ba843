"""The execution queue: PENDING executions as ranges (store/queues/ready_rows.py), in lanes of like executions.

A lease takes from the front of lanes; which lanes, and how much of each, is dealt out in state/scheduler/round_robin.py.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from heapq import nsmallest
from itertools import groupby, islice, repeat
from operator import ne, neg

from raftsched.model.errors import ImpossibleState
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.sums import add_count, sums
from raftsched.state.memory.catalog import Catalog
from raftsched.state.scheduler.lanes import Lanes
from raftsched.state.scheduler.limits import Limits
from raftsched.state.scheduler.mixed_lanes import MixedLanes
from raftsched.state.scheduler.queues import Queues
from raftsched.state.scheduler.round_robin import Allocation, Allocator, ReadCursor
from raftsched.state.scheduler.selection import FrontReader, Portion, Selection, priority_of
from raftsched.state.scheduler.worker_group_cursors import WorkerGroupCursors
from raftsched.state.scheduler.worker_group_lanes import WorkerGroupLanes
from raftsched.store import keys, rows
from raftsched.store.cursors import seek_back
from raftsched.store.executions import columns
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.meta import meta_keys
from raftsched.store.queues import lane_keys, limit_rows
from raftsched.store.queues.ready_rows import RANGE_COUNT, RANGE_READY_MS
from raftsched.store.writer import Writer

# New executions of one queue and priority make a mixed range if the lane changes so often among them.
MIXED_FROM = 16
# Turns kept in memory; when there are more, all are forgotten and read anew.
CACHED_CURSORS = 100_000


class _CursorCache(dict[bytes, bytes]):
    """The rows meta_keys.meta_cursor that were read or written, by prefix. A missing row is empty."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer

    def __missing__(self, prefix: bytes) -> bytes:
        if len(self) >= CACHED_CURSORS:
            self.clear()
        cursor = self[prefix] = self._writer.get(self._writer.tables.meta, meta_keys.meta_cursor(prefix)) or b""
        return cursor

    def store(self, cursors: Mapping[bytes, bytes]) -> None:
        if changed := {prefix: cursor for prefix, cursor in cursors.items() if self[prefix] != cursor}:
            cursor_keys = list(map(meta_keys.meta_cursor(b"").__add__, changed))
            self._writer.put_each(self._writer.tables.meta, cursor_keys, list(changed.values()))
            self.update(changed)


class ReadyLanes:
    """`by_queue` counts ready executions; other threads copy it before they walk through it.

    With a `suspicion` it is the queue of such suspects. They have had their turn, so no turns are kept for them.
    """

    def __init__(self, writer: Writer, catalog: Catalog, queues: Queues, suspicion: int = 0) -> None:
        self._writer = writer
        self.suspicion = suspicion
        self._table = writer.tables.suspects if suspicion else writer.tables.ready
        # The start of each key.
        self._head = bytes((suspicion,)) if suspicion else b""
        self._meta = writer.tables.meta
        self._catalog = catalog
        self._queue_stats = queues
        self._worker_groups = queues.worker_groups
        self._lanes = Lanes()
        self._group_lanes = WorkerGroupLanes(self._lanes, catalog, queues.worker_groups)
        self._group_cursors = None if suspicion else WorkerGroupCursors(writer)
        self._cursors = _CursorCache(writer)
        self.by_queue: dict[str, int] = {}
        # By name.
        self._queues: dict[str, bytes] = {}
        self._mixed = MixedLanes(writer, queues)
        # The number of executions in each lane's own ranges; no zeros.
        self._in_ranges: dict[bytes, int] = {}
        for queue, counts in _by_queue(self._load().items()).items():
            self._count(queue, counts, counts.values())

    def _load(self) -> dict[bytes, int]:
        """Counts the executions of each stored lane, and notes their ages."""
        counts = {} if self.suspicion else self._mixed.load()
        undated_lane, fired_ms = b"", 0
        for key, value in self._writer.cursor(self._table):
            if not key.startswith(self._head):
                continue
            lane, count = key[len(self._head) : -keys.ID_BYTES], keys.unpack_small_id(value[RANGE_COUNT])
            ready_ms = int.from_bytes(value[RANGE_READY_MS])
            if not ready_ms and lane != undated_lane:
                # Ranges of level 1 store no time. The firing of the lane's first execution stands in for it.
                (execution_row,) = ExecutionReader(self._writer).get_all([key[lane_keys.RANGE_FIRST]])
                undated_lane, fired_ms = lane, rows.number_at(execution_row, rows.EXECUTION_FIRED_MS)
            self._queue_stats.add_ready(lane_keys.lane_queue(lane), ready_ms or fired_ms, count)
            add_count(counts, lane, count)
            add_count(self._in_ranges, lane, count)
        return counts

    def add_ranges(self, ranges: Sequence[tuple[bytes, int, int]]) -> None:
        """(lane, first id, count) each."""
        stamp = self._queue_stats.stamp()
        self._writer.put_many(
            self._table,
            [self._head + lane + keys.pack_id(first) for lane, first, _ in ranges],
            [keys.pack_small_id(count) + stamp for _, _, count in ranges],
        )
        for lane, _, count in ranges:
            add_count(self._in_ranges, lane, count)
        for queue, counts in _by_queue((lane, count) for lane, _, count in ranges).items():
            self._became_ready(queue, counts)

    def add_new(self, first: int, lanes: Sequence[bytes]) -> None:
        """Adds the executions of one Fire, given the first id and the lane of each. None is a suspect."""
        if len(few := list(islice(_runs_by_lane(first, lanes), MIXED_FROM))) < MIXED_FROM:
            self.add_ranges(few)
            return
        ready_ms = int.from_bytes(self._queue_stats.stamp())
        ranges: list[tuple[bytes, int, int]] = []
        for priority, found in groupby(lanes, priority_of):
            alike = list(found)
            # Level 1 has neither times nor mixed ranges.
            if ready_ms and self._mixed.has_capacity and sum(map(ne, alike, alike[1:])) >= MIXED_FROM:
                self._mixed.add(first, alike, ready_ms)
                self._became_ready(priority[: lane_keys.QUEUE_BYTES], Counter(alike))
            else:
                ranges += _runs_by_lane(first, alike)
            first += len(alike)
        if ranges:
            self.add_ranges(ranges)

    def _became_ready(self, queue: bytes, counts: Mapping[bytes, int]) -> None:
        self._count(queue, counts, counts.values())
        self._queue_stats.became_ready(lane_keys.lane_queue(queue), sum(counts.values()))

    def add(self, by_lane: dict[bytes, list[int]]) -> None:
        """Executions of any order in each lane."""
        ranges = [(lane, first, count) for lane, ids in by_lane.items() for first, count in columns.ranges(sorted(ids))]
        if ranges:
            self.add_ranges(ranges)

    def select(self, queues: Iterable[int], limit: int, limits: Limits, now_ms: int, handlers: HandlerSet) -> Selection:
        """Up to `limit` executions of these handlers, taken from the queues in this order. Changes nothing."""
        seen: dict[bytes, tuple[Lanes, ReadCursor]] = {}
        in_part: dict[bytes, HandlerSet] = {}
        for queue in map(keys.pack_small_id, queues):
            lanes = self._group_lanes.seen_by(queue, handlers)
            lanes.unthrottle_refilled(now_ms)
            if self._group_cursors is None:
                seen[queue] = lanes, lambda _prefix: b""
            elif lanes is self._lanes:
                seen[queue] = lanes, self._cursors.__getitem__
            else:
                seen[queue], in_part[queue] = (lanes, partial(self._group_cursors.get, handlers)), handlers
        return Selection(self._front_reader(), Allocator(limits, now_ms).select(seen, limit), in_part)

    def _front_reader(self) -> FrontReader:
        return FrontReader(self._writer.cursor(self._table), self._head, self._in_ranges, self._mixed)

    def take(self, selection: Selection) -> None:
        """Removes the selected executions, and stores the turns."""
        if portions := [portion for front in selection.fronts for portion in front.portions]:
            self._remove_portions(portions)
        for priority, amounts, _, mixed_amounts, mixed_ids in selection.fronts:
            if mixed_amounts:
                self._mixed.take(priority, mixed_amounts, mixed_ids)
            self._count(priority[: lane_keys.QUEUE_BYTES], amounts, list(map(neg, amounts.values())))
        if self._group_cursors is None:
            return
        for queue, cursors in selection.cursors.items():
            if (handlers := selection.partial.get(queue)) is None:
                self._cursors.store(cursors)
                continue
            serving = self._worker_groups.serving(self._catalog.queue_name(lane_keys.lane_queue(queue)))
            for prefix, cursor in cursors.items():
                self._group_cursors.put(handlers, prefix, cursor, serving)
        self._drop_idle_group_cursors(selection.amounts)

    def _remove_portions(self, portions: Sequence[Portion]) -> None:
        _, amounts, _, lanes, range_keys, stamps = zip(*portions, strict=True)
        self._writer.delete_many(self._table, range_keys)
        for lane, amount in zip(lanes, amounts, strict=True):
            add_count(self._in_ranges, lane, -amount)
        rests = [
            self._row(lane, first + taken, staying, stamp)
            for first, taken, staying, lane, _, stamp in portions
            if staying
        ]
        if rests:
            self._writer.put_many(self._table, *zip(*rests, strict=True))
        ages = [lane[: lane_keys.QUEUE_BYTES] + stamp for lane, stamp in zip(lanes, stamps, strict=True)]
        for age, count in sums(ages, amounts).items():
            self._queue_stats.remove_ready(
                lane_keys.lane_queue(age), int.from_bytes(age[lane_keys.QUEUE_BYTES :]), count
            )

    def _row(self, lane: bytes, first: int, count: int, stamp: bytes) -> tuple[bytes, bytes]:
        return self._head + lane + keys.pack_id(first), keys.pack_small_id(count) + stamp

    def _drop_idle_group_cursors(self, lanes: Iterable[bytes]) -> None:
        """Removes the crews' turns where nothing waits any more, after executions have left these lanes."""
        if not self._group_cursors:
            return
        for tenant_queue in sorted({lane[: lane_keys.TENANT_QUEUE_BYTES] for lane in lanes}):
            if not self._group_lanes.has_ready(tenant_queue[: lane_keys.QUEUE_BYTES]):
                self._group_cursors.forget_queue(tenant_queue[: lane_keys.QUEUE_BYTES])
            elif tenant_queue not in self._lanes.lane_counts:
                self._group_cursors.forget(tenant_queue)

    def remove(self, lane: bytes, execution: int) -> None:
        """Takes one execution out of the middle. Raises ImpossibleState when it is not there."""
        if self._catalog.moves_lanes and self._contains(older := lane_keys.without_namespace(lane), execution):
            lane = older
        if not self._mixed.remove(lane, execution):
            self._split_range(lane, execution)
        self._count(lane[: lane_keys.QUEUE_BYTES], [lane], [-1])
        self._drop_idle_group_cursors([lane])

    def _contains(self, lane: bytes, execution: int) -> bool:
        cursor, prefix = self._writer.cursor(self._table), self._head + lane
        key, value = cursor.item() if seek_back(cursor, prefix + keys.pack_id(execution)) else (b"", b"")
        end = int.from_bytes(key[lane_keys.RANGE_FIRST]) + int.from_bytes(value[RANGE_COUNT])
        return (key.startswith(prefix) and execution < end) or execution in self._mixed.of(lane)

    def take_without_namespace(self, limit: int) -> dict[int, int]:
        """Takes up to `limit` executions out of lanes that tell no namespace, each with the time it became ready."""
        amounts: dict[bytes, int] = {}
        older = (lane for lane in self._group_lanes.all_lanes() if not any(lane_keys.lane_limited(lane)[1:]))
        for lane in nsmallest(limit, older):
            if amount := min(self.count(lane), limit):
                amounts[lane], limit = amount, limit - amount
        selection = Selection(self._front_reader(), Allocation(amounts, {}), {})
        ready_ms: dict[int, int] = {}
        for front in selection.fronts:
            for first, taken, _, _, _, stamp in front.portions:
                ready_ms |= dict.fromkeys(range(first, first + taken), int.from_bytes(stamp))
            ready_ms |= {execution: self._mixed.ready_ms(front.priority, execution) for execution in front.mixed_ids}
        self.take(selection)
        return ready_ms

    def put_back(self, lane: bytes, executions: Sequence[int], ready_ms: int) -> None:
        """Adds ascending executions that have been ready since that time, and were counted as ready then."""
        for first, count in columns.ranges(executions):
            self._writer.put(self._table, *self._row(lane, first, count, keys.pack_id(ready_ms)))
        add_count(self._in_ranges, lane, len(executions))
        self._count(lane[: lane_keys.QUEUE_BYTES], [lane], [len(executions)])
        self._queue_stats.add_ready(lane_keys.lane_queue(lane), ready_ms, len(executions))

    def _split_range(self, lane: bytes, execution: int) -> None:
        cursor, prefix = self._writer.cursor(self._table), self._head + lane
        key, value = cursor.item() if seek_back(cursor, prefix + keys.pack_id(execution)) else (b"", b"")
        first, stamp = int.from_bytes(key[lane_keys.RANGE_FIRST]), value[RANGE_READY_MS]
        end = first + int.from_bytes(value[RANGE_COUNT])
        if not key.startswith(prefix) or execution >= end:
            raise ImpossibleState(f"execution {execution} is PENDING but not in the ready queue")
        self._writer.delete(self._table, key)
        add_count(self._in_ranges, lane, -1)
        for start, stop in ((first, execution), (execution + 1, end)):
            if start < stop:
                self._writer.put(self._table, *self._row(lane, start, stop - start, stamp))
        self._queue_stats.remove_ready(lane_keys.lane_queue(lane), int.from_bytes(stamp), 1)

    def forget_queues(self, names: Iterable[str]) -> None:
        """Forgets empty queues whose names were removed. A name that comes back has another number."""
        # A new dict, since other threads may be walking through this one.
        by_queue = dict(self.by_queue)
        for name in names:
            if name in self._queues:
                self._lanes.forget_queue(self._queues.pop(name))
                del by_queue[name]
        self.by_queue = by_queue

    def remove_cursor(self, prefix: bytes) -> None:
        self._writer.delete(self._meta, meta_keys.meta_cursor(prefix))
        self._cursors.pop(prefix, None)

    def limits_eased(self, slots: Sequence[int]) -> None:
        """The limits at these slots may let something through that they held back."""
        for lanes in self._group_lanes:
            lanes.unthrottle(slots)

    def unthrottle_refilled(self, now_ms: int) -> None:
        """Brings back, for every crew, the lanes that waited for a time that has come."""
        for lanes in self._group_lanes:
            lanes.unthrottle_refilled(now_ms)

    def leasable(self, queue: str, handlers: HandlerSet) -> int:
        """Executions of a queue and these handlers that are ready and that no pause or limit is known to hold back."""
        number = self._unless_paused(queue)
        return self._group_lanes.seen_by(number, handlers).open_count(number) if number is not None else 0

    def leasable_from_ms(self, queue: str, handlers: HandlerSet) -> int | None:
        """0 when something is leasable, else as `refill_ms`."""
        return 0 if self.leasable(queue, handlers) else self.refill_ms(queue, handlers)

    def count(self, lane: bytes) -> int:
        """Executions that are ready in a lane."""
        return self._lanes.counts.get(lane, 0)

    def counts(self, lanes: Iterable[bytes]) -> Iterator[int]:
        return map(self._lanes.counts.get, lanes, repeat(0))

    def lanes_by_handler(self, queue: str) -> Mapping[str, Collection[bytes]]:
        return self._group_lanes.by_handler(self._queues.get(queue, b""))

    def mixed_heads(self, queue: bytes, most: int) -> list[tuple[int, bytes]]:
        return self._mixed.heads(queue, most)

    def last_tenant(self, priority: bytes) -> bytes:
        """The tenant that was served last at a priority of a queue; empty if none was."""
        cursor = self._cursors[priority]
        return limit_rows.TENANT_CURSOR.unpack(cursor)[0] if cursor else b""

    @property
    def has_full_lane(self) -> bool:
        """Whether there is a lane with very many, see lanes.FULL."""
        return self._lanes.has_full

    def is_shared(self, queue: str) -> bool:
        """Whether a queue ever had jobs of more than one lane."""
        number = self._queues.get(queue)
        return number is not None and self._catalog.is_shared(keys.unpack_small_id(number))

    def refill_ms(self, queue: str, handlers: HandlerSet) -> int | None:
        """When a rate that holds executions of the queue back lets the next one through; None: none does."""
        number = self._unless_paused(queue)
        return self._group_lanes.seen_by(number, handlers).refill_ms(number) if number is not None else None

    def _unless_paused(self, queue: str) -> bytes | None:
        return None if queue in self._queue_stats.pauses else self._queues.get(queue)

    def _count(self, queue: bytes, lanes: Iterable[bytes], changes: Collection[int]) -> None:
        """Changes the counts of ready executions in these lanes of a queue."""
        self._group_lanes.change(queue, zip(lanes, changes, strict=True))
        name = self._catalog.queue_name(lane_keys.lane_queue(queue))
        self.by_queue[name] = self.by_queue.get(name, 0) + sum(changes)
        self._queues[name] = queue


def _by_queue(counts: Iterable[tuple[bytes, int]]) -> dict[bytes, dict[bytes, int]]:
    """Sums counts by lane, and groups the lanes by queue."""
    queues: dict[bytes, dict[bytes, int]] = {}
    for lane, count in counts:
        lanes = queues.setdefault(lane[: lane_keys.QUEUE_BYTES], {})
        lanes[lane] = lanes.get(lane, 0) + count
    return queues


def _runs_by_lane(first: int, lanes: Iterable[bytes]) -> Iterator[tuple[bytes, int, int]]:
    """The lane, first id and length of each stretch of executions in one lane."""
    for lane, alike in groupby(lanes):
        count = len(list(alike))
        yield lane, first, count
        first += count
