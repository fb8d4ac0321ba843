"""The lanes of the ready queue that hold executions, arranged by queue, priority and tenant, in memory.

A lane that a limit holds back is parked: it is left out until that limit has room again, so that a backlog that must
wait costs a lease nothing. Parking is only a shortcut. A parked lane could not be leased from anyway, so a replica that
has just started, and has parked nothing, leases the same.

The limit of a handler or a concurrency key may hold back very many lanes, one for each tenant say, and let one
execution through at a time. Such lanes then have a tree of their own, which is shut and opened as a whole.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush, merge

from raftsched.model.sums import add_count
from raftsched.state.scheduler.lane_trees import LimitedTree, Tree
from raftsched.state.scheduler.limits import handler_slot, key_slot
from raftsched.store.queues import lane_keys

# A lane with so many ready executions is full: there is no hurry to fire more of it. The number exceeds all nodes'
# firing for one lane while workers have enough, so a lane that is alone is never full.
FULL = 24_000
# Lanes that such a limit holds back one by one; when there are more, they get a tree of their own.
MOST_THROTTLED_SINGLY = 64


class Lanes:
    """A prefix is a whole lane, a share (a tenant at a priority of a queue), a priority of a queue, or a queue."""

    def __init__(self) -> None:
        # Executions by lane; no zeros.
        self.counts: dict[bytes, int] = {}
        # Lanes with FULL executions or more.
        self._full: set[bytes] = set()
        # Lanes that are not empty, parked ones too, by share.
        self.lane_counts: dict[bytes, int] = {}
        # Lanes with a concurrency key that are not empty, by share.
        self.keyed_lane_counts: dict[bytes, int] = {}
        # Prefixes that are parked, with the slot of the limit, and the other way round.
        self._throttled: dict[bytes, int] = {}
        self._throttled_by: dict[int, dict[bytes, None]] = {}
        self._common = Tree(self.counts, self._throttled)
        # The open lanes of each share that have no tree of their own, in order of key.
        self.open: Mapping[bytes, Sequence[bytes]] = self._common.parts
        # By slot, and by queue and slot. None is empty.
        self._limited: dict[int, LimitedTree] = {}
        self._limited_in: dict[bytes, dict[int, LimitedTree]] = {}
        # When a rate lets something through again, by the slot of its limit.
        self._refills: dict[int, int] = {}
        # Heaps of (time, slot), by queue, and b"" for all; an item that differs from _refills is outdated.
        self._refill_heaps: dict[bytes, list[tuple[int, int]]] = {}

    def change(self, queue: bytes, changes: Iterable[tuple[bytes, int]]) -> list[bytes]:
        """Adds executions to lanes of one queue, or removes them. Returns the lanes that have filled or emptied.

        Each lane is named once, and all changes have the same sign.
        """
        counts, lane_counts, keyed_lane_counts, common = (
            self.counts,
            self.lane_counts,
            self.keyed_lane_counts,
            self._common,
        )
        has_trees, has_throttled = bool(self._limited), bool(self._throttled or common.open_by_tenant_queue)
        emptied_or_filled: list[bytes] = []
        emptied: list[bytes] = []
        total = 0
        for lane, by in changes:
            before, tree = counts.get(lane, 0), common
            count = before + by
            if has_trees or (has_throttled and self._is_limited(lane)):
                tree = self._tree_of(lane, is_new=not before)
                if lane not in self._throttled:
                    tree.change_open(lane[: lane_keys.TENANT_QUEUE_BYTES], by)
            else:
                total += by
            if count >= FULL:
                self._full.add(lane)
            elif before >= FULL:
                self._full.remove(lane)
            if count:
                counts[lane] = count
                if before:
                    continue
            emptied_or_filled.append(lane)
            tenant_queue = lane[: lane_keys.TENANT_QUEUE_BYTES]
            if lane[lane_keys.LANE_CONCURRENCY_KEY] != lane_keys.NO_CONCURRENCY_KEY:
                if left := keyed_lane_counts.get(tenant_queue, 0) + (1 if count else -1):
                    keyed_lane_counts[tenant_queue] = left
                else:
                    del keyed_lane_counts[tenant_queue]
            if count:
                lane_counts[tenant_queue] = lane_counts.get(tenant_queue, 0) + 1
                tree.link(lane)
                continue
            del counts[lane]
            if left := lane_counts.pop(tenant_queue) - 1:
                lane_counts[tenant_queue] = left
            if isinstance(tree, LimitedTree):
                tree.unlink([lane])
                self._leave_tree(tree, lane)
            else:
                emptied.append(lane)
        if emptied:
            common.unlink(emptied)
        add_count(common.open, queue, total)
        return emptied_or_filled

    def _is_limited(self, lane: bytes) -> bool:
        tenant_queue = lane[: lane_keys.TENANT_QUEUE_BYTES]
        return (
            lane in self._throttled
            or tenant_queue in self._throttled
            or tenant_queue in self._common.open_by_tenant_queue
        )

    @property
    def has_full(self) -> bool:
        """Whether a lane has FULL executions or more."""
        return bool(self._full)

    def priorities(self, queue: bytes) -> Sequence[bytes]:
        """The priorities of a queue's open lanes, in order of key."""
        common = self._common.parts.get(queue, ())
        others = self._open_trees(queue)
        return sorted({*common, *(part for tree in others for part in tree.parts.get(queue, ()))}) if others else common

    def children_after(
        self, prefix: bytes, last: bytes, has_capacity: Callable[[int, int], bool], *, inclusive: bool = False
    ) -> Iterator[bytes]:
        """The shares of a priority, or the lanes of a share: each once, in key order from the ending `last` round.

        Lanes that one limit holds back stop coming once `has_capacity` says that the limit is reached. `has_capacity` gets the
        limit's slot, and for a concurrency key the limit too.
        """
        parts, last = self._common.parts.get(prefix, ()), prefix + last
        if not self._limited or not (others := self._open_trees(prefix[: lane_keys.QUEUE_BYTES])):
            start = bisect_left(parts, last) if inclusive else bisect_right(parts, last)
            # The negative places come first.
            return map(parts.__getitem__, range(start - len(parts), start))
        return self._children_of_all_trees(prefix, last, has_capacity, others, inclusive=inclusive)

    def _children_of_all_trees(
        self,
        prefix: bytes,
        last: bytes,
        has_capacity: Callable[[int, int], bool],
        others: Sequence[LimitedTree],
        *,
        inclusive: bool,
    ) -> Iterator[bytes]:
        common = _rotated(self._common.parts.get(prefix, ()), last, inclusive=inclusive)

        def while_admitted(tree: LimitedTree) -> Iterator[tuple[bool, bytes]]:
            for found in _rotated(tree.parts.get(prefix, ()), last, inclusive=inclusive):
                if not has_capacity(tree.slot, tree.concurrency_limit):
                    return
                yield found

        return _each_once(merge(common, *map(while_admitted, others)))

    def may_be_limited(self, tenant_queue: bytes, handlers: Collection[bytes]) -> bool:
        """False if `open` has all open lanes of a share, and none has a concurrency key or one of these handlers."""
        if tenant_queue in self.keyed_lane_counts or (
            self._limited and self._open_trees(tenant_queue[: lane_keys.QUEUE_BYTES])
        ):
            return True
        lanes = self.open[tenant_queue]
        return bool(handlers) and (len(lanes) > 1 or lanes[0][lane_keys.LANE_HANDLER] in handlers)

    def open_count(self, queue: bytes) -> int:
        """Executions of a queue that no limit is known to hold back."""
        if queue in self._throttled:
            return 0
        return self._common.open.get(queue, 0) + sum(tree.open.get(queue, 0) for tree in self._open_trees(queue))

    def throttle(self, prefix: bytes, slot: int, until_ms: int | None) -> None:
        """Leaves out a lane, share or queue that the limit at `slot` holds back; until a time, if that is known."""
        if prefix in self._throttled:
            return
        if len(prefix) == lane_keys.LANE_BYTES:
            tenant_queue, count = prefix[: lane_keys.TENANT_QUEUE_BYTES], self.counts[prefix]
            tree = self._tree_of(prefix)
            limited = self._limited.get(slot)
            if limited is not None and tree is limited:
                self.throttle_tree(slot, until_ms)
                return
            tree.change_open(tenant_queue, -count)
            tree.unlink([prefix])
            if limited is not None and (slot, limited.concurrency_limit) in _limits_of(prefix):
                self._move(prefix, limited)
                self.throttle_tree(slot, until_ms)
                return
        elif len(prefix) == lane_keys.TENANT_QUEUE_BYTES:
            for tree in (self._common, *self._limited_in.get(prefix[: lane_keys.QUEUE_BYTES], {}).values()):
                tree.throttle_tenant_queue(prefix)
        self._throttled[prefix] = slot
        throttled = self._throttled_by.setdefault(slot, {})
        throttled[prefix] = None
        self._schedule_refill(slot, until_ms, (prefix[: lane_keys.QUEUE_BYTES], b""))
        if len(throttled) > MOST_THROTTLED_SINGLY and len(prefix) == lane_keys.LANE_BYTES and slot not in self._limited:
            self._create_limited_tree(slot, dict(_limits_of(prefix))[slot])

    def throttle_tree(self, slot: int, until_ms: int | None) -> None:
        """Leaves out all lanes that have been gathered, which the limit at `slot` holds back."""
        self._limited[slot].is_throttled = True
        # The limit's queues are looked up on demand: there may be very many.
        self._schedule_refill(slot, until_ms, (b"",))

    @property
    def has_throttled(self) -> bool:
        return bool(self._throttled or self._limited)

    def unthrottle(self, slots: Iterable[int]) -> None:
        """The limits at these slots may let something through again."""
        for slot in slots if self.has_throttled else ():
            if slot in self._throttled_by or slot in self._limited or slot in self._refills:
                self._unthrottle(slot)

    def _unthrottle(self, slot: int) -> None:
        if slot in self._limited:
            self._limited[slot].is_throttled = False
        for prefix in self._throttled_by.pop(slot, ()):
            del self._throttled[prefix]
            if len(prefix) == lane_keys.LANE_BYTES:
                if prefix not in self.counts:
                    continue
                tree = self._tree_of(prefix)
                tree.change_open(prefix[: lane_keys.TENANT_QUEUE_BYTES], self.counts[prefix])
                tree.link(prefix)
            elif len(prefix) == lane_keys.TENANT_QUEUE_BYTES:
                for tree in (self._common, *self._limited_in.get(prefix[: lane_keys.QUEUE_BYTES], {}).values()):
                    tree.unthrottle_tenant_queue(prefix)
        self._refills.pop(slot, None)

    def unthrottle_refilled(self, now_ms: int) -> None:
        """Brings back the lanes that waited for a time that has come."""
        while True:
            refill_ms = self._next_refill_ms(b"")
            if refill_ms is None or now_ms < refill_ms:
                return
            self._unthrottle(self._refill_heaps[b""][0][1])

    def refill_ms(self, queue: bytes) -> int | None:
        """When the next of the rates that hold something of a queue back lets it through."""
        times = [self._refills.get(slot) for slot, tree in self._limited_in.get(queue, {}).items() if tree.is_throttled]
        return min((time_ms for time_ms in (self._next_refill_ms(queue), *times) if time_ms is not None), default=None)

    def forget_queue(self, queue: bytes) -> None:
        """Forgets the outdated refill times of an empty queue that is gone."""
        self._refill_heaps.pop(queue, None)

    def _next_refill_ms(self, queue: bytes) -> int | None:
        heap = self._refill_heaps.get(queue)
        while heap:
            until_ms, slot = heap[0]
            if self._refills.get(slot) == until_ms:
                return until_ms
            heappop(heap)
        return None

    def _schedule_refill(self, slot: int, until_ms: int | None, queues: Sequence[bytes]) -> None:
        if until_ms is None:
            return
        self._refills[slot] = until_ms
        for queue in queues:
            # Drops outdated items. Nothing else does on a node that no worker of the queue is connected to.
            self._next_refill_ms(queue)
            heappush(self._refill_heaps.setdefault(queue, []), (until_ms, slot))

    # --- trees of lanes that a limit holds back together --------------------------------------------------------------

    def _open_trees(self, queue: bytes) -> list[LimitedTree]:
        trees = self._limited_in.get(queue)
        return [tree for tree in trees.values() if not tree.is_throttled] if trees else []

    def _tree_of(self, lane: bytes, *, is_new: bool = False) -> Tree:
        for slot, concurrency_limit in _limits_of(lane) if self._limited else ():
            tree = self._limited.get(slot)
            if tree is None or tree.concurrency_limit != concurrency_limit:
                continue
            if is_new:
                self._join_tree(lane, tree)
            if lane in tree.lanes:
                return tree
        return self._common

    def _create_limited_tree(self, slot: int, concurrency_limit: int) -> None:
        """Gives the lanes that a limit holds back a tree of their own."""
        tree = self._limited[slot] = LimitedTree(self.counts, self._throttled, slot, concurrency_limit)
        tree.is_throttled = True
        throttled = self._throttled_by[slot]
        for lane in [lane for lane in throttled if (slot, concurrency_limit) in _limits_of(lane)]:
            del self._throttled[lane], throttled[lane]
            if lane in self.counts:
                self._move(lane, tree)

    def _move(self, lane: bytes, tree: LimitedTree) -> None:
        """Moves a lane that was parked elsewhere into this tree."""
        before = self._tree_of(lane)
        if isinstance(before, LimitedTree):
            self._leave_tree(before, lane)
        self._join_tree(lane, tree)
        tree.change_open(lane[: lane_keys.TENANT_QUEUE_BYTES], self.counts[lane])
        tree.link(lane)

    def _join_tree(self, lane: bytes, tree: LimitedTree) -> None:
        queue = lane[: lane_keys.QUEUE_BYTES]
        tree.lanes.add(lane)
        tree.queues[queue] = tree.queues.get(queue, 0) + 1
        self._limited_in.setdefault(queue, {})[tree.slot] = tree

    def _leave_tree(self, tree: LimitedTree, lane: bytes) -> None:
        queue = lane[: lane_keys.QUEUE_BYTES]
        tree.lanes.remove(lane)
        tree.queues[queue] -= 1
        if not tree.queues[queue]:
            del tree.queues[queue]
            del self._limited_in[queue][tree.slot]
            if not self._limited_in[queue]:
                del self._limited_in[queue]
        if not tree.lanes:
            del self._limited[tree.slot]


def _limits_of(lane: bytes) -> list[tuple[int, int]]:
    """The slots of the limits of a lane's handler and concurrency key, with the limit if jobs name it, else 0."""
    handler, concurrency_key, concurrency_limit = lane_keys.lane_limited(lane)
    of_handler = (handler_slot(handler), 0)
    return [of_handler, (key_slot(concurrency_key), concurrency_limit)] if concurrency_key else [of_handler]


def _rotated(parts: Sequence[bytes], last: bytes, *, inclusive: bool) -> Iterator[tuple[bool, bytes]]:
    """Yields each part once, from the last one served round, and whether it comes before that one by key."""
    start = bisect_left(parts, last) if inclusive else bisect_right(parts, last)
    for at in range(start, len(parts)):
        yield False, parts[at]
    for at in range(start):
        yield True, parts[at]


def _each_once(found: Iterator[tuple[bool, bytes]]) -> Iterator[bytes]:
    before = None
    for one in found:
        if one != before:
            yield one[1]
        before = one
