"""Finds the health problems about paced handlers. An open circuit breaker raises an alarm instead."""

from raftsched.api.explain.circuits import FIX_FAILURES, closing_advice, describe_pace
from raftsched.api.health.problems import first_few, problem
from raftsched.model.phrases import sentence
from raftsched.state.machine import Machine
from raftsched.state.queries.circuits import ScopeNames
from raftsched.state.scheduler.circuits import OpenCircuit
from raftsched.store.environment import View
from raftsched.store.executions import shared_attempts
from raftsched.v1.cluster_pb2 import HealthProblem


def pace_problems(view: View, machine: Machine) -> list[HealthProblem]:
    paced = sorted(one for one in machine.queues.limits.circuits.described().values() if not one.is_breaker)
    return first_few(paced, lambda one: _describe(view, one), "paced handlers", "failures")


def _describe(view: View, circuit: OpenCircuit) -> HealthProblem:
    names = ScopeNames.read(view, circuit.scope)
    next_step, command = closing_advice(view, FIX_FAILURES, *names.owner)
    attempts = shared_attempts.newest_first(view, circuit.failed_execution)
    return problem(
        "HANDLER_PACED",
        sentence(describe_pace(view, names)),
        sentence(next_step),
        command,
        since_ms=circuit.opened_ms,
        severe=False,
        handler=names.handler,
        error=next((one.error for one in attempts if one.error), ""),
    )
