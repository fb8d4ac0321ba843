"""Estimates how many handler slots the workers of some queues have, which caps their demand during an overload.

An autoscaler divides the demand by one worker's slots, so this cap keeps the pool at its size. The number of leased
executions would not: prefetching raises it to several times the slots, and a node that starves its workers lowers it.

A worker need not state its slots, but it has at least as many as:

* the number that the cluster has stored
* the most free slots that it has offered to any one node, which is all of them when it starts or runs out of work
* its leased executions, unless it prefetches. This covers a worker that has been busy ever since it reconnected.
"""

from collections.abc import Iterable, Sequence

from raftsched.internal.v1.report_pb2 import WorkerSlots
from raftsched.state.machine import Machine
from raftsched.state.queries.cluster import get_worker
from raftsched.store.environment import View

# The range of GetDemandResponse.overload_cap. A worker may offer any credit.
_MAX_CAP = 2**32 - 1


def overload_cap(view: View, machine: Machine, queues: Iterable[str], reports: Sequence[WorkerSlots]) -> int:
    """Returns the slots of the workers that are not draining, and at least 1, so that an empty pool can start."""
    prefetching = {session for report in reports for session in report.prefetching}
    slots = 0
    for session in {one for queue in queues for one in machine.queues.worker_groups.sessions_of(queue)}:
        if (worker := get_worker(view, session)) is not None and not worker.row.draining:
            most_free = max(report.most_free.get(session, 1) for report in reports)
            most_free = max(most_free, machine.occupancy.slots.get(session, 0))
            slots += most_free if session in prefetching else max(most_free, worker.leased)
    return min(max(slots, 1), _MAX_CAP)
