"""Explains that work waits because of failures: behind an open circuit breaker, or at its handler's pace."""

from collections.abc import Iterator

from raftsched.api.explain.context import ExplainContext, make_explanation
from raftsched.model.phrases import rough_duration
from raftsched.state.memory.catalog import Profile
from raftsched.state.scheduler.limits import handler_slot, pair_slot, queue_slot, tenant_slot
from raftsched.store.queues.circuit_rows import Circuit
from raftsched.v1.explain_pb2 import Explanation


def strictest_circuit(ctx: ExplainContext, profile: Profile) -> tuple[str, Circuit] | None:
    """Returns the tripped circuit that slows the profile's executions most, with words for what it covers."""
    if not (tripped := ctx.machine.queues.limits.circuits.tripped):
        return None
    settings = profile.message
    of_tenant = f" for the tenant {settings.tenant}" if settings.tenant else ""
    owners = {
        queue_slot(profile.queue): f"queue {settings.queue}",
        tenant_slot(profile.tenant): f"tenant {settings.tenant}",
        handler_slot(profile.handler): f"handler {settings.handler}",
        pair_slot(profile.tenant, profile.handler, profile.namespace): f"handler {settings.handler}{of_tenant}",
    }
    found = [(owner, circuit) for slot, owner in owners.items() if (circuit := tripped.get(slot))]
    return min(found, key=lambda one: (not one[1].opened_ms, one[1].rate), default=None)


def explain_circuit(ctx: ExplainContext, profile: Profile, subject: str) -> Iterator[Explanation]:
    if (found := strictest_circuit(ctx, profile)) is None:
        return
    owner, circuit = found
    if opened_ms := circuit.opened_ms:
        summary = (
            f"{subject} because the circuit breaker of the {owner} has been open for"
            f" {rough_duration(max(0, ctx.now_ms - opened_ms))}: nearly all attempts fail"
        )
        remedy = "fix the cause of the failures; successful probes close the breaker"
        yield make_explanation("CIRCUIT_OPEN", summary, remedy, "cluster status")
    else:
        summary = (
            f"{subject} because most attempts of the {owner} fail, so it is paced at"
            f" {circuit.rate / 1000:,.1f} starts a second"
        )
        remedy = "fix the cause of the failures; a few successes end the pace"
        yield make_explanation("HANDLER_PACED", summary, remedy, "cluster status")
