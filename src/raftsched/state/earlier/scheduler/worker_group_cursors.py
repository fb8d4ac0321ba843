"""Stores the round-robin cursors of the worker groups that lack a handler for some of their queue's executions.

A cursor says which priority, tenant or lane was served last. Each such group needs its own cursors. With shared
cursors, one group would keep advancing them past tenants and lanes that only another group can serve. The values have
the layout of ordinary cursors (store/queues/limit_rows.py). `ReadyLanes` removes them when their queue or tenant queue
becomes empty.
"""

from collections.abc import Iterable

from raftsched.model.handler_sets import DIGEST_BYTES, HandlerSet
from raftsched.store.queues import lane_keys
from raftsched.store.writer import Writer


class WorkerGroupCursors:
    """The table of the worker groups' cursors, with a complete copy in memory.

    `ReadyLanes` changes it on the core thread. Invariant: memory and table hold the same cursors.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._table = writer.tables.worker_group_cursors
        # The cursors by queue, then by prefix (queue, priority or tenant queue), then by the digest of the group's
        # handlers.
        self._cursors: dict[bytes, dict[bytes, dict[bytes, bytes]]] = {}
        for key, cursor in writer.cursor(self._table):
            self._at(key[:-DIGEST_BYTES])[key[-DIGEST_BYTES:]] = cursor

    def __bool__(self) -> bool:
        return bool(self._cursors)

    def get(self, handlers: HandlerSet, prefix: bytes) -> bytes:
        """Returns a group's cursor at a prefix, or b"" if it has none."""
        return self._cursors.get(prefix[: lane_keys.QUEUE_BYTES], {}).get(prefix, {}).get(handlers.digest, b"")

    def put(self, handlers: HandlerSet, prefix: bytes, cursor: bytes, serving: Iterable[HandlerSet]) -> None:
        """Stores a group's cursor. `serving` has the handlers of each group that now serves the queue.

        When a group stores its first cursor at a prefix, the cursors there of groups outside `serving` are deleted.
        """
        by_digest = self._at(prefix)
        if handlers.digest not in by_digest:
            for digest in sorted(by_digest.keys() - {worker_group.digest for worker_group in serving}):
                del by_digest[digest]
                self._writer.delete(self._table, prefix + digest)
        if by_digest.get(handlers.digest) != cursor:
            by_digest[handlers.digest] = cursor
            self._writer.put(self._table, prefix + handlers.digest, cursor)

    def forget(self, prefix: bytes) -> None:
        """Removes the cursors of all groups at one prefix."""
        for digest in sorted(self._cursors.get(prefix[: lane_keys.QUEUE_BYTES], {}).pop(prefix, ())):
            self._writer.delete(self._table, prefix + digest)

    def forget_queue(self, queue: bytes) -> None:
        for prefix in sorted(self._cursors.get(queue, ())):
            self.forget(prefix)
        self._cursors.pop(queue, None)

    def _at(self, prefix: bytes) -> dict[bytes, bytes]:
        return self._cursors.setdefault(prefix[: lane_keys.QUEUE_BYTES], {}).setdefault(prefix, {})
