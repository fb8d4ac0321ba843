"""Chooses the executions that an ejected worker gets: its probes and fills (outliers.py).

The head of the queue would be a poor probe. It is usually a retry of what this worker has failed, and would lose all
its attempts to probes. Or it is a bad job, which would hide the worker's recovery. So a probe is one of the executions
that have failed least, but no last retry, and tenants take turns.

The exception is a handler with usual failures (usual_failures.py), which happen on any worker and hide
a recovery. If its jobs usually fail twice, every second probe prefers a third attempt, even if that is the job's last.
"""

from collections.abc import Callable, Sequence

from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.state.context import ApplyContext
from raftsched.state.earlier.paces import usual_failures
from raftsched.state.earlier.paces.circuits import circuit_slots
from raftsched.state.earlier.paces.parts import circuits_of, outliers_of
from raftsched.state.memory.catalog import Profile
from raftsched.state.scheduler.limits import handler_slot
from raftsched.state.scheduler.selection import Taker
from raftsched.store import arrays
from raftsched.store.arrays import Mask
from raftsched.store.earlier.circuit_rows import Baseline
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues.circuit_rows import HandlerPool
from raftsched.store.queues.limit_rows import EXECUTION, content_at

# Probes and fills come from this many executions that are next, and that their limits and keys admit together.
_CANDIDATES = 256
# An ejected worker gets the probe of an open circuit breaker only if the other workers have left it for this long.
# Several broken workers would otherwise fail all those probes, and keep the breaker open.
_UNCLAIMED_MS = 500


def take_for_ejected(
    context: ApplyContext,
    session: int,
    pool: HandlerPool,
    queue: int,
    handlers: HandlerSet,
    fitting: Callable[[ExecutionBatch], int],
) -> ExecutionBatch | None:
    """Removes a fill or else a probe from the ready queue, if one is due, and sets the time of the next.

    `fitting` returns how many executions of a batch, from the first on, the worker can take.
    """
    outliers, now_ms = outliers_of(context), context.now_ms
    ejection = outliers.ejections.by_pool[pool][session]
    if now_ms < ejection.earliest_lease_ms or not (found := _candidates(context, session, queue, handlers)):
        return None
    profiles = context.catalog.columns(found["profile"]).settings()
    baseline = circuits_of(context).baselines.get(handler_slot(profiles[0].handler))
    if ejection.gets_first_attempts and ejection.fill_ms <= now_ms:
        outliers.note_fill(session, pool, now_ms, baseline.mean_run_ms if baseline else 0)
        if fill := _choose_fill(found, profiles):
            return _take(context, fill.part(0, fitting(fill)))
    if ejection.probe_ms <= now_ms:
        outliers.note_probe(session, pool, now_ms)
        if probe := _choose_probe(context, found, profiles, baseline, turn=ejection.probes):
            return _take(context, probe)
    return None


def _choose_fill(found: ExecutionBatch, profiles: Sequence[Profile]) -> ExecutionBatch:
    """Returns the first attempts whose retry can wait for a healthy worker, however long that takes."""
    can_wait = [not one.max_elapsed_ms for one in profiles]
    return found.where((found["failures"] == 0) & _has_retry(found, profiles) & can_wait)


def _choose_probe(
    context: ApplyContext, found: ExecutionBatch, profiles: Sequence[Profile], baseline: Baseline | None, *, turn: int
) -> ExecutionBatch | None:
    """Returns one execution by the rule in the module's docstring. `turn` is the number of earlier probes."""
    usual = usual_failures.of(baseline) if baseline and turn % 2 else 0
    is_first = found["failures"] == 0
    is_due_to_succeed = (found["failures"] == usual) & ~is_first
    if not (found := found.where(is_due_to_succeed) or found.where(is_first | _has_retry(found, profiles))):
        return None
    found = found.where(found["failures"] == found["failures"].min())
    tenants = context.catalog.columns(found["profile"])["tenant"]
    distinct = arrays.distinct(tenants)
    return found.where(tenants == distinct[turn % len(distinct)]).part(0, 1)


def _has_retry(found: ExecutionBatch, profiles: Sequence[Profile]) -> Mask:
    has_retry: Mask = found["failures"] + 1 < [one.message.max_attempts for one in profiles]
    return has_retry


def _candidates(context: ApplyContext, session: int, queue: int, handlers: HandlerSet) -> ExecutionBatch | None:
    ready = context.ready
    if not (selection := ready.select([queue], _CANDIDATES, handlers, Taker(session))).parts:
        return None
    found = context.executions.read(selection.ids_by_turn())
    ready.put_back(selection, found["profile"])
    if not handlers.takes_large and (large := found.where(found.payload_bytes > SMALL_PAYLOAD_MAX_BYTES)):
        ready.separate_large(large.ids, large["profile"], context.now_ms)
        return None
    if context.limits.breakers and circuits_of(context).open:
        profiles = context.catalog.by_id(found["profile"].tolist())
        return found.take(arrays.ints([at for at, one in enumerate(profiles) if not _is_left_to_others(context, one)]))
    return found


def _is_left_to_others(context: ApplyContext, profile: Profile) -> bool:
    since_ms = context.now_ms - _UNCLAIMED_MS
    circuits = map(
        circuits_of(context).open.get,
        circuit_slots(profile.queue, profile.tenant, profile.handler, profile.namespace),
    )
    return any(one and one.opened_ms and content_at(one, since_ms) < EXECUTION for one in circuits)


def _take(context: ApplyContext, chosen: ExecutionBatch) -> ExecutionBatch:
    for execution, profile in zip(chosen.ids.tolist(), context.catalog.by_id(chosen["profile"].tolist()), strict=True):
        context.ready.remove(execution, profile)
    context.ready.flush()
    return chosen.take(chosen.ids.argsort())
