"""Sorted trees of the lanes that a lease can take executions from.

The tiers of a tree are queue, priority, tenant queue and lane. Each node is identified by a *prefix*: the part of a
lane's key down to that tier. A node is *throttled* while it is known to be blocked by a concurrency or rate limit, and
a lane is *open* if it is neither empty nor throttled. lanes.py maintains the trees, and round_robin.py traverses them
in key order.
"""

from bisect import bisect_left
from collections.abc import Sequence

from raftsched.model.sums import add_count
from raftsched.store.id_ranges import ranges_in
from raftsched.store.queues import lane_keys

# Maps the length of a prefix to the length of its parent's prefix.
PARENT_BYTES = {
    lane_keys.LANE_BYTES: lane_keys.TENANT_QUEUE_BYTES,
    lane_keys.TENANT_QUEUE_BYTES: lane_keys.PRIORITY_PREFIX_BYTES,
    lane_keys.PRIORITY_PREFIX_BYTES: lane_keys.QUEUE_BYTES,
}
# In a list longer than this, deleting an item costs more than finding it, so deletions are batched.
_LONG = 2_000


class Tree:
    """The open lanes, arranged by their common prefixes. Its owner, a `Lanes`, changes it on the core thread.

    Invariant: a prefix is listed under its parent exactly if it is not throttled, and is either a non-empty lane of
    this tree or has children. A throttled tenant queue keeps its own list of lanes, so that it can be relinked in one
    step.
    """

    def __init__(self, counts: dict[bytes, int], throttled: dict[bytes, int]) -> None:
        # The owner's counts by lane, and its throttled prefixes. All of its trees share these, and only read them.
        self._counts, self._throttled = counts, throttled
        # By queue: the number of executions whose lane and tenant queue are both not throttled. Holds no zeros.
        self.open: dict[bytes, int] = {}
        # By tenant queue: the number of executions in its open lanes. An entry is made when the tenant queue is first
        # throttled, so tenants that never reach a limit cost nothing here.
        self.open_by_tenant_queue: dict[bytes, int] = {}
        # By prefix: the prefixes of its children, sorted. No list is empty.
        self.parts: dict[bytes, list[bytes]] = {}

    def link(self, prefix: bytes) -> None:
        """Links a prefix into the tree, with any missing ancestors. Stops at the first prefix that is throttled."""
        while (start := PARENT_BYTES.get(len(prefix))) and prefix not in self._throttled:
            prefix, part = prefix[:start], prefix
            parts = self.parts.get(prefix)
            if parts is not None:
                at = bisect_left(parts, part)
                if at == len(parts) or parts[at] != part:
                    parts.insert(at, part)
                return
            self.parts[prefix] = [part]

    def unlink(self, prefixes: Sequence[bytes]) -> None:
        """Unlinks prefixes of one length, and the ancestors that are left without children.

        A lease tends to empty adjacent lanes, so they are deleted from a long list in slices.
        """
        while prefixes and (start := PARENT_BYTES.get(len(prefixes[0]))):
            emptied: list[bytes] = []
            from_long: dict[bytes, list[int]] = {}
            for prefix in prefixes:
                parent = prefix[:start]
                parts = self.parts.get(parent, [])
                at = bisect_left(parts, prefix)
                if at == len(parts) or parts[at] != prefix:
                    continue
                if len(parts) > _LONG:
                    from_long.setdefault(parent, []).append(at)
                    continue
                del parts[at]
                if not parts:
                    emptied.append(parent)
            for parent, places in from_long.items():
                for first, count in reversed(ranges_in(sorted(places))):
                    del self.parts[parent][first : first + count]
                if not self.parts[parent]:
                    emptied.append(parent)
            for parent in emptied:
                del self.parts[parent]
            prefixes = emptied

    def change_open(self, tenant_queue: bytes, by: int) -> None:
        """Adds `by` to the number of executions in a tenant queue's open lanes."""
        if tenant_queue in self.open_by_tenant_queue:
            add_count(self.open_by_tenant_queue, tenant_queue, by)
        if tenant_queue not in self._throttled:
            add_count(self.open, tenant_queue[: lane_keys.QUEUE_BYTES], by)

    def throttle_tenant_queue(self, tenant_queue: bytes) -> None:
        add_count(self.open, tenant_queue[: lane_keys.QUEUE_BYTES], -self._open_in(tenant_queue))
        self.unlink([tenant_queue])

    def unthrottle_tenant_queue(self, tenant_queue: bytes) -> None:
        if tenant_queue in self.parts:
            add_count(self.open, tenant_queue[: lane_keys.QUEUE_BYTES], self._open_in(tenant_queue))
            self.link(tenant_queue)

    def _open_in(self, tenant_queue: bytes) -> int:
        if tenant_queue not in self.open_by_tenant_queue:
            add_count(
                self.open_by_tenant_queue,
                tenant_queue,
                sum(self._counts[lane] for lane in self.parts.get(tenant_queue, ())),
            )
        return self.open_by_tenant_queue.get(tenant_queue, 0)


class LimitedTree(Tree):
    """A separate tree for many lanes that one limit blocks, so that all of them can be throttled with one flag.

    The limit belongs to a handler, or to a concurrency key with one value of `concurrency_limit`.
    """

    def __init__(
        self, counts: dict[bytes, int], throttled: dict[bytes, int], slot: int, concurrency_limit: int
    ) -> None:
        super().__init__(counts, throttled)
        # The number that identifies the limit; see limits.py.
        self.slot = slot
        # The limit that the jobs set for their concurrency key, or 0 if the limit is a handler's.
        self.concurrency_limit = concurrency_limit
        # True while the limit is known to be exhausted. Leases then skip the whole tree.
        self.is_throttled = False
        # All non-empty lanes of this tree, including throttled ones, and their number by queue.
        self.lanes: set[bytes] = set()
        self.queues: dict[bytes, int] = {}
