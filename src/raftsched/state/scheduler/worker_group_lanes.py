"""The lanes of a queue as one crew sees them: only the lanes of its handlers.

A crew that can run everything that is ready uses the lanes of the whole queue. Any other crew gets a Lanes of its own,
so that a lease never walks past a backlog that it cannot take. Such a view is only a cache: a replica that builds it
later leases the same.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import compress

from raftsched.model.handler_sets import HandlerSet
from raftsched.state.memory.catalog import Catalog
from raftsched.state.scheduler.lanes import Lanes
from raftsched.state.scheduler.worker_groups import WorkerGroups
from raftsched.store import keys
from raftsched.store.queues import lane_keys


class _Queue:
    """A queue in which something is ready."""

    __slots__ = ("lanes", "names", "views")

    def __init__(self) -> None:
        # The handlers that have something ready: their names by key, and their lanes by name.
        self.names: dict[bytes, str] = {}
        self.lanes: dict[str, set[bytes]] = {}
        self.views: dict[HandlerSet, Lanes] = {}


class WorkerGroupLanes:
    """Keeps `whole`, which has all lanes, and the crews' views in step."""

    def __init__(self, whole: Lanes, catalog: Catalog, worker_groups: WorkerGroups) -> None:
        self._whole = whole
        self._catalog = catalog
        self._worker_groups = worker_groups
        self._queues: dict[bytes, _Queue] = {}
        self._with_views: set[bytes] = set()

    def change(self, prefix: bytes, changes: Iterable[tuple[bytes, int]]) -> None:
        """Adds ready executions to these lanes of a queue, or removes them from each."""
        queue = self._queues.get(prefix) or self._queues.setdefault(prefix, _Queue())
        if queue.views:
            changes = list(changes)
            names = [self._catalog.handler_name(int.from_bytes(lane[lane_keys.LANE_HANDLER])) for lane, _ in changes]
            for handlers, view in queue.views.items():
                seen: Iterable[tuple[bytes, int]] = compress(changes, map(handlers.__contains__, names))
                if handlers.namespace:
                    seen = (one for one in seen if self._catalog.namespace_of(one[0]) == handlers.namespace)
                view.change(prefix, seen)
        for lane in self._whole.change(prefix, changes):
            handler = lane[lane_keys.LANE_HANDLER]
            if (name := queue.names.get(handler)) is None:
                name = queue.names[handler] = self._catalog.handler_name(keys.unpack_small_id(handler))
                queue.lanes[name] = set()
            if lane not in (lanes := queue.lanes[name]):
                lanes.add(lane)
                continue
            lanes.remove(lane)
            if not lanes:
                del queue.lanes[name], queue.names[handler]
        if not queue.lanes:
            del self._queues[prefix]
            self._with_views.discard(prefix)

    def has_ready(self, prefix: bytes) -> bool:
        """Whether anything is ready in a queue, parked or not."""
        return prefix in self._queues

    def all_lanes(self) -> Iterator[bytes]:
        """The lanes in which something is ready, in no order."""
        return (lane for queue in self._queues.values() for lanes in queue.lanes.values() for lane in lanes)

    def by_handler(self, prefix: bytes) -> Mapping[str, Collection[bytes]]:
        """The lanes of a queue in which something is ready. Any thread, which must copy a set before it walks it."""
        queue = self._queues.get(prefix)
        return queue.lanes.copy() if queue is not None else {}

    def seen_by(self, prefix: bytes, handlers: HandlerSet) -> Lanes:
        """The lanes from which workers with these handlers lease a queue's executions."""
        queue = self._queues.get(prefix)
        if queue is None or (not handlers.namespace and handlers.has_all(queue.lanes)):
            return self._whole
        if handlers not in queue.views:
            serving = self._worker_groups.serving(self._catalog.queue_name(lane_keys.lane_queue(prefix)))
            queue.views = {others: queue.views[others] for others in serving if others in queue.views}
            view = queue.views[handlers] = Lanes()
            seen = sorted(lane for name, lanes in queue.lanes.items() if name in handlers for lane in lanes)
            if handlers.namespace:
                seen = [lane for lane in seen if self._catalog.namespace_of(lane) == handlers.namespace]
            view.change(prefix, [(lane, self._whole.counts[lane]) for lane in seen])
            self._with_views.add(prefix)
        return queue.views[handlers]

    def __iter__(self) -> Iterator[Lanes]:
        yield self._whole
        for prefix in self._with_views:
            yield from self._queues[prefix].views.values()
