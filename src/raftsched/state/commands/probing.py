"""Chooses the executions with which a lease probes an ejected worker (scheduler/outliers.py).

The head of the queue would be a poor probe. It is usually a retry of what this worker has failed, and would lose all
its attempts to probes. Or it is a bad job, which would hide the worker's recovery. So a probe is one of the executions
that have failed least, but no last retry, and tenants take turns.
"""

from collections.abc import Callable

from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.rules.executions import usual_failures
from raftsched.state.scheduler.limits import handler_slot, lane_slots
from raftsched.state.scheduler.outliers import earliest_lease_ms
from raftsched.state.scheduler.selection import Taker
from raftsched.store import arrays
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues.limit_rows import EXECUTION, content_at
from raftsched.store.queues.outlier_rows import HandlerPool

# A probe is one of this many executions that are next, and that their limits and concurrency keys admit together.
_CANDIDATES = 256
# An ejected worker gets the probe of an open circuit breaker only if the other workers have left it for this long.
# Several broken workers would otherwise fail all those probes, and keep the breaker open.
_UNCLAIMED_MS = 500


def take_probes(
    context: ApplyContext,
    session: int,
    pool: HandlerPool,
    queue: int,
    handlers: HandlerSet,
    fitting: Callable[[ExecutionBatch], int],
) -> ExecutionBatch | None:
    """Removes the probes that are due from the ready queue, and sets the time of the next.

    A partially ejected worker gets first attempts whose failure does no harm, as many as `fitting` allows.
    """
    outliers, now_ms = context.outliers, context.now_ms
    ejection = outliers.ejections.by_pool[pool][session]
    if now_ms < earliest_lease_ms(ejection) or not (found := _candidates(context, session, queue, handlers)):
        return None
    profiles = context.catalog.columns(found["profile"]).settings()
    baseline = context.limits.circuits.baselines.get(handler_slot(profiles[0].handler))
    is_first, has_retry = found["failures"] == 0, found["failures"] + 1 < [one.message.max_attempts for one in profiles]
    if ejection.gets_first_attempts and ejection.fill_ms <= now_ms:
        outliers.note_fill(session, pool, now_ms, baseline.mean_run_ms if baseline else 0)
        if new := found.where(is_first & has_retry & [not one.max_elapsed_ms for one in profiles]):
            return _take(context, new.part(0, fitting(new)))
    if now_ms < ejection.probe_ms:
        return None
    outliers.note_probe(session, pool, now_ms)
    # Usual failures happen on any worker and cannot show a recovery, so every second probe has them behind it.
    usual = usual_failures.of(baseline) if baseline and ejection.probes % 2 else 0
    is_due_to_succeed = (found["failures"] == usual) & ~is_first
    if not (found := found.where(is_due_to_succeed) or found.where(is_first | has_retry)):
        return None
    found = found.where(found["failures"] == found["failures"].min())
    tenants = context.catalog.columns(found["profile"])["tenant"]
    distinct = arrays.distinct(tenants)
    return _take(context, found.where(tenants == distinct[ejection.probes % len(distinct)]).part(0, 1))


def _candidates(context: ApplyContext, session: int, queue: int, handlers: HandlerSet) -> ExecutionBatch | None:
    ready = context.ready
    if not (selection := ready.select([queue], _CANDIDATES, handlers, Taker(session))).parts:
        return None
    found = context.executions.read(selection.ids_by_turn())
    ready.put_back(selection, found["profile"])
    if not handlers.takes_large and (large := found.where(found.payload_bytes > SMALL_PAYLOAD_MAX_BYTES)):
        ready.separate_large(large.ids, large["profile"], context.now_ms)
        return None
    if context.limits.breakers and context.limits.circuits.tripped:
        profiles = context.catalog.by_id(found["profile"].tolist())
        return found.take(arrays.ints([at for at, one in enumerate(profiles) if not _is_left_to_others(context, one)]))
    return found


def _is_left_to_others(context: ApplyContext, profile: Profile) -> bool:
    since_ms = context.now_ms - _UNCLAIMED_MS
    circuits = map(context.limits.circuits.tripped.get, lane_slots(profile.queue, profile.tenant, profile.handler))
    return any(one and one.opened_ms and content_at(one, since_ms) < EXECUTION for one in circuits)


def _take(context: ApplyContext, probes: ExecutionBatch) -> ExecutionBatch:
    for execution, profile in zip(probes.ids.tolist(), context.catalog.by_id(probes["profile"].tolist()), strict=True):
        context.ready.remove(execution, profile)
    context.ready.flush()
    return probes.take(probes.ids.argsort())
