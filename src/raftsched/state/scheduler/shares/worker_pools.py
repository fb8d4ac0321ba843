"""Groups sessions into worker pools, whose slots are shared as one resource.

A *worker pool* is the set of sessions with the same queues and handlers. What a tenant holds in one pool does not count
against it in another, where only other handlers or queues may run.
"""

import hashlib
from collections.abc import Callable, Iterable, Mapping
from itertools import repeat

from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import SESSION_SLOTS_MAX
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.state.scheduler.occupancy import Occupancy
from raftsched.state.scheduler.worker_groups import WorkerGroups
from raftsched.store import arrays, rows
from raftsched.store.arrays import Ints, Mask


class WorkerPools:
    """A pool's id is an even hash of its queues and handlers. Only the core thread uses this class.

    If the workers keep separate slots for some handlers (occupancy.py), those form a second pool, with the next id.
    """

    def __init__(self, sessions: Mapping[int, rows.SessionRow], groups: WorkerGroups, occupancy: Occupancy) -> None:
        self._sessions, self._groups, self._occupancy = sessions, groups, occupancy
        # The pool of each open session, and the reverse. No set is empty.
        self._pools: dict[int, int] = {}
        self._members: dict[int, set[int]] = {}
        self._has_moved = False
        # Whether a session has handlers that outlast their leases. `Accounts` sets it.
        self.has_stopping: Callable[[int], bool] = lambda _session: False
        for session in sessions:
            self.join(session)
        groups.on_join = self.join

    def join(self, session: int) -> None:
        """Moves a session to its pool. Call it when the session's separate slots have changed."""
        separate = self._occupancy.slot_pools.get(session)
        parts = [self._groups.handlers_of(session).digest, separate.handlers.digest if separate else b""]
        parts += [queue.encode() for queue in sorted(set(self._sessions[session].served_queues))]
        pool = 2 * int.from_bytes(hashlib.blake2b(b"\0".join(parts), digest_size=7).digest())
        if self._pools.get(session) != pool:
            self.leave(session)
            self._pools[session] = pool
            self._members.setdefault(pool, set()).add(session)

    def leave(self, session: int) -> None:
        if (pool := self._pools.pop(session, None)) is not None:
            self._has_moved |= session in self._occupancy.leased or self.has_stopping(session)
            self._members[pool].remove(session)
            if not self._members[pool]:
                del self._members[pool]

    def take_moved(self) -> bool:
        """Returns whether leased executions may have moved to another pool since the last call."""
        has_moved, self._has_moved = self._has_moved, False
        return has_moved

    def of_lease(self, session: int, handlers: HandlerSet) -> int:
        """Returns the pool whose slots a lease for these of the session's handlers fills."""
        separate = self._occupancy.slot_pools.get(session)
        return self._pools[session] + bool(separate and handlers.names and separate.handlers.has_all(handlers.names))

    def of_sessions(self, sessions: Iterable[int]) -> set[int]:
        """Returns the sessions' pools, without their second pools."""
        return {*map(self._pools.__getitem__, sessions)}

    def of_executions(self, sessions: Ints, profiles: ProfileColumns) -> Ints:
        if len(self._members) == 1:
            pools = arrays.ints([*self._members]).repeat(len(sessions))
        else:
            distinct = arrays.distinct(sessions)
            pools = arrays.ints([self._pools[session] for session in distinct.tolist()])[
                distinct.searchsorted(sessions)
            ]
        for _, own in arrays.positions_by_value(pools) if self._occupancy.slot_pools else ():
            if separate := self._occupancy.slot_pools.get(sessions.item(own[0])):
                pools[own] += _is_among(profiles.take(own), separate.handlers)
        return pools

    def slots(self, pool: int) -> int:
        """Returns the slots of a pool. A session that has not stated its slots counts with what it has leased."""
        members, occupancy = self._members[pool - pool % 2], self._occupancy
        if pool % 2:
            return sum([occupancy.slot_pools[session].slots for session in members])
        return sum(map(occupancy.slots.get, members, map(occupancy.leased.get, members, repeat(0))))

    @property
    def are_several(self) -> bool:
        return len(self._members) > 1 or bool(self._occupancy.slot_pools)

    def groups_with_room(self, queue: str) -> list[HandlerSet]:
        """Returns the handlers of those worker groups of a queue in which a worker has a free slot."""
        groups, leased, slots = self._groups, self._occupancy.leased, self._occupancy.slots
        return [
            handlers
            for handlers in groups.serving(queue)
            if any(leased.get(session, 0) < slots.get(session, 0) for session in groups.members(queue, handlers))
        ]

    def has_stated_slots(self, session: int) -> bool:
        return session in self._occupancy.slots

    def prefetches(self, sessions: Ints) -> Mask:
        """Returns whether each session has leased more executions than it has slots."""
        distinct, leased, slots = arrays.distinct(sessions), self._occupancy.leased, self._occupancy.slots
        surplus = arrays.ints([leased[one] - slots.get(one, SESSION_SLOTS_MAX) for one in distinct.tolist()])
        return surplus[distinct.searchsorted(sessions)] > 0


def _is_among(profiles: ProfileColumns, handlers: HandlerSet) -> Ints:
    return profiles.each(lambda traits: traits.source.handler in handlers)
