"""The ready queue of levels 1 to 3, which stores the PENDING executions by lane.

Executions are stored as ranges of consecutive ids (store/earlier/ready_rows.py). A range either belongs to one lane, or
is a mixed range with executions of many lanes (mixed_lanes.py). A lease takes the oldest executions of each lane, and
round_robin.py decides how many each lane gives.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from heapq import nsmallest
from itertools import groupby, islice, repeat
from operator import ne, neg

from raftsched.model.errors import ImpossibleState
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.sums import add_count, sums
from raftsched.state.earlier.scheduler.lanes import Lanes
from raftsched.state.earlier.scheduler.mixed_lanes import MixedLanes
from raftsched.state.earlier.scheduler.round_robin import Allocation, Allocator, ReadCursor
from raftsched.state.earlier.scheduler.selection import FrontReader, Portion, Selection, priority_of
from raftsched.state.earlier.scheduler.worker_group_cursors import WorkerGroupCursors
from raftsched.state.earlier.scheduler.worker_group_lanes import WorkerGroupLanes
from raftsched.state.memory.catalog import Catalog
from raftsched.state.scheduler.limits import Limits
from raftsched.state.scheduler.queues import Queues
from raftsched.store import keys, rows
from raftsched.store.cursors import seek_back
from raftsched.store.earlier.ready_rows import RANGE_COUNT, RANGE_READY_MS, mixed_ranges
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.id_ranges import ranges_in
from raftsched.store.meta import meta_keys
from raftsched.store.queues import lane_keys, limit_rows
from raftsched.store.writer import Writer

# The executions that one Fire creates for one queue and priority form a mixed range if, in order of id, their lane
# changes at least this many times.
MIXED_FROM = 16
# The most round-robin cursors that are cached. When the cache is full, it is cleared.
CACHED_CURSORS = 100_000


class _CursorCache(dict[bytes, bytes]):
    """A write-through cache of the round-robin cursors in the table `meta`, by prefix.

    A missing cursor reads as b"".
    """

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
    """One ready queue: its stored ranges, its index of lanes, and its round-robin cursors.

    The main ready queue has `suspicion` 0. With any other value, it is the ready queue of the suspects that have this
    grade of suspicion (suspects.py). A suspect was already given its fair place by the round-robin when it was first
    leased, so these queues keep no cursors.

    Commands change it on the core thread. A lease calls `select`, and then `take`.

    Invariant: a lane's count in `_lanes` equals its count in `_in_ranges` plus its executions in `_mixed`, and
    `by_queue` sums these counts.
    """

    def __init__(self, writer: Writer, catalog: Catalog, queues: Queues, suspicion: int = 0) -> None:
        self._writer = writer
        self.suspicion = suspicion
        self._table = writer.tables.suspects if suspicion else writer.tables.ready
        # The bytes before the lane in each key: the suspicion, or nothing in the main ready queue.
        self._head = bytes((suspicion,)) if suspicion else b""
        self._catalog = catalog
        self._queue_stats = queues
        self._worker_groups = queues.worker_groups
        # The index of all lanes. It is changed only through `_group_lanes`, which also updates the filtered copies of
        # it that some worker groups use.
        self._lanes = Lanes()
        self._group_lanes = WorkerGroupLanes(self._lanes, catalog, queues.worker_groups)
        # The cursors of the worker groups that lack a handler for some of their queue's executions. None in a ready
        # queue of suspects.
        self._group_cursors = None if suspicion else WorkerGroupCursors(writer)
        # The cursors that all other worker groups share.
        self._cursors = _CursorCache(writer)
        # The number of ready executions by queue name, which may be 0. Other threads must copy it before iterating it.
        self.by_queue: dict[str, int] = {}
        # The prefix of each queue in `by_queue`, by name.
        self._queues: dict[str, bytes] = {}
        self._mixed = MixedLanes(writer, queues)
        # By lane: the number of its executions that are not in mixed ranges. Holds no zeros.
        self._in_ranges: dict[bytes, int] = {}
        for queue, counts in _by_queue(self._load().items()).items():
            self._count(queue, counts, counts.values())

    def _load(self) -> dict[bytes, int]:
        """Reads the stored ranges, adds their ages to the statistics, and returns the number of executions by lane."""
        counts = {} if self.suspicion else self._mixed.load()
        undated_lane, fired_ms = b"", 0
        for key, value in self._writer.cursor(self._table):
            if not key.startswith(self._head):
                continue
            lane, count = key[len(self._head) : -keys.ID_BYTES], keys.unpack_small_id(value[RANGE_COUNT])
            ready_ms = int.from_bytes(value[RANGE_READY_MS])
            if not ready_ms and lane != undated_lane:
                # Ranges of level 1 store no time, so the time at which the lane's first execution fired is used
                # instead.
                (execution_row,) = ExecutionReader(self._writer).get_all([key[lane_keys.RANGE_FIRST]])
                undated_lane, fired_ms = lane, rows.number_at(execution_row, rows.EXECUTION_FIRED_MS)
            self._queue_stats.add_ready(lane_keys.lane_queue(lane), ready_ms or fired_ms, count)
            add_count(counts, lane, count)
            add_count(self._in_ranges, lane, count)
        return counts

    def add_ranges(self, ranges: Sequence[tuple[bytes, int, int]]) -> None:
        """Adds executions as single-lane ranges, each given as (lane, first id, count)."""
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
        """Adds the executions that one Fire created.

        `lanes` has the lane of each id from `first` on. New executions are never suspects.
        """
        if len(few := list(islice(_runs_by_lane(first, lanes), MIXED_FROM))) < MIXED_FROM:
            self.add_ranges(few)
            return
        ready_ms = int.from_bytes(self._queue_stats.stamp())
        ranges: list[tuple[bytes, int, int]] = []
        for priority, found in groupby(lanes, priority_of):
            alike = list(found)
            # Executions that often alternate between lanes are stored as one mixed range. Level 1 has no mixed ranges,
            # and is the only level at which `ready_ms` is 0.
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
        """Adds executions, given as ids by lane. The ids need not be sorted."""
        ranges = [(lane, first, count) for lane, ids in by_lane.items() for first, count in ranges_in(sorted(ids))]
        if ranges:
            self.add_ranges(ranges)

    def select(self, queues: Iterable[int], limit: int, limits: Limits, now_ms: int, handlers: HandlerSet) -> Selection:
        """Chooses up to `limit` executions that these handlers can run, from the queues in the given order.

        Nothing is stored or removed until the result is passed to `take`.
        """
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
        """Removes the selected executions from the ready queue, and stores the advanced cursors."""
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
        """Removes the worker groups' cursors of these lanes' queues and tenant queues, if those are now empty."""
        if not self._group_cursors:
            return
        for tenant_queue in sorted({lane[: lane_keys.TENANT_QUEUE_BYTES] for lane in lanes}):
            if not self._group_lanes.has_ready(tenant_queue[: lane_keys.QUEUE_BYTES]):
                self._group_cursors.forget_queue(tenant_queue[: lane_keys.QUEUE_BYTES])
            elif tenant_queue not in self._lanes.lane_counts:
                self._group_cursors.forget(tenant_queue)

    def remove(self, lane: bytes, execution: int) -> None:
        """Removes one execution from any position of its lane. Raises ImpossibleState if it is not there."""
        if self._catalog.moves_lanes and self._contains(older := lane_keys.without_namespace(lane), execution):
            lane = older
        if not self._mixed.remove(lane, execution):
            self._split_range(lane, execution)
        self._count(lane[: lane_keys.QUEUE_BYTES], [lane], [-1])
        self._drop_idle_group_cursors([lane])

    @property
    def has_any(self) -> bool:
        return bool(self._lanes.counts)

    def has(self, lane: bytes, execution: int) -> bool:
        is_unmoved = self._catalog.moves_lanes and self._contains(lane_keys.without_namespace(lane), execution)
        return is_unmoved or self._contains(lane, execution)

    def _contains(self, lane: bytes, execution: int) -> bool:
        cursor, prefix = self._writer.cursor(self._table), self._head + lane
        key, value = cursor.item() if seek_back(cursor, prefix + keys.pack_id(execution)) else (b"", b"")
        end = int.from_bytes(key[lane_keys.RANGE_FIRST]) + int.from_bytes(value[RANGE_COUNT])
        at = bisect_left(mixed := self._mixed.of(lane), execution)
        return (key.startswith(prefix) and execution < end) or execution in mixed[at : at + 1]

    def take_without_namespace(self, limit: int) -> dict[int, int]:
        """Removes up to `limit` executions from the old lanes that all namespaces shared.

        It is called after lanes have been split by namespace. Returns the time at which each execution became ready, by
        id. The caller moves the executions to the new lanes with `put_back`.
        """
        amounts: dict[bytes, int] = {}
        older = (lane for lane in self._group_lanes.all_lanes() if not any(lane_keys.lane_limited(lane)[1:]))
        for lane in nsmallest(limit, older):
            if amount := min(self.count(lane), limit):
                amounts[lane], limit = amount, limit - amount
        return self.take_with_times(Selection(self._front_reader(), Allocation(amounts, {}), {}))

    def take_first_stored(self, limit: int) -> dict[int, int]:
        """Like `take_with_times`, for up to `limit` of the oldest executions of the lanes in the first stored rows."""
        return self.take_oldest(Counter(islice(self._stored_lanes(), limit)))

    def take_oldest(self, amounts: Mapping[bytes, int]) -> dict[int, int]:
        """Like `take_with_times`, for this many of the oldest executions of each lane."""
        return self.take_with_times(Selection(self._front_reader(), Allocation(dict(sorted(amounts.items())), {}), {}))

    def oldest(self, lane: bytes) -> int:
        """Returns the lowest id in a lane, which must not be empty."""
        firsts, cursor = list(self._mixed.of(lane)[:1]), self._writer.cursor(self._table)
        if lane in self._in_ranges and cursor.set_range(self._head + lane):
            firsts.append(int.from_bytes(cursor.key()[lane_keys.RANGE_FIRST]))
        return min(firsts)

    def _stored_lanes(self) -> Iterator[bytes]:
        """Yields the lane of each stored execution."""
        for mixed in () if self.suspicion else mixed_ranges(self._writer.cursor(self._writer.tables.mixed_runs)):
            yield from (lane for _, lane in mixed.ready)
        cursor = self._writer.cursor(self._table)
        for key, value in cursor.iternext() if cursor.set_range(self._head) else ():
            if not key.startswith(self._head):
                return
            yield from repeat(key[len(self._head) : -keys.ID_BYTES], keys.unpack_small_id(value[RANGE_COUNT]))

    def take_with_times(self, selection: Selection) -> dict[int, int]:
        """Like `take`. Returns the time at which each execution became ready, by id; 0 for one of level 1."""
        ready_ms: dict[int, int] = {}
        for front in selection.fronts:
            for first, taken, _, _, _, stamp in front.portions:
                ready_ms |= dict.fromkeys(range(first, first + taken), int.from_bytes(stamp))
            ready_ms |= {execution: self._mixed.ready_ms(front.priority, execution) for execution in front.mixed_ids}
        self.take(selection)
        return ready_ms

    def put_back(self, lane: bytes, executions: Sequence[int], ready_ms: int) -> None:
        """Adds executions, in ascending order, with their original ready time.

        They do not count as newly ready in the queue's statistics.
        """
        for first, count in ranges_in(executions):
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
        """Drops empty queues whose names the sweep has removed. If a name is used again, it gets a new id."""
        for name in names:
            if name in self._queues:
                self._lanes.forget_queue(self._queues.pop(name))

    def forget_cursor(self, prefix: bytes) -> None:
        self._cursors.pop(prefix, None)

    def limits_eased(self, slots: Sequence[int]) -> None:
        """Unthrottles, for every worker group, the lanes that the limits at these slots have blocked.

        Call it when the limits may have capacity again. A slot is the number of a limit (limits.py), and leases skip a
        throttled lane.
        """
        for lanes in self._group_lanes:
            lanes.unthrottle(slots)

    def unthrottle_refilled(self, now_ms: int) -> None:
        """Unthrottles, for every worker group, the lanes whose rate limits have refilled by `now_ms`."""
        for lanes in self._group_lanes:
            lanes.unthrottle_refilled(now_ms)

    def leasable(self, queue: str, handlers: HandlerSet) -> int:
        """Returns how many unthrottled ready executions of a queue these handlers can run; 0 during a pause."""
        number = self._unless_paused(queue)
        return self._group_lanes.seen_by(number, handlers).open_count(number) if number is not None else 0

    def count(self, lane: bytes) -> int:
        """Returns the number of ready executions in a lane."""
        return self._lanes.counts.get(lane, 0)

    def lane_counts(self, queues: Iterable[str]) -> Iterator[tuple[bytes, int]]:
        """Returns the queues' non-empty lanes with their counts, as they are at this call. Thread-safe."""
        prefixes = tuple(filter(None, map(self._queues.get, queues)))
        counts = self._lanes.counts.copy() if prefixes else {}
        return (pair for pair in counts.items() if pair[0].startswith(prefixes))

    def counts(self, lanes: Iterable[bytes]) -> Iterator[int]:
        return map(self._lanes.counts.get, lanes, repeat(0))

    def lanes_by_handler(self, queue: str) -> Mapping[str, Collection[bytes]]:
        return self._group_lanes.by_handler(self._queues.get(queue, b""))

    def mixed_heads(self, queue: bytes, most: int) -> list[tuple[int, bytes]]:
        return self._mixed.heads(queue, most)

    def last_tenant(self, priority: bytes) -> bytes:
        """Returns the 4-byte id of the tenant that was served last at a priority of a queue, or b"" if none was.

        Leases to worker groups that have their own cursors do not count.
        """
        cursor = self._cursors[priority]
        return limit_rows.TENANT_CURSOR.unpack(cursor)[0] if cursor else b""

    def full_lanes(self) -> set[bytes]:
        return set(self._lanes.full)

    @property
    def has_full_lane(self) -> bool:
        """Whether any lane has at least `lanes.FULL` ready executions."""
        return self._lanes.has_full

    def is_shared(self, queue: str) -> bool:
        """Whether a queue may have had jobs of more than one lane."""
        number = self._queues.get(queue)
        return number is not None and self._catalog.is_shared(keys.unpack_small_id(number))

    def refill_ms(self, queue: str, handlers: HandlerSet) -> int | None:
        """Returns when a rate limit that throttles the queue next refills; None without one, or during a pause."""
        number = self._unless_paused(queue)
        return self._group_lanes.seen_by(number, handlers).refill_ms(number) if number is not None else None

    def _unless_paused(self, queue: str) -> bytes | None:
        return None if queue in self._queue_stats.pauses else self._queues.get(queue)

    def _count(self, queue: bytes, lanes: Iterable[bytes], changes: Collection[int]) -> None:
        """Adds each of `changes` to the count of the corresponding lane, and to the total of their queue."""
        self._group_lanes.change(queue, zip(lanes, changes, strict=True))
        name = self._catalog.queue_name(lane_keys.lane_queue(queue))
        self.by_queue[name] = self.by_queue.get(name, 0) + sum(changes)
        self._queues[name] = queue


def _by_queue(counts: Iterable[tuple[bytes, int]]) -> dict[bytes, dict[bytes, int]]:
    """Sums (lane, count) pairs, and returns the sums by queue and lane."""
    queues: dict[bytes, dict[bytes, int]] = {}
    for lane, count in counts:
        lanes = queues.setdefault(lane[: lane_keys.QUEUE_BYTES], {})
        lanes[lane] = lanes.get(lane, 0) + count
    return queues


def _runs_by_lane(first: int, lanes: Iterable[bytes]) -> Iterator[tuple[bytes, int, int]]:
    """Yields (lane, first id, count) for each run of consecutive executions that are in the same lane."""
    for lane, alike in groupby(lanes):
        count = len(list(alike))
        yield lane, first, count
        first += count
