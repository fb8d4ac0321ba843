"""Keeps the position of each round-robin, so that a lease continues where the previous one stopped.

A cursor exists only while its queue, priority or tenant queue has ready executions. Changed cursors are written once
for each commit, so one that comes and goes in between is never written.

A worker group that cannot run everything has its own cursors. With shared ones, a group would keep advancing them past
tenants and lanes that only another group can serve.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial

from raftsched.model.handler_sets import DIGEST_BYTES, HandlerSet
from raftsched.store.queues.ready_blocks import CURSOR_BYTES, CURSOR_KEY
from raftsched.store.writer import Writer

# A suspicion, a queue, and the rank of a priority or WHOLE_QUEUE.
Scope = tuple[int, int, int]
WHOLE_QUEUE = 0
# Takes the place of a digest for all worker groups that can run everything in the scope.
SHARED = bytes(DIGEST_BYTES)
# The *owner* of a cursor is a tenant, whose cursor is the id of the lane served last, or one of these two. LAST is the
# tenant of a priority, or the lower priority of a queue, that was served last. USED is how much of its quantum that
# tenant has had (0 for all of it), or how many executions the queue has leased since.
LAST, USED = -1, -2
# A group that has gone keeps its cursors while it has more than this. They then go one by one, with their tenants.
MOST_DROPPED = 10_000


class Cursors:
    """The table `ready_cursors`, with a complete copy in memory. Invariant: they differ only in `_unwritten`."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        # By scope, digest of the worker group, and owner.
        self._cursors: dict[Scope, dict[bytes, dict[int, int]]] = {}
        # By scope and digest: the owners whose cursors were changed or removed.
        self._unwritten: dict[tuple[Scope, bytes], set[int]] = {}
        for key, value in writer.cursor(writer.tables.ready_cursors):
            suspicion, queue, rank, group, owner = CURSOR_KEY.unpack(key)
            self._cursors.setdefault((suspicion, queue, rank), {}).setdefault(group, {})[owner] = int.from_bytes(value)

    def get(self, scope: Scope, group: bytes) -> Mapping[int, int]:
        return self._cursors.get(scope, {}).get(group, {})

    def move(
        self, scope: Scope, group: bytes, moved: Mapping[int, int], serving: Callable[[], Iterable[HandlerSet]]
    ) -> None:
        """Stores cursors, which include LAST. A group's first ones replace those of groups that are not `serving`."""
        groups = self._cursors.setdefault(scope, {})
        if group not in groups:
            for gone in groups.keys() - {SHARED, *(handlers.digest for handlers in serving())}:
                if len(groups[gone]) <= MOST_DROPPED:
                    self._changed(scope, gone, groups.pop(gone))
        groups.setdefault(group, {}).update(moved)
        self._changed(scope, group, moved)

    def forget_tenants(self, scope: Scope, tenants: Collection[int]) -> None:
        for group, cursors in self._cursors.get(scope, {}).items():
            self._changed(scope, group, [tenant for tenant in tenants if cursors.pop(tenant, None) is not None])

    def forget(self, scope: Scope) -> None:
        for group, cursors in self._cursors.pop(scope, {}).items():
            self._changed(scope, group, cursors)

    def _changed(self, scope: Scope, group: bytes, owners: Collection[int]) -> None:
        if owners:
            self._unwritten.setdefault((scope, group), set()).update(owners)
            self._writer.defer(self._write)

    def _write(self) -> None:
        writer, table = self._writer, self._writer.tables.ready_cursors
        values, removed = {}, []
        for (scope, group), owners in self._unwritten.items():
            cursors, key_of = self.get(scope, group), partial(CURSOR_KEY.pack, *scope, group)
            for owner in sorted(owners):
                if owner in cursors:
                    values[key_of(owner)] = cursors[owner].to_bytes(CURSOR_BYTES)
                else:
                    removed.append(key_of(owner))
        self._unwritten.clear()
        with writer.uncounted():
            writer.put_many(table, list(values), list(values.values()))
            writer.delete_many(table, [key for key, _ in writer.get_many(table, removed)])
