"""Explains that work waits because of failures: behind an open circuit breaker, or at its handler's pace."""

from collections.abc import Iterator

from raftsched.api.explain.context import ExplainContext, make_explanation
from raftsched.model.phrases import rough_duration
from raftsched.state.memory.catalog import Profile
from raftsched.state.scheduler.circuits import OpenCircuit
from raftsched.state.scheduler.limits import lane_slots
from raftsched.v1.explain_pb2 import Explanation


def strictest_circuit(ctx: ExplainContext, profile: Profile) -> tuple[str, OpenCircuit] | None:
    """Returns the open circuit that slows the profile's executions most, with words for what it covers."""
    slots = lane_slots(profile.queue, profile.tenant, profile.handler, profile.namespace)
    found = ctx.machine.queues.limits.circuits.described(slots).values()
    if (circuit := max(found, key=lambda one: one.is_breaker, default=None)) is None:
        return None
    settings, scope = profile.message, circuit.scope
    of_tenant = f" for the tenant {settings.tenant}" if scope.tenant and settings.tenant else ""
    if scope.handler:
        return f"handler {settings.handler}{of_tenant}", circuit
    return f"queue {settings.queue}" if scope.queue else f"tenant {settings.tenant}", circuit


def explain_circuit(ctx: ExplainContext, profile: Profile, subject: str) -> Iterator[Explanation]:
    if (found := strictest_circuit(ctx, profile)) is None:
        return
    owner, circuit = found
    if circuit.is_breaker:
        summary = (
            f"{subject} because the circuit breaker of the {owner} has been open for"
            f" {rough_duration(max(0, ctx.now_ms - circuit.opened_ms))}: nearly all attempts fail"
        )
        remedy = "fix the cause of the failures; successful probes close the breaker"
        yield make_explanation("CIRCUIT_OPEN", summary, remedy, "cluster status")
    else:
        summary = f"{subject} because the attempts of the {owner} keep failing, so it is paced, and gets only probes"
        remedy = "fix the cause of the failures; a success ends the pace"
        yield make_explanation("HANDLER_PACED", summary, remedy, "cluster status")
