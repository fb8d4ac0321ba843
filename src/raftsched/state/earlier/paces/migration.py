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
from raftsched.store import keys
from raftsched.store.queues.circuit_rows import Circuit

_FIELDS = "queue", "handler", "tenant"


def raise_level(context: ApplyContext, level: int) -> None:
    circuits, outliers, breakers = circuits_of(context), outliers_of(context), _converted_breakers(context)
    context.limits_eased(remove_circuits(context, sorted(circuits.by_slot)))
    circuits.remove_baselines({*circuits.baselines})
    for session, pools in sorted(outliers.windows.by_session.items()):
        for pool in sorted(pools):
            outliers.forget(session, pool)
    # Removing a circuit has staged shorter backoffs, in objects that the new level replaces.
    context.flush()
    context.raise_level_to(level)
    context.limits.circuits.put_all(breakers)
    context.limits_eased([*breakers])


def _converted_breakers(context: ApplyContext) -> dict[int, Circuit]:
    """Returns the open breakers as circuits of level 7, by slot.

    A breaker of a whole queue, handler or tenant spans namespaces. It becomes one for each namespace that may have work
    under it. No probe would close a breaker without work, so an uncertain one expires early, unless an attempt fails.
    """
    circuits, settings, converted = circuits_of(context), context.circuit_settings, {}
    breakers = circuits.described(circuits.open_slots())
    namespaces = _namespaces_with_work(context) if breakers else {}
    for slot, described in sorted(breakers.items()):
        old, scope = circuits.open[slot], described.scope
        field = next(name for name in _FIELDS if getattr(scope, name))
        if scope.namespace:
            certain, uncertain = {scope.namespace}, set[int]()
        else:
            certain, uncertain = namespaces[field, getattr(scope, field)], namespaces[field, 0]
        for namespace in sorted(certain | uncertain):
            new = Circuit(streak=max(1, old.streak), began_ms=old.opened_ms, failing_ms=old.failing_ms, escalated=1)
            new.expires_ms = context.now_ms + (settings.proven_idle_ms if namespace in certain else settings.idle_ms)
            streaks.probe_every(new, settings.breaker_probe_ms, context.now_ms)
            # The day in which failures cost no attempts does not begin again.
            new.opened_ms, new.most_leased = old.opened_ms, described.most_leased
            converted[~scopes.packed(scope.queue, scope.tenant, scope.handler, namespace)] = new
    return converted


def _namespaces_with_work(context: ApplyContext) -> defaultdict[tuple[str, int], set[int]]:
    """Returns the namespaces that have ready executions or recent failures, by a field of Scope and its id.

    The id 0 means unknown. Failures stand for the executions in backoff, and come from the circuits of pairs, which
    name no queue. Ready executions are not counted by tenant.
    """
    catalog, found = context.catalog, defaultdict[tuple[str, int], set[int]](set)
    work = [Scope.of(slot) for slot in circuits_of(context).by_slot if slot < 0]
    for queue in [*context.ready.by_queue]:
        for handler in context.ready.handlers(queue):
            context.writer.allow_preemption()
            lanes = Scope(queue=catalog.find_name(keys.QUEUE, queue), handler=catalog.find_name(keys.HANDLER, handler))
            for name in map(catalog.namespace_named, context.ready.by_namespace(queue, handler)):
                work.append(lanes._replace(namespace=catalog.find_name(keys.NAMESPACE, name)))
    for one in work:
        for field in _FIELDS if one.namespace else ():
            found[field, getattr(one, field)].add(one.namespace)
    return found
