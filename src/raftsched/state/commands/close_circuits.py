"""Applies CloseCircuits, with which an operator ends a pace, an open circuit breaker or an ejection."""

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.results import CircuitsClosed
from raftsched.state.rules.circuits import of_workers
from raftsched.state.scheduler.scopes import Scope
from raftsched.store import keys

_NAMES = {"handler": keys.HANDLER, "queue": keys.QUEUE, "tenant": keys.TENANT}


def apply_close_circuits(context: ApplyContext, command: command_pb2.CloseCircuits) -> CircuitsClosed:
    """Removes the circuits that have this name, with their streaks, in all namespaces. Raises InvalidField."""
    if (field := command.WhichOneof("subject")) is None:
        raise InvalidField("must be a handler, a queue, a tenant or a worker", field="subject")
    circuits, workers, name = context.limits.circuits, context.worker_circuits, getattr(command, field)
    before = len(circuits.open) + workers.ejections.count
    if field in _NAMES and (number := context.catalog.find_name(_NAMES[field], name)):
        context.limits_eased(
            circuits.remove([one for one in circuits.by_slot if getattr(Scope.of(one), field) == number])
        )
    places = [
        (session, pool)
        for session, pools in workers.all.by_session.items()
        for pool in pools
        if name == (pool._asdict() | {"worker": context.sessions[session].worker}).get(field)
    ]
    of_workers.remove(context, places)
    return CircuitsClosed(before - len(circuits.open) - workers.ejections.count)
