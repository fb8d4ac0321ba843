"""Chooses the execution with which a lease probes an ejected worker (scheduler/outliers.py).

The head of the queue would be a poor probe. It is usually a retry of what this worker has failed, and would lose all
its attempts to probes. Or it is a bad job, which would hide the worker's recovery.
"""

from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.state.context import ApplyContext
from raftsched.state.scheduler.selection import Taker
from raftsched.store import arrays
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues.outlier_rows import Ejection

# A probe is one of this many executions that are next, and that their limits and concurrency keys admit together.
_CANDIDATES = 256


def take_probe(
    context: ApplyContext, session: int, queue: int, handlers: HandlerSet, ejection: Ejection
) -> ExecutionBatch | None:
    """Removes a probe from the ready queue: one of the executions that have failed least. Tenants take turns."""
    ready = context.ready
    if not (selection := ready.select([queue], _CANDIDATES, handlers, Taker(session))).parts:
        return None
    found = context.executions.read(selection.ids_by_turn())
    ready.put_back(selection, found["profile"])
    if not handlers.takes_large and (large := found.where(found.payload_bytes > SMALL_PAYLOAD_MAX_BYTES)):
        ready.separate_large(large.ids, large["profile"], context.now_ms)
        return None
    found = found.where(found["failures"] == found["failures"].min())
    tenants = context.catalog.columns(found["profile"])["tenant"]
    distinct = arrays.distinct(tenants)
    probe = found.where(tenants == distinct[ejection.probes % len(distinct)]).part(0, 1)
    ready.remove(probe.ids.item(), context.catalog.by_id([probe.first("profile")])[0])
    ready.flush()
    return probe
