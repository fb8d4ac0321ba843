"""Ends level 6's paces and ejections, which further failures begin again, and converts its open breakers.

A breaker must stay open, or the rise would spend its backlog's attempts in the middle of an outage.
"""

from collections import defaultdict

from raftsched.state.context import ApplyContext
from raftsched.state.earlier.paces.failing_handlers import remove_circuits
from raftsched.state.earlier.paces.parts import circuits_of, outliers_of
from raftsched.state.rules.circuits import streaks
from raftsched.state.scheduler import scopes
from raftsched.state.scheduler.scopes import Scope
from raftsched.store.queues.circuit_rows import Circuit


def raise_level(context: ApplyContext, level: int) -> None:
    circuits, outliers, breakers = circuits_of(context), outliers_of(context), _converted_breakers(context)
    context.limits_eased(remove_circuits(context, sorted(circuits.by_slot)))
    circuits.remove_baselines({*circuits.baselines})
    for session, pools in sorted(outliers.windows.by_session.items()):
        for pool in sorted(pools):
            outliers.forget(session, pool)
    context.raise_level_to(level)
    context.limits.circuits.put_all(breakers)
    context.limits_eased([*breakers])


def _converted_breakers(context: ApplyContext) -> dict[int, Circuit]:
    """Returns the open breakers as circuits of level 7, by slot.

    A breaker of a whole handler, tenant or queue spans namespaces. It becomes one for each namespace with a recent
    failure of that handler or tenant, or for a queue with any recent failure. The circuits of pairs record those.
    """
    circuits, settings, converted = circuits_of(context), context.circuit_settings, {}
    failing = defaultdict[tuple[int, int], set[int]](set)
    for pair in (Scope.of(slot) for slot in circuits.by_slot if slot < 0):
        for handler_and_tenant in ((pair.handler, 0), (0, pair.tenant), (0, 0)):
            failing[handler_and_tenant].add(pair.namespace)
    for slot, described in sorted(circuits.described(circuits.open_slots()).items()):
        old, scope = circuits.open[slot], described.scope
        for namespace in [scope.namespace] if scope.namespace else sorted(failing[scope.handler, scope.tenant]):
            new = Circuit(streak=max(1, old.streak), began_ms=old.opened_ms, failing_ms=old.failing_ms, is_proven=1)
            new.most_leased, new.expires_ms = described.most_leased, old.failed_ms + settings.proven_idle_ms
            streaks.probe_every(new, settings.breaker_probe_ms, context.now_ms)
            # The day in which failures cost no attempts does not begin again.
            new.opened_ms = old.opened_ms
            converted[~scopes.packed(scope.queue, scope.tenant, scope.handler, namespace)] = new
    return converted
