"""Tracks how many slots each worker has, and how many executions it has leased."""

from raftsched.store import keys, rows
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta.meta_keys import META_SESSION_SLOTS
from raftsched.store.writer import Writer


class Occupancy:
    """The slots and leases of the open sessions. Commands change it on the core thread.

    `slots` and `leased` have the same items on all replicas, but not in the same order. Neither holds zeros.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        # By session: how many handlers its worker can run at once. Absent if that is unknown, or the worker is paused.
        self.slots: dict[int, int] = {
            keys.unpack_id(key.removeprefix(META_SESSION_SLOTS)): keys.unpack_small_id(value)
            for key, value in with_prefix(writer, writer.tables.meta, META_SESSION_SLOTS)
        }
        # By session: the executions in its lease blocks. With prefetch, they can outnumber its slots.
        self.leased: dict[int, int] = {}
        for key, value in writer.cursor(writer.tables.leases):
            self.count_leased(keys.unpack_pair(key)[0], len(rows.LeaseRow.unpack(value).executions) // keys.ID_BYTES)

    def set_slots(self, session: int, slots: int) -> None:
        """Stores the slots of an open session. Call it with 0 when the session ends."""
        if slots == self.slots.get(session, 0):
            return
        key = META_SESSION_SLOTS + keys.pack_id(session)
        if slots:
            self.slots[session] = slots
            self._writer.put(self._writer.tables.meta, key, keys.pack_small_id(slots))
        else:
            del self.slots[session]
            self._writer.delete(self._writer.tables.meta, key)

    def count_leased(self, session: int, count: int) -> None:
        """Adds `count`, which may be negative, to a session's leased executions."""
        if total := self.leased.get(session, 0) + count:
            self.leased[session] = total
        else:
            self.leased.pop(session, None)
