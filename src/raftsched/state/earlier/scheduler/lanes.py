"""The in-memory index of the ready queue's non-empty lanes, by queue, priority and tenant.

A lane, tenant queue or queue whose limit is exhausted is *throttled*: it is unlinked from the index until the limit has
capacity again, so a backlog that must wait costs a lease nothing. Throttling is only an optimization. Nothing could be
leased from a throttled lane anyway, so a replica that has just started, and has throttled nothing yet, grants the same
leases.

The limit of a handler or a concurrency key may block very many lanes, such as one for each tenant, and admit one
execution at a time. Relinking all of those lanes after each execution would be slow. They therefore move to a separate
tree, which is throttled and unthrottled as a whole.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush, merge

from raftsched.model.sums import add_count
from raftsched.state.earlier.scheduler.lane_trees import LimitedTree, Tree
from raftsched.state.scheduler import lanes
from raftsched.state.scheduler.limits import handler_slot, key_slot
from raftsched.store.queues import lane_keys

# When one handler's or concurrency key's limit throttles more lanes than this, they move to a separate tree.
MOST_THROTTLED_SINGLY = 64


class Lanes:
    """Counts the ready executions of each lane, and indexes the *open* (non-empty and unthrottled) lanes.

    A prefix is the key of a lane, a tenant queue, a priority or a queue. A slot is the number of a limit (limits.py).

    Only the core thread changes it. ready.py calls `change` whenever executions are added or removed. round_robin.py
    throttles a prefix when it finds its limit exhausted. A prefix is unthrottled when a lease under its limit ends,
    when the limit changes, or when a rate limit has refilled.

    Invariants:

    * Each non-empty lane belongs to exactly one tree: a `LimitedTree` if that tree's `lanes` has it, else `_common`.
    * Whatever is throttled could not be leased from. The converse does not hold: an open lane may be blocked by a limit
      that no lease has checked yet.
    """

    def __init__(self) -> None:
        # The number of ready executions by lane. Holds no zeros.
        self.counts: dict[bytes, int] = {}
        # The lanes that have at least FULL executions.
        self.full: set[bytes] = set()
        # By tenant queue: the number of its non-empty lanes, including throttled ones. Holds no zeros.
        self.lane_counts: dict[bytes, int] = {}
        # By tenant queue: how many of those lanes have a concurrency key. Holds no zeros.
        self.keyed_lane_counts: dict[bytes, int] = {}
        # Each throttled prefix with the slot of the limit that blocks it, and the reverse mapping.
        self._throttled: dict[bytes, int] = {}
        self._throttled_by: dict[int, dict[bytes, None]] = {}
        # The tree of all lanes that are not in a `LimitedTree`.
        self._common = Tree(self.counts, self._throttled)
        # By tenant queue: its open lanes in the common tree, in key order.
        self.open: Mapping[bytes, Sequence[bytes]] = self._common.parts
        # The separate trees by slot, and by queue and slot. A tree is dropped when its last lane becomes empty.
        self._limited: dict[int, LimitedTree] = {}
        self._limited_in: dict[bytes, dict[int, LimitedTree]] = {}
        # By slot: the time at which an exhausted rate limit admits its next execution.
        self._refills: dict[int, int] = {}
        # Min-heaps of (time, slot) over `_refills`: one for each queue, and one for all queues under b"". An item that
        # disagrees with `_refills` is stale, and is dropped when it reaches the top.
        self._refill_heaps: dict[bytes, list[tuple[int, int]]] = {}

    def change(self, queue: bytes, changes: Iterable[tuple[bytes, int]]) -> list[bytes]:
        """Applies (lane, change of count) pairs to one queue. Returns the lanes that became empty or non-empty.

        Each lane appears once, and all changes have the same sign.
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
            if count >= lanes.FULL:
                self.full.add(lane)
            elif before >= lanes.FULL:
                self.full.remove(lane)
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
        """Whether any lane has at least FULL executions."""
        return bool(self.full)

    def priorities(self, queue: bytes) -> Sequence[bytes]:
        """Returns the prefixes of a queue's priorities that have open lanes, highest priority first."""
        common = self._common.parts.get(queue, ())
        others = self._open_trees(queue)
        return sorted({*common, *(part for tree in others for part in tree.parts.get(queue, ()))}) if others else common

    def children_after(
        self, prefix: bytes, last: bytes, has_capacity: Callable[[int, int], bool], *, inclusive: bool = False
    ) -> Iterator[bytes]:
        """Yields each child of a priority or tenant queue once, in round-robin order.

        That is key order, starting after `prefix + last` and wrapping around; `last` is the cursor. With `inclusive`,
        the child at the cursor comes first instead of last.

        The lanes of a `LimitedTree` stop being yielded as soon as `has_capacity(slot, concurrency_limit)` is false.
        """
        parts, last = self._common.parts.get(prefix, ()), prefix + last
        if not self._limited or not (others := self._open_trees(prefix[: lane_keys.QUEUE_BYTES])):
            start = bisect_left(parts, last) if inclusive else bisect_right(parts, last)
            # Negative indexes count from the end, so this range yields parts[start:] and then parts[:start].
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
        """Whether the lanes of a tenant queue must be checked against limits one by one.

        False guarantees that `open` lists all of its open lanes, and that none of them has a concurrency key or one of
        the limited `handlers`.
        """
        if tenant_queue in self.keyed_lane_counts or (
            self._limited and self._open_trees(tenant_queue[: lane_keys.QUEUE_BYTES])
        ):
            return True
        own = self.open[tenant_queue]
        return bool(handlers) and (len(own) > 1 or own[0][lane_keys.LANE_HANDLER] in handlers)

    def open_count(self, queue: bytes) -> int:
        """Returns the number of a queue's ready executions that are not throttled."""
        if queue in self._throttled:
            return 0
        return self._common.open.get(queue, 0) + sum(tree.open.get(queue, 0) for tree in self._open_trees(queue))

    def throttle(self, prefix: bytes, slot: int, until_ms: int | None) -> None:
        """Throttles a lane, tenant queue or queue, because the limit at `slot` is exhausted.

        `until_ms` is the time at which a rate limit refills, or None if time alone does not restore capacity.
        """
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
        """Throttles the whole `LimitedTree` of the limit at `slot`. `until_ms` is as in `throttle`."""
        self._limited[slot].is_throttled = True
        # The time goes only into the heap for all queues, since the tree may span very many queues. For one queue,
        # `refill_ms` reads the times of its trees from `_refills` instead.
        self._schedule_refill(slot, until_ms, (b"",))

    @property
    def has_throttled(self) -> bool:
        return bool(self._throttled or self._limited)

    def unthrottle(self, slots: Iterable[int]) -> None:
        """Unthrottles everything that the limits at these slots have blocked, because they may have capacity again."""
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
        """Unthrottles everything whose rate limit has refilled by `now_ms`."""
        while True:
            refill_ms = self._next_refill_ms(b"")
            if refill_ms is None or now_ms < refill_ms:
                return
            self._unthrottle(self._refill_heaps[b""][0][1])

    def refill_ms(self, queue: bytes) -> int | None:
        """Returns the earliest time at which a rate limit that throttles a part of the queue refills, or None."""
        times = [self._refills.get(slot) for slot, tree in self._limited_in.get(queue, {}).items() if tree.is_throttled]
        return min((time_ms for time_ms in (self._next_refill_ms(queue), *times) if time_ms is not None), default=None)

    def forget_queue(self, queue: bytes) -> None:
        """Drops the stale refill times of an empty queue whose name has been removed."""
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
            # This call drops the heap's stale items. Otherwise only `refill_ms` would drop them, and a node calls that
            # only for queues that its own workers serve.
            self._next_refill_ms(queue)
            heappush(self._refill_heaps.setdefault(queue, []), (until_ms, slot))

    # --- separate trees for the lanes of one limit ---

    def _open_trees(self, queue: bytes) -> list[LimitedTree]:
        trees = self._limited_in.get(queue)
        return [tree for tree in trees.values() if not tree.is_throttled] if trees else []

    def _tree_of(self, lane: bytes, *, is_new: bool = False) -> Tree:
        """Returns the lane's tree. A lane that `is_new` first joins the separate tree of its limit, if there is one."""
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
        """Creates a throttled `LimitedTree`, and moves the lanes that this limit has throttled into it."""
        tree = self._limited[slot] = LimitedTree(self.counts, self._throttled, slot, concurrency_limit)
        tree.is_throttled = True
        throttled = self._throttled_by[slot]
        for lane in [lane for lane in throttled if (slot, concurrency_limit) in _limits_of(lane)]:
            del self._throttled[lane], throttled[lane]
            if lane in self.counts:
                self._move(lane, tree)

    def _move(self, lane: bytes, tree: LimitedTree) -> None:
        """Moves a lane, which is already unlinked from its previous tree, into `tree`."""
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
    """Returns (slot, 0) for the lane's handler, and (slot, concurrency limit) for its concurrency key if it has one."""
    handler, concurrency_key, concurrency_limit = lane_keys.lane_limited(lane)
    of_handler = (handler_slot(handler), 0)
    return [of_handler, (key_slot(concurrency_key), concurrency_limit)] if concurrency_key else [of_handler]


def _rotated(parts: Sequence[bytes], last: bytes, *, inclusive: bool) -> Iterator[tuple[bool, bytes]]:
    """Yields (has wrapped, part) for each part, starting after `last`. The pairs ascend, so they can be merged."""
    start = bisect_left(parts, last) if inclusive else bisect_right(parts, last)
    for at in range(start, len(parts)):
        yield False, parts[at]
    for at in range(start):
        yield True, parts[at]


def _each_once(found: Iterator[tuple[bool, bytes]]) -> Iterator[bytes]:
    """Yields the prefixes of merged `_rotated` streams, without the duplicates that several trees contribute."""
    before = None
    for one in found:
        if one != before:
            yield one[1]
        before = one
