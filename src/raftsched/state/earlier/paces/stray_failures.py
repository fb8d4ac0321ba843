"""Samples the isolated failures of a busy, healthy handler, before they count against workers and in circuits.

A first failure opens a window for its worker (outlier_detection.py) and a circuit for its tenant (failing_handlers.py),
which the next successes remove again. If 2 % of all jobs fail, that would take a twentieth of a node's time. So only a
sample of these *stray* failures counts. Once a worker or tenant has a window or circuit, or fails twice in one command,
all its failures count. One that fails a job at a time is therefore noticed about seven failures later. The failure of a
retry always counts.
"""

from collections import Counter

from raftsched.state.context import ApplyContext
from raftsched.state.earlier.paces import baselines
from raftsched.state.earlier.paces.circuits import circuit_slots, pair_slot
from raftsched.state.earlier.paces.failing_handlers import MIN_FAILURES
from raftsched.state.earlier.paces.parts import circuits_of, outliers_of
from raftsched.state.scheduler.limits import handler_slot
from raftsched.state.scheduler.shares.ledgers import hashed
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues.circuit_rows import HandlerPool

_ONE_IN = 8
# Within this time, a *healthy* handler has this many successes, and this many for each of its failures in a command.
_RECENT_MS, _LEAST_SUCCESSES, _SUCCESSES_PER_FAILURE = 1_000, 100, 10


def counted(context: ApplyContext, ended: ExecutionBatch) -> list[int]:
    """Returns the positions of the failures that count."""
    columns, circuits = context.catalog.columns(ended["profile"]), circuits_of(context)
    handlers, tenants, sessions = columns["handler"].tolist(), columns["tenant"].tolist(), ended["session"].tolist()
    healthy = {handler for handler, count in Counter(handlers).items() if _is_healthy(context, handler, count)}
    if not healthy:
        return [*range(len(ended))]
    by_tenant, by_session = (Counter(zip(handlers, one, strict=True)) for one in (tenants, sessions))
    is_sampled = ((hashed(ended.ids) >> 32) % _ONE_IN == 0) | (ended["failures"] > 0)
    each = zip(is_sampled.tolist(), columns.settings(), tenants, sessions, strict=True)
    return [
        at
        for at, (sampled, one, tenant, session) in enumerate(each)
        if sampled
        or one.handler not in healthy
        or by_tenant[one.handler, tenant] > 1
        or by_session[one.handler, session] > 1
        or pair_slot(tenant, one.handler, one.namespace) in circuits.by_slot
        or outliers_of(context).windows.get(session, HandlerPool(one.source.queue, one.source.handler))
        or not circuits.open.keys().isdisjoint(circuit_slots(one.queue, tenant, one.handler, one.namespace))
    ]


def _is_healthy(context: ApplyContext, handler: int, failures: int) -> bool:
    circuits = circuits_of(context)
    baseline, circuit = circuits.baselines.get(slot := handler_slot(handler)), circuits.by_slot.get(slot)
    if baseline is None or not 0 <= context.now_ms - baseline.at_ms < _RECENT_MS:
        return False
    needed = max(_LEAST_SUCCESSES, _SUCCESSES_PER_FAILURE * failures)
    return baselines.successes_in(baseline, _RECENT_MS) >= needed and not (circuit and circuit.score >= MIN_FAILURES)
