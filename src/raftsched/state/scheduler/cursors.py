"""Keeps the position of each window of tenants (candidates.py), so that a lease continues after the previous one.

A cursor exists only while its priority has ready executions. Changed cursors are written once for each commit, so
one that comes and goes in between is never written.

A worker group that cannot run everything has its own cursors. With shared ones, a group would keep advancing them past
tenants and lanes that only another group can serve.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial

from raftsched.model.handler_sets import DIGEST_BYTES, HandlerSet
from raftsched.store.queues.ready_blocks import CURSOR_BYTES, CURSOR_KEY
from raftsched.store.writer import Writer

# The priority over whose tenants a cursor runs, as (suspicion, queue id, rank).
Scope = tuple[int, int, int]
# A worker group is identified by the digest of its handlers. The groups that can run everything in a scope use this
# value instead, and so share their cursors.
SHARED = bytes(DIGEST_BYTES)
# Within a scope and a worker group, each cursor is stored under one of these, its *owner*; see `Window.cursors`.
LAST, USED = -1, -2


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
        return self._cursors[scope].get(group, {}) if scope in self._cursors else {}

    def move(
        self, scope: Scope, group: bytes, moved: Mapping[int, int], serving: Callable[[], Iterable[HandlerSet]]
    ) -> None:
        """Stores a worker group's `moved` cursors, by owner. They must include LAST.

        When a group stores its first cursors in a scope, the cursors of groups that no longer serve the queue are
        deleted. `serving` returns the groups that still do.
        """
        groups = self._cursors.setdefault(scope, {})
        if group not in groups:
            for gone in groups.keys() - {SHARED, *(handlers.digest for handlers in serving())}:
                self._changed(scope, gone, groups.pop(gone))
        groups.setdefault(group, {}).update(moved)
        self._changed(scope, group, moved)

    def forget(self, scope: Scope) -> None:
        for group, cursors in self._cursors.pop(scope).items() if scope in self._cursors else ():
            self._changed(scope, group, cursors)

    @contextmanager
    def preserved(self) -> Iterator[None]:
        """Keeps all cursors while the ready queues load, although a priority may be empty for a moment."""
        cursors, self._cursors = self._cursors, {}
        yield
        self._cursors = cursors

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
