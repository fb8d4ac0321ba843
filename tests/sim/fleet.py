"""A fleet of workers connects at once, and works off a backlog faster than the nodes can serve it.

Simulating 500 workers would take too long, so the fleet is smaller, and the nodes' CPUs are slower instead.
"""

from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from raftsched.internal.v1 import command_pb2
from tests.sim.actors import worker
from tests.sim.checks.final_checks import StateView
from tests.sim.simulation import Settings, Simulation, quiet_logs
from tests.sim.world.timeline import MILLISECOND_US, SECOND_US, Violation
from tests.unit.state.support.machines import create_command

SLOTS = 16
FLEET = Settings(nodes=1, workers=40, clients=0, bad_workers=0, session_ttl_ms=10_000, cpu_slowdown=30)
JOBS_PER_CREATE = 500


class FleetOutcome(NamedTuple):
    # The fraction of the fleet's time that the first node has spent applying commands.
    cpu_fraction: float
    # How often the workers have sent each kind of message, among other counts.
    calls: dict[str, int]


def run_fleet(seed: int, directory: Path, settings: Settings = FLEET, *, creates: int = 8) -> FleetOutcome:
    """Runs without faults. Raises Violation as soon as a session or a lease is lost, or an execution runs twice."""
    with (
        quiet_logs(),
        mock.patch.object(worker, "CONCURRENCY", SLOTS),
        closing(Simulation(seed, directory, settings)) as simulation,
    ):
        nodes, ledger, timeline = simulation.nodes, simulation.ledger, simulation.timeline
        for node in nodes:
            node.start()
        simulation.until(10 * SECOND_US, simulation.is_healthy, "all nodes ready under one leader")
        began_us, before_us = timeline.now_us, nodes[0].cpu.spent_us
        for number in range(creates):
            create = create_command(
                JOBS_PER_CREATE, handler="quick", tenants=("", "a"), max_attempts=1 + number, key=str(number)
            )
            nodes[0].live.submit_nowait(command_pb2.Command(create_jobs=create), JOBS_PER_CREATE, lambda _result: None)
        for one in simulation.workers:
            one.start()

        def is_done() -> bool:
            _check_nothing_is_lost(simulation)
            return len({done.execution for done in ledger.completions}) == creates * JOBS_PER_CREATE

        simulation.until(60 * SECOND_US, is_done, "the backlog is done")
        cpu_fraction = (nodes[0].cpu.spent_us - before_us) / (timeline.now_us - began_us)
        # A session whose heartbeats were lost may expire only now.
        timeline.run_until(timeline.now_us + settings.session_ttl_ms * MILLISECOND_US)
        _check_nothing_is_lost(simulation)
        StateView(nodes[0].live.machine, nodes[0].live.store).check_indexes()
        return FleetOutcome(cpu_fraction, ledger.calls)


def _check_nothing_is_lost(simulation: Simulation) -> None:
    ledger = simulation.ledger
    losses = +Counter(
        {
            "lost sessions": ledger.calls.get("lost sessions", 0),
            "repeated leases": len(ledger.granted) - len({execution for _, execution in ledger.granted}),
            "repeated runs": len(ledger.begun) - len(set(ledger.begun)),
        }
    )
    if losses:
        raise Violation(f"the fleet collapses after {simulation.timeline.now_s:.1f} s: {dict(losses)}")
