"""Outages of the service that all handlers call, with paced handlers and circuit breakers (rule 17).

The model does not predict when a circuit opens. It reads that from the node, and checks the consequences.
"""

from raftsched.client import LimitScope
from raftsched.state.scheduler.scopes import slots_over
from raftsched.store import keys
from raftsched.store.queues.circuit_rows import Circuit
from tests.reference.jobs import Execution, Job
from tests.reference.specs import HANDLERS
from tests.reference.world import RuleBroken, Step, World

_HANDLER_LIMITS = (LimitScope.HANDLER, "*"), (LimitScope.HANDLER, HANDLERS[0])
_QUEUE_LIMIT = LimitScope.QUEUE, "default"


def switch_service(world: World, step: Step) -> None:
    """Begins an outage, or less often ends it."""
    if not world.is_service_down or step.rng.random() < 0.3:
        world.is_service_down = not world.is_service_down
        step.text = "the service goes down" if world.is_service_down else "the service recovers"


def switch_breaker(world: World, step: Step) -> None:
    _switch(world, step, step.rng.choice((*_HANDLER_LIMITS, _QUEUE_LIMIT)), "circuit_breaker")


def switch_streaks(world: World, step: Step) -> None:
    _switch(world, step, step.rng.choice(_HANDLER_LIMITS), "ignore_streaks")


def _switch(world: World, step: Step, limit: tuple[LimitScope, str], option: str) -> None:
    scope, name = limit
    if world.circuit_options.pop(limit, "") == option:
        step.text = f"limit delete {scope} {name}"
        world.client.delete_limit(scope, name)
    else:
        step.text, world.circuit_options[limit] = f"limit put {scope} {name} with {option}", option
        world.client.put_limit(scope, name, **{option: True})
    _skip_record(world)


def close_circuits(world: World, step: Step) -> None:
    """Closes the circuits of a handler whose work is under an open circuit, and those of the queue."""
    if not (slowed := [one for one in world.model.executions() if open_circuits(world, one)]):
        return
    one = step.rng.choice(slowed)
    step.text, before = f"close the circuits of {one.spec.handler} and of its queue", len(open_circuits(world, one))
    closed = world.client.close_circuits(handler=one.spec.handler) + world.client.close_circuits(queue="default")
    if (left := open_circuits(world, one)) or closed < before:
        raise RuleBroken(17, f"{closed} circuits were closed, and {len(left)} of {before} are still open")
    _skip_record(world)


def _skip_record(world: World) -> None:
    """The audit records of limits and circuits belong to no namespace."""
    world.newest_record = next(world.client.audit(page_size=1)).id


def open_circuits(world: World, one: Execution | Job) -> list[Circuit]:
    """Returns the node's open circuits that cover this work: that of a paced handler, and open breakers."""
    limits, view = world.node.machine.queues.limits, world.node.machine.view()
    names = (keys.QUEUE, "default"), (keys.TENANT, one.spec.tenant), (keys.HANDLER, one.spec.handler)
    ids = [
        view.get(view.tables.interned, keys.interned(*name)) for name in (*names, (keys.NAMESPACE, one.spec.namespace))
    ]
    slots = slots_over(*(keys.unpack_small_id(packed) if packed else 0 for packed in ids))
    return [*filter(None, map(limits.circuits.open.get, dict.fromkeys(slots)))]


def is_paced(world: World, one: Execution | Job) -> bool:
    return any(not circuit.is_breaker for circuit in open_circuits(world, one))


def has_open_breaker(world: World, one: Execution | Job) -> bool:
    return any(circuit.is_breaker for circuit in open_circuits(world, one))


def limits_allow_circuits(world: World, _step: Step) -> list[str]:
    """Reports open circuits that the limits rule out."""
    found, options = [], world.circuit_options
    for one in world.model.executions() if world.node.machine.queues.limits.circuits.open else ():
        option = options.get((LimitScope.HANDLER, one.spec.handler)) or options.get(_HANDLER_LIMITS[0])
        if is_paced(world, one):
            world.reached.add("paced handler")
            found += [f"{one.spec.handler} is paced, though it ignores streaks"] * (option == "ignore_streaks")
        if has_open_breaker(world, one):
            world.reached.add("open breaker")
            has_breaker = option == "circuit_breaker" or _QUEUE_LIMIT in options
            found += [f"execution {one.id} is under a breaker that no limit has"] * (not has_breaker)
    return found


def check_probes(world: World, taken: list[Execution]) -> None:
    """Checks that a lease has at most one probe for each open circuit."""
    opened = [id(circuit) for one in taken for circuit in open_circuits(world, one)]
    if len(opened) > len(set(opened)):
        raise RuleBroken(17, "an open circuit has admitted several executions at once")


def follow_failures(world: World, was_open: dict[Execution, bool]) -> None:
    """Tells the model which failures cost no attempt. If a report opens a breaker, it copies the node's choice."""
    world.node.machine.commit()
    for one, must_spare in was_open.items():
        state = world.client.get_execution(one.id).state if has_open_breaker(world, one) or must_spare else ""
        one.is_spared = must_spare or state == "SNOOZED"
        if must_spare and state in ("FAILED", "DEAD_LETTER"):
            raise RuleBroken(17, f"execution {one.id} is {state} after a failure under an open breaker")
        if must_spare:
            world.reached.add("spared probe")
