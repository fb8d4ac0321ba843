"""Explains that work waits for an open circuit: behind a circuit breaker, or because its handler is paced."""

from collections.abc import Iterator

from raftsched.api.explain.context import ExplainContext, command_with_name, make_explanation, reason_of
from raftsched.model.phrases import rough_duration
from raftsched.state.memory.catalog import Profile
from raftsched.state.queries.circuits import ScopeNames
from raftsched.state.scheduler.circuits import OpenCircuit
from raftsched.state.scheduler.limits import lane_slots
from raftsched.v1.explain_pb2 import Explanation

FIX_FAILURES = "fix the cause of the failures"
# Under these, not even a probe starts, so closing a circuit would not help.
_STOPS = {"QUEUE_PAUSED", "NO_WORKER", "NO_HANDLER", "WORKERS_DRAINING"}
_WAITS_FOR_SLOT = {"WORKERS_BUSY", "HIGHER_PRIORITY_FIRST", "FIRE_BACKLOG"}


def circuits_first(found: list[Explanation]) -> list[Explanation]:
    """Moves open circuits to the front, behind only _STOPS. An ejection moves only if work waits for a slot."""
    reasons = set(map(reason_of, found))
    circuits = reasons & {"CIRCUIT_OPEN", "HANDLER_PACED"}
    ejections = reasons & {"WORKER_EJECTED"} if reasons & _WAITS_FOR_SLOT else set()
    if not (circuits or ejections):
        return found
    return sorted(found, key=lambda one: [reason_of(one) not in group for group in (_STOPS, circuits, ejections)])


def closing_advice(remedy: str, scope: str, name: str) -> tuple[str, str]:
    """Returns the next step for an open circuit, which begins with `remedy`, and its command."""
    command = command_with_name(f"circuit close {scope}", name)
    return f"{remedy}; one success closes the circuit, or close it once the cause is fixed", command


def describe_pace(names: ScopeNames) -> str:
    return f"the {names.describe()} is paced: its attempts keep failing, so only probes start"


def strictest_circuit(ctx: ExplainContext, profile: Profile) -> OpenCircuit | None:
    """Returns the open circuit that slows the profile's executions most."""
    slots = lane_slots(profile.queue, profile.tenant, profile.handler, profile.namespace)
    found = ctx.machine.queues.limits.circuits.described(slots).values()
    return max(found, key=lambda one: one.is_breaker, default=None)


def explain_circuit(ctx: ExplainContext, profile: Profile, subject: str) -> Iterator[Explanation]:
    if (circuit := strictest_circuit(ctx, profile)) is None:
        return
    names = ScopeNames.read(ctx.view, circuit.scope)
    advice = closing_advice(FIX_FAILURES, *names.owner)
    if circuit.is_breaker:
        summary = (
            f"{subject} because the circuit breaker of the {names.describe()} has been open for"
            f" {rough_duration(max(0, ctx.now_ms - circuit.opened_ms))}: its attempts keep failing"
        )
        yield make_explanation("CIRCUIT_OPEN", summary, *advice)
    else:
        yield make_explanation("HANDLER_PACED", f"{subject} because {describe_pace(names)}", *advice)
