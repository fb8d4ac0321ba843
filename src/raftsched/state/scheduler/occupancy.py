"""Tracks how many slots each worker has, and how many executions it has leased.

A worker may have a *slot pool*: a smaller number of its slots, to which some of its handlers are confined. Its pooled
and its other handlers are leased separately.
"""

from functools import lru_cache

from raftsched.internal.v1.command_pb2 import POOLING_POOLED, POOLING_UNSPECIFIED, Pooling
from raftsched.model.handler_sets import HandlerSet
from raftsched.state.memory.catalog import Catalog
from raftsched.store import keys, rows
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta.meta_keys import META_SESSION_POOL, META_SESSION_SLOTS
from raftsched.store.queues.handler_rows import SlotPoolRow
from raftsched.store.writer import Writer


class Occupancy:
    """The slots and leases of the open sessions. Commands change it on the core thread.

    `slots`, `slot_pools` and `leased` have the same items on all replicas, but not in the same order, and hold no
    zeros. The other fields may differ after a restart, so only the lease planner may act on them.
    """

    def __init__(self, writer: Writer, catalog: Catalog) -> None:
        self._writer = writer
        # By session: how many handlers its worker can run at once. Absent if that is unknown, or it takes no work.
        self.slots = {one: keys.unpack_small_id(value) for one, value in self._load(META_SESSION_SLOTS)}
        self.slot_pools = {one: SlotPoolRow.unpack(value) for one, value in self._load(META_SESSION_POOL)}
        # By session: the executions in its lease blocks. With prefetch, they can outnumber its slots.
        self.leased: dict[int, int] = {}
        # By session and token: the size of each lease block of pooled handlers.
        self.pooled: dict[int, dict[int, int]] = {}
        # By session: the token of its latest lease.
        self.last_tokens: dict[int, int] = {}
        # By session: when a lease last stopped at an execution that had failed on this worker.
        self.left_retry_ms: dict[int, int] = {}
        for key, value in writer.cursor(writer.tables.leases):
            (session, token), block = keys.unpack_pair(key), rows.LeaseRow.unpack(value)
            self.add_leased(session, token, size := len(block.executions) // keys.ID_BYTES)
            handlers = (catalog.profile(keys.pack_small_id(one)).message.handler for one in block.profiles)
            if session in self.slot_pools and self.slot_pools[session].handlers.names.issuperset(handlers):
                self.note_pooled(session, token, size)

    def _load(self, prefix: bytes) -> list[tuple[int, bytes]]:
        found = with_prefix(self._writer, self._writer.tables.meta, prefix)
        return [(keys.unpack_id(key.removeprefix(prefix)), value) for key, value in found]

    def set_slots(self, session: int, slots: int) -> None:
        if slots == self.slots.get(session, 0):
            return
        key = META_SESSION_SLOTS + keys.pack_id(session)
        if slots:
            self.slots[session] = slots
            self._writer.put(self._writer.tables.meta, key, keys.pack_small_id(slots))
        else:
            del self.slots[session]
            self._writer.delete(self._writer.tables.meta, key)

    def set_pool(self, session: int, pool: SlotPoolRow) -> None:
        self.slot_pools[session] = pool
        self._writer.put(self._writer.tables.meta, META_SESSION_POOL + keys.pack_id(session), pool.pack())

    def end(self, session: int) -> None:
        """Forgets a session that has no leases left."""
        self.set_slots(session, 0)
        if self.slot_pools.pop(session, None):
            self._writer.delete(self._writer.tables.meta, META_SESSION_POOL + keys.pack_id(session))
        self.pooled.pop(session, None)
        self.last_tokens.pop(session, None)
        self.left_retry_ms.pop(session, None)

    def narrow(self, session: int, handlers: HandlerSet, pooling: "Pooling") -> HandlerSet:
        """Returns the pooled or the other part of a session's `handlers`. Without a slot pool, that is all of them."""
        if pooling == POOLING_UNSPECIFIED or (pool := self.slot_pools.get(session)) is None:
            return handlers
        return _part_of(handlers, pool.handlers, is_pooled=pooling == POOLING_POOLED)

    def add_leased(self, session: int, token: int, count: int) -> None:
        """Counts a new lease block."""
        self.leased[session] = self.leased.get(session, 0) + count
        self.last_tokens[session] = token

    def note_pooled(self, session: int, token: int, count: int) -> None:
        self.pooled.setdefault(session, {})[token] = count

    def remove_leased(self, session: int, token: int, count: int) -> None:
        _subtract(self.leased, session, count)
        if token in self.pooled.get(session, ()):
            _subtract(self.pooled[session], token, count)


def _subtract(counts: dict[int, int], key: int, count: int) -> None:
    if left := counts[key] - count:
        counts[key] = left
    else:
        del counts[key]


@lru_cache(maxsize=256)
def _part_of(handlers: HandlerSet, pooled: HandlerSet, *, is_pooled: bool) -> HandlerSet:
    if is_pooled:
        names = frozenset(filter(handlers.__contains__, pooled.names))
    else:
        names = handlers.names | pooled.names if handlers.all_but else handlers.names - pooled.names
    all_but = handlers.all_but and not is_pooled
    return HandlerSet(names, all_but=all_but, namespace=handlers.namespace, takes_large=handlers.takes_large)
