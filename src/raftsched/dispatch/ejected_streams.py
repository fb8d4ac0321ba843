"""Chooses the streams of ejected workers (state/scheduler/worker_circuits.py) that ask for work in the next round.

Such a worker never counts as having room. Once the other workers have had a series of successes, it gets a probe
before they are served. Any other probe, and the work of its other handlers, comes from what they leave. A queue's
backlog may consist of jobs that nobody can start, and the worker would otherwise fail each new job beside idle workers.
"""

import math
from collections.abc import Callable, Container, Mapping

from raftsched.dispatch.ports import MachineViews
from raftsched.dispatch.stream_groups import Group, Stream
from raftsched.state.scheduler import ejected_offers
from raftsched.store.queues.circuit_rows import Circuit, HandlerPool

# A plan looks at this many streams of ejected workers, which take turns.
EXAMINED_AT_ONCE = 16
# Once a probe is overdue by _OVERDUE_MS, the other nodes leave its work for _LEFT_S, at most every _LEFT_EVERY_S.
_OVERDUE_MS, _LEFT_S, _LEFT_EVERY_S = 1_000, 0.1, 3.0
# A probe need not wait for successes of the other workers once its queue has had a backlog for this long.
_BACKLOG_MS = 1_500
# Whether a time has come (0: now, None: unknown). It also has the planner woken at that time.
IsDue = Callable[[int | None], bool]


def _next_probe_ms(ejection: Circuit, ready_since_ms: int | None) -> int | None:
    """Returns when the next probe is due, given since when the queue's oldest execution, if any, is ready."""
    beside_backlog_ms = ready_since_ms and max(ejection.earliest_lease_ms, ready_since_ms + _BACKLOG_MS)
    return min(filter(None, (beside_backlog_ms, ejection.spaced_probe_ms)), default=None)


def due_probe(
    machine: MachineViews, session: int, group: Group, coming: Container[HandlerPool], is_due: IsDue
) -> tuple[HandlerPool | None, bool]:
    """Returns the pool from which the session should get a probe now, and whether before the other workers.

    The round fires jobs of the pools in `coming`.
    """
    due, offered = [], group.handlers
    for pool, ejection in machine.ejections[session].items():
        if pool.handler in offered and (machine.ready_by_queue.get(pool.queue) or pool in coming):
            handlers = ejected_offers.only(offered, pool.handler)
            backlog_since_ms = None if group.has_rivals else machine.ready_since_ms(pool.queue)
            if is_due(_next_probe_ms(ejection, backlog_since_ms)) and (
                pool in coming
                or machine.leasable(pool.queue, handlers)
                or is_due(machine.refill_ms(pool.queue, handlers))
            ):
                due.append((ejection.earliest_lease_ms, pool, ejection.spaced_probe_ms is not None))
    return min(due)[1:] if due else (None, False)


def leftover(machine: MachineViews, session: int, group: Group, claimed: Mapping[str, int], is_due: IsDue) -> int:
    """Returns how many executions the session can run and no other worker of this round has claimed."""
    unclaimed = {
        queue: n for queue in group.queues if (n := machine.ready_by_queue.get(queue, 0) - claimed.get(queue, 0)) > 0
    }
    return sum(
        min(unclaimed[queue], machine.leasable(queue, handlers) + machine.suspects_for(queue, handlers))
        or is_due(machine.refill_ms(queue, handlers))
        for handlers, own in ejected_offers.remaining(group.handlers, machine.ejections[session], [*unclaimed])
        for queue in own
        if not machine.has_suspects() or is_due(machine.leasable_from_ms(session, queue))
    )


class OverdueProbes:
    """Makes this node leave work briefly to an ejected worker on another node.

    Without a backlog, a node may lease each job before the other nodes learn of it. Their ejected workers would then
    never get a probe, and so never recover.
    """

    def __init__(self, machine: MachineViews, streams: Mapping[int, Stream]) -> None:
        self._machine = machine
        # This node's streams by session. The planner changes it.
        self._streams = streams
        # For each pool, a session whose probe was overdue at the monotonic time `_searched_s`.
        self._overdue: dict[HandlerPool, int] = {}
        self._searched_s = -math.inf
        # When this node last began to leave work.
        self._left_s = -math.inf

    def left_until_s(self, group: Group, coming: Container[HandlerPool], now_s: float) -> float:
        """Returns the time before which the group should not lease, which is usually in the past."""
        machine = self._machine
        if now_s - self._searched_s >= _OVERDUE_MS / 1_000:
            each = ((pool, session) for session, pools in machine.ejections.items() for pool in pools)
            self._overdue, self._searched_s = dict(one for one in each if self._is_overdue(*one)), now_s
        for pool, session in self._overdue.items():
            if pool.queue in group.queues and pool.handler in group.handlers and self._is_overdue(pool, session):
                handlers = ejected_offers.only(machine.handlers_of(session), pool.handler)
                if pool in coming or machine.leasable(pool.queue, handlers):
                    self._left_s = now_s if now_s - self._left_s >= _LEFT_EVERY_S else self._left_s
                    return self._left_s + _LEFT_S
        return -math.inf

    def _is_overdue(self, pool: HandlerPool, session: int) -> bool:
        machine, stream = self._machine, self._streams.get(session)
        if (ejection := machine.ejections.get(session, {}).get(pool)) is None or (stream and stream.limit > 0):
            return False
        due_ms = ejection.spaced_probe_ms
        has_free_slot = machine.occupancy.leased.get(session, 0) < machine.occupancy.slots.get(session, 0)
        return has_free_slot and due_ms is not None and machine.now_ms - due_ms >= _OVERDUE_MS
