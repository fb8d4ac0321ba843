"""Sorted trees of the lanes that can be leased from: queue, priority, tenant, and the rest of the lane."""

from bisect import bisect_left
from collections.abc import Sequence

from raftsched.model.sums import add_count
from raftsched.store.executions.columns import ranges
from raftsched.store.queues import lane_keys

# The length of a prefix's parent in the tree, by the prefix's own length.
PARENT_BYTES = {
    lane_keys.LANE_BYTES: lane_keys.TENANT_QUEUE_BYTES,
    lane_keys.TENANT_QUEUE_BYTES: lane_keys.PRIORITY_PREFIX_BYTES,
    lane_keys.PRIORITY_PREFIX_BYTES: lane_keys.QUEUE_BYTES,
}
# Removing one item from a longer list costs more than finding it.
_LONG = 2_000


class Tree:
    """Lanes that are neither empty nor parked, by the prefixes that they have in common."""

    def __init__(self, counts: dict[bytes, int], throttled: dict[bytes, int]) -> None:
        # Shared by all trees.
        self._counts, self._throttled = counts, throttled
        # Executions whose lanes and shares are not parked, by queue.
        self.open: dict[bytes, int] = {}
        # Executions whose lanes are not parked, by share. A share is counted here from its first parking on.
        self.open_by_tenant_queue: dict[bytes, int] = {}
        # For each prefix, sorted: the next longer prefixes of its lanes that are neither empty nor parked.
        self.parts: dict[bytes, list[bytes]] = {}

    def link(self, prefix: bytes) -> None:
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
        """The prefixes have one length. A lease empties neighbours, so a long list closes up only once."""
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
                for first, count in reversed(ranges(sorted(places))):
                    del self.parts[parent][first : first + count]
                if not self.parts[parent]:
                    emptied.append(parent)
            for parent in emptied:
                del self.parts[parent]
            prefixes = emptied

    def change_open(self, tenant_queue: bytes, by: int) -> None:
        """Changes the count of executions in the share's lanes that are not parked."""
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
    """Lanes of one handler, or of one concurrency key and the same limit of it; the limit has the number `slot`."""

    def __init__(
        self, counts: dict[bytes, int], throttled: dict[bytes, int], slot: int, concurrency_limit: int
    ) -> None:
        super().__init__(counts, throttled)
        self.slot = slot
        # 0: a handler's.
        self.concurrency_limit = concurrency_limit
        self.is_throttled = False
        # All lanes, parked ones too, and their number by queue.
        self.lanes: set[bytes] = set()
        self.queues: dict[bytes, int] = {}
