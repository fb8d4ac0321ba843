"""The turns of crews that can run only a part of their queue.

Each has turns of its own. With shared turns, one crew would keep moving the turn past tenants and lanes that only
another crew can serve. The rows are as meta_keys.meta_cursor's, and last only while executions wait for their turn.
"""

from collections.abc import Iterable

from raftsched.model.handler_sets import DIGEST_BYTES, HandlerSet
from raftsched.store.queues import lane_keys
from raftsched.store.writer import Writer


class WorkerGroupCursors:
    """The table crew_turns, all of it in memory too."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._table = writer.tables.worker_group_cursors
        # By queue, prefix and the digest of the crew's handlers.
        self._cursors: dict[bytes, dict[bytes, dict[bytes, bytes]]] = {}
        for key, cursor in writer.cursor(self._table):
            self._at(key[:-DIGEST_BYTES])[key[-DIGEST_BYTES:]] = cursor

    def __bool__(self) -> bool:
        return bool(self._cursors)

    def get(self, handlers: HandlerSet, prefix: bytes) -> bytes:
        return self._cursors.get(prefix[: lane_keys.QUEUE_BYTES], {}).get(prefix, {}).get(handlers.digest, b"")

    def put(self, handlers: HandlerSet, prefix: bytes, cursor: bytes, serving: Iterable[HandlerSet]) -> None:
        """Keeps a crew's turn. A new row replaces the rows of crews that are no longer `serving` the queue."""
        by_digest = self._at(prefix)
        if handlers.digest not in by_digest:
            for digest in sorted(by_digest.keys() - {worker_group.digest for worker_group in serving}):
                del by_digest[digest]
                self._writer.delete(self._table, prefix + digest)
        if by_digest.get(handlers.digest) != cursor:
            by_digest[handlers.digest] = cursor
            self._writer.put(self._table, prefix + handlers.digest, cursor)

    def forget(self, prefix: bytes) -> None:
        """Removes all crews' turns at one prefix."""
        for digest in sorted(self._cursors.get(prefix[: lane_keys.QUEUE_BYTES], {}).pop(prefix, ())):
            self._writer.delete(self._table, prefix + digest)

    def forget_queue(self, queue: bytes) -> None:
        for prefix in sorted(self._cursors.get(queue, ())):
            self.forget(prefix)
        self._cursors.pop(queue, None)

    def _at(self, prefix: bytes) -> dict[bytes, bytes]:
        return self._cursors.setdefault(prefix[: lane_keys.QUEUE_BYTES], {}).setdefault(prefix, {})
