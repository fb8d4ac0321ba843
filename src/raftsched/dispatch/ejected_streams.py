"""Chooses the streams of ejected workers (state/scheduler/outliers.py) that ask for executions in the next round.

Such a worker never counts as having room. It gets a probe before the other workers are served, and of its other
handlers it gets what they leave.
"""

from collections.abc import Callable, Container, Mapping

from raftsched.dispatch.ports import MachineViews
from raftsched.dispatch.stream_groups import Group
from raftsched.model.handler_sets import HandlerSet
from raftsched.state.scheduler import ejected_offers
from raftsched.state.scheduler.outliers import next_probe_ms
from raftsched.store.queues.outlier_rows import Pool

# Whether a time has come (0: now, None: unknown). It also has the planner woken at that time.
IsDue = Callable[[int | None], bool]


def due_probe(
    machine: MachineViews, session: int, offered: HandlerSet, coming: Container[Pool], is_due: IsDue
) -> Pool | None:
    """Returns the pool from which the session should get a probe now. The round fires jobs of the pools in `coming`."""
    due = []
    for pool, ejection in machine.ejections[session].items():
        if pool.handler in offered and (machine.ready_by_queue.get(pool.queue) or pool in coming):
            handlers = ejected_offers.only(offered, pool.handler)
            if is_due(next_probe_ms(ejection, machine.ready_since_ms(pool.queue))) and (
                pool in coming
                or machine.leasable(pool.queue, handlers)
                or is_due(machine.refill_ms(pool.queue, handlers))
            ):
                due.append((ejection.probe_ms, pool))
    return min(due)[1] if due else None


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
