"""Finds the health problems about paced handlers. An open circuit breaker raises an alarm instead."""

from raftsched.api.explain.circuits import FIX_FAILURES, closing_advice, describe_pace
from raftsched.api.health.problems import first_few, problem
from raftsched.model.phrases import sentence
from raftsched.state.machine import Machine
from raftsched.state.queries.circuits import ScopeNames
from raftsched.state.scheduler.circuits import OpenCircuit
from raftsched.store.environment import View
from raftsched.store.executions import shared_attempts
from raftsched.store.queues.circuit_rows import Circuit, work_key
from raftsched.v1.cluster_pb2 import HealthProblem


def pace_problems(view: View, machine: Machine) -> list[HealthProblem]:
    paced = sorted(item for item in machine.queues.limits.circuits.described().items() if not item[1].is_breaker)
    return first_few(paced, lambda item: _describe(view, *item), "paced handlers", "failures")


def _describe(view: View, slot: int, circuit: OpenCircuit) -> HealthProblem:
    names = ScopeNames.read(view, circuit.scope)
    next_step, command = closing_advice(FIX_FAILURES, *names.owner)
    # `circuit` may be newer than the view, which then lacks its latest failure. The stored row matches the view.
    row = view.get(view.tables.meta, work_key(slot))
    attempts = shared_attempts.newest_first(view, Circuit.unpack(row).execution if row else circuit.failed_execution)
    return problem(
        "HANDLER_PACED",
        sentence(describe_pace(names)),
        sentence(next_step),
        command,
        since_ms=circuit.opened_ms,
        severe=False,
        handler=names.handler,
        error=next((one.error for one in attempts if one.error), ""),
    )
