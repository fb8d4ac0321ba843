"""Shows each worker group only the lanes that its handlers can run.

A worker group that can run everything that is ready in a queue, and is not restricted to one namespace, leases from the
queue's complete set of lanes. Any other group gets a filtered copy, called a view, so that a lease never scans a
backlog that it cannot take. A view is only a cache: a replica that builds it later grants the same leases.

A queue is identified by its *prefix*: its interned id, with which the key of each of its lanes begins.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import compress

from raftsched.model.handler_sets import HandlerSet
from raftsched.state.earlier.scheduler.lanes import Lanes
from raftsched.state.memory.catalog import Catalog
from raftsched.state.scheduler.worker_groups import WorkerGroups
from raftsched.store import keys
from raftsched.store.queues import lane_keys


class _Queue:
    """The non-empty lanes of one queue by handler, and the worker groups' views of them.

    `WorkerGroupLanes` changes it.
    """

    __slots__ = ("lanes", "names", "views")

    def __init__(self) -> None:
        # The names of the handlers that have ready executions, by their 4-byte ids.
        self.names: dict[bytes, str] = {}
        # The non-empty lanes, by the name of their handler. No set is empty.
        self.lanes: dict[str, set[bytes]] = {}
        # By the worker group's handlers. A view is built when the group first needs it.
        self.views: dict[HandlerSet, Lanes] = {}


class WorkerGroupLanes:
    """Keeps the complete set of lanes, `whole`, and the worker groups' views consistent.

    `ReadyLanes` changes it on the core thread. Invariant: each lane in a view has the same count there as in `whole`.
    Each view finds out separately which lanes are *throttled*, that is blocked by a limit.
    """

    def __init__(self, whole: Lanes, catalog: Catalog, worker_groups: WorkerGroups) -> None:
        self._whole = whole
        self._catalog = catalog
        self._worker_groups = worker_groups
        # By queue prefix. Invariant: a queue is present exactly while it has a ready execution.
        self._queues: dict[bytes, _Queue] = {}
        # The keys of `_queues` that have views, so that iteration skips all other queues.
        self._with_views: set[bytes] = set()

    def change(self, prefix: bytes, changes: Iterable[tuple[bytes, int]]) -> None:
        """Applies (lane, change of count) pairs to the queue `prefix` and to its views.

        All changes have the same sign.
        """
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
        """Whether a queue has a ready execution, throttled or not."""
        return prefix in self._queues

    def all_lanes(self) -> Iterator[bytes]:
        """Returns the non-empty lanes of all queues, in no particular order."""
        return (lane for queue in self._queues.values() for lanes in queue.lanes.values() for lane in lanes)

    def by_handler(self, prefix: bytes) -> Mapping[str, Collection[bytes]]:
        """Returns a queue's non-empty lanes by handler name.

        Other threads may call it, but must copy a set to iterate it.
        """
        queue = self._queues.get(prefix)
        return queue.lanes.copy() if queue is not None else {}

    def seen_by(self, prefix: bytes, handlers: HandlerSet) -> Lanes:
        """Returns the lanes from which workers with these handlers lease a queue's executions.

        Builds a view if one is needed, and at the same time drops the views of groups that no longer serve the queue.
        """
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
