"""Outages of the service that all handlers call, with paces and circuit breakers (rule 17).

The model does not predict when a circuit trips. It reads that from the node, and checks the consequences.
"""

from raftsched.client import LimitScope
from raftsched.state.scheduler.limits import lane_slots
from raftsched.store import keys
from raftsched.store.queues.circuit_rows import Circuit
from tests.reference.jobs import Execution, Job
from tests.reference.specs import HANDLERS
from tests.reference.world import RuleBroken, Step, World

_BREAKERS = ((LimitScope.HANDLER, "*"), (LimitScope.HANDLER, HANDLERS[0]), (LimitScope.QUEUE, "default"))


def switch_service(world: World, step: Step) -> None:
    """Begins an outage, or less often ends it."""
    if not world.is_service_down or step.rng.random() < 0.3:
        world.is_service_down = not world.is_service_down
        step.text = "the service goes down" if world.is_service_down else "the service recovers"


def switch_breaker(world: World, step: Step) -> None:
    scope, name = limit = step.rng.choice(_BREAKERS)
    world.breakers ^= {limit}
    if limit in world.breakers:
        step.text = f"limit put {scope} {name} --circuit-breaker"
        world.client.put_limit(scope, name, circuit_breaker=True)
    else:
        step.text = f"limit delete {scope} {name}"
        world.client.delete_limit(scope, name)
    # The record of a limit belongs to no namespace.
    world.newest_record = next(world.client.audit(page_size=1)).id


def tripped(world: World, one: Execution | Job) -> list[Circuit]:
    """Returns the node's paced and open circuits that cover this work."""
    limits, view = world.node.machine.queues.limits, world.node.machine.view()
    names = (keys.QUEUE, "default"), (keys.TENANT, one.spec.tenant), (keys.HANDLER, one.spec.handler)
    ids = [
        view.get(view.tables.interned, keys.interned(*name)) for name in (*names, (keys.NAMESPACE, one.spec.namespace))
    ]
    slots = lane_slots(*(keys.unpack_small_id(packed) if packed else 0 for packed in ids))
    return [*filter(None, map(limits.circuits.tripped.get, slots))]


def is_open(world: World, one: Execution | Job) -> bool:
    has_breaker = any(name in ("*", "default", one.spec.handler) for _, name in world.breakers)
    return has_breaker and any(circuit.opened_ms for circuit in tripped(world, one))


def check_probes(world: World, taken: list[Execution]) -> None:
    """Checks that a lease has at most one probe for each open breaker."""
    opened = [id(circuit) for one in taken for circuit in tripped(world, one) if circuit.opened_ms]
    if len(opened) > len(set(opened)):
        raise RuleBroken(17, "an open breaker has admitted several executions at once")


def follow_failures(world: World, was_open: dict[Execution, bool]) -> None:
    """Tells the model which failures cost no attempt. If a report opens a breaker, it copies the node's choice."""
    world.node.machine.commit()
    for one, must_spare in was_open.items():
        one.is_spared = must_spare or (is_open(world, one) and world.client.get_execution(one.id).state == "SNOOZED")
        if must_spare and (state := world.client.get_execution(one.id).state) in ("FAILED", "DEAD_LETTER"):
            raise RuleBroken(17, f"execution {one.id} is {state} after a failure under an open breaker")
