"""Isolates suspects: executions that may have crashed their workers.

Each crash raises the *suspicion* of the executions that the worker had leased (model/suspicion.py). The higher it is,
the fewer suspects may share a worker; at the highest, ALONE, a suspect runs on an otherwise empty worker. Each
suspicion has a separate ready queue, and one lease contains executions of one suspicion only.

The ready queues of parents with the flag BORROWS are kept here too, and offer one execution for each lease.
"""

from collections.abc import Callable, Container, Iterator, Mapping, Sequence

from raftsched.model.handler_sets import HandlerSet
from raftsched.model.suspicion import ALONE, BORROWS, group_size, is_suspect
from raftsched.state.scheduler.queues import Queues
from raftsched.state.scheduler.ready import ReadyQueue
from raftsched.store import keys, rows
from raftsched.store.executions.writing import Executions
from raftsched.store.writer import Writer

# A suspect that must run alone goes only to a session that was renewed within this time. If the worker were already
# dead, the suspect would be blamed wrongly.
RENEWED_WITHIN_MS = 1_000
# A worker that is reserved for a suspect gets no other work until its leases have ended. The only worker of its group
# is not reserved while it has a lease older than this: that lease may never end, and the queue would stand still.
LONG_RUN_MS = 60_000


class Suspects:
    """The ready queues of suspects, and the number of suspects that each session has leased.

    Commands change it on the core thread. The object is falsy while there is no suspect, so that an ordinary lease
    needs only that one test.

    Invariant: `_leased` equals the totals over the stored leases of suspects.
    """

    def __init__(
        self,
        writer: Writer,
        new_ready: Callable[[int], ReadyQueue],
        queues: Queues,
        sessions: Mapping[int, rows.SessionRow],
        executions: Executions,
    ) -> None:
        self._writer = writer
        self._new_ready = new_ready
        self._worker_groups = queues.worker_groups
        self._sessions = sessions
        # The ready queues by suspicion. Each is created on demand, and `trim` drops it once it is empty.
        self._ready: dict[int, ReadyQueue] = {}
        # By session and suspicion: the number of leased suspects. Holds no zeros and no empty dicts.
        self._leased: dict[int, dict[int, int]] = {}
        for key, value in writer.cursor(writer.tables.leases):
            column = rows.LeaseRow.unpack(value).executions
            (first_row,) = executions.get_all([column[: keys.ID_BYTES]])
            self.count_leased(
                keys.unpack_pair(key)[0], first_row[rows.EXECUTION_SUSPICION], len(column) // keys.ID_BYTES
            )

    def __bool__(self) -> bool:
        return bool(self._ready or self._leased)

    def trim(self) -> None:
        """Drops the ready queues that are empty. Call it only between entries."""
        if self._ready:
            self._ready = {suspicion: ready for suspicion, ready in self._ready.items() if any(ready.by_queue.values())}

    def ready(self, suspicion: int) -> ReadyQueue:
        """Returns the ready queue of one suspicion, which is created if necessary."""
        if suspicion not in self._ready:
            self._ready[suspicion] = self._new_ready(suspicion)
        return self._ready[suspicion]

    def all_ready(self) -> list[ReadyQueue]:
        """Returns the ready queues in order of suspicion."""
        return [self._ready[suspicion] for suspicion in sorted(self._ready)]

    def by_queue(self) -> dict[str, int]:
        """Returns the number of ready suspects by queue name."""
        counts: dict[str, int] = {}
        for ready in self._ready.values():
            for queue, count in ready.by_queue.items():
                counts[queue] = counts.get(queue, 0) + count
        return counts

    def ready_queues(self) -> list[ReadyQueue]:
        """Returns the ready queue of each suspicion. Thread-safe."""
        return list(self._ready.values())

    def wanted_by(self, queue: str, handlers: HandlerSet) -> int:
        """Returns how many suspects a worker group may ask for.

        A ready queue whose suspects all wait for a rate limit counts as one, so that a Lease is still proposed when the
        limit refills.
        """
        return sum(
            ready.leasable(queue, handlers) or ready.refill_ms(queue, handlers) is not None
            for ready in self._ready.values()
        )

    def forget_queues(self, names: Sequence[str]) -> None:
        for ready in self._ready.values():
            ready.forget_queues(names)

    def limits_eased(self, slots: Sequence[int]) -> None:
        for ready in self._ready.values():
            ready.limits_eased(slots)

    def unthrottle_refilled(self, now_ms: int) -> None:
        for ready in self._ready.values():
            ready.unthrottle_refilled(now_ms)

    def count_leased(self, session: int, suspicion: int, count: int) -> None:
        """Adds `count`, which may be negative, to a session's leased executions of that suspicion.

        Ignores non-suspects.
        """
        if not is_suspect(suspicion):
            return
        leased = self._leased.setdefault(session, {})
        leased[suspicion] = leased.get(suspicion, 0) + count
        if not leased[suspicion]:
            del leased[suspicion]
        if not leased:
            del self._leased[session]

    def any_leased_by(self, session: int) -> bool:
        return session in self._leased

    def runs_alone(self, session: int) -> bool:
        """Whether the session has leased a suspect that must run alone."""
        return ALONE in self._leased.get(session, ())

    def offers(self, session: int, now_ms: int) -> Iterator[tuple[ReadyQueue, int]]:
        """Yields each ready queue that an open session may lease from, with the most executions that it may take.

        A suspect that must run alone comes first, because a worker is rarely empty and the chance must be used. The
        others follow from the lowest suspicion up, since most executions of low suspicion did not cause the crash.
        """
        was_renewed_lately = now_ms - self._sessions[session].renewed_ms <= RENEWED_WITHIN_MS
        if ALONE in self._ready and was_renewed_lately and self._oldest_lease_ms(session) is None:
            yield self._ready[ALONE], 1
        leased = self._leased.get(session, {})
        for suspicion in sorted(self._ready.keys() - {ALONE}):
            capacity = 1 if suspicion & BORROWS else min(map(group_size, (suspicion, *leased))) - sum(leased.values())
            if capacity > 0:
                yield self._ready[suspicion], capacity

    def is_reserved_for_suspect(self, session: int, now_ms: int, ejected: Container[int]) -> bool:
        """Whether an open session should get no other work, so that it becomes empty and a suspect can run alone there.

        The newest session of a worker group is chosen, since it is most likely the worker that restarted after the
        crash. The result depends on which lanes this node has found blocked by limits, and that may differ between
        nodes. Only the lease planner may therefore act on it; the state machine must not.
        """
        alone = self._ready.get(ALONE)
        if alone is None:
            return False
        handlers, queues = self._worker_groups.handlers_of(session), self._sessions[session].queues
        for queue in queues:
            from_ms = alone.leasable_from_ms(queue, handlers)
            if from_ms is not None and from_ms <= now_ms and session == self._newest(queue, handlers, ejected):
                oldest_ms = self._oldest_lease_ms(session)
                has_stand_in = all(len(self._worker_groups.members(served, handlers)) > 1 for served in queues)
                return has_stand_in or oldest_ms is None or now_ms - oldest_ms < LONG_RUN_MS
        return False

    def _newest(self, queue: str, handlers: HandlerSet, ejected: Container[int]) -> int:
        """An ejected worker might not be allowed to run the suspect, so any other is preferred."""
        if (newest := self._worker_groups.newest(queue, handlers)) not in ejected:
            return newest
        return max((one for one in self._worker_groups.members(queue, handlers) if one not in ejected), default=newest)

    def _oldest_lease_ms(self, session: int) -> int | None:
        cursor, prefix = self._writer.cursor(self._writer.tables.leases), keys.pack_id(session)
        if cursor.set_range(prefix) and cursor.key().startswith(prefix):
            return rows.LeaseRow.unpack(cursor.value()).leased_ms
        return None
