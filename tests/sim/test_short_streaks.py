"""Circuits open and close amid crashes, snapshots and limits, and all checks of the simulator still pass."""

import pytest

from tests.sim.faults.plan import FaultPlan
from tests.sim.simulation import Settings, Simulation, simulate

SETTINGS = Settings(
    fault_s=240,
    plan=FaultPlan(("crashes",), every_s=(3.0, 20.0)),
    log_keep_entries=60,
    client_pause_s=(0.1, 1.0),
    favoured=("_create_batch",),
    has_short_streaks=True,
)
WANTED = {"paced handler", "open breaker", "ejected worker", "closed circuits", "ignore_streaks"}


@pytest.mark.soak
def test_every_kind_of_circuit_opens_amid_faults() -> None:
    seen: set[str] = set()

    def has_seen_all(simulation: Simulation) -> bool:
        for machine in [node.live.machine for node in simulation.nodes if node.is_up]:
            opened = machine.queues.limits.circuits.open.values()
            seen.update("open breaker" if circuit.is_breaker else "paced handler" for circuit in opened)
            seen.update(["ejected worker"] * bool(machine.ejections))
        seen.update(WANTED & simulation.ledger.calls.keys())
        return seen == WANTED

    simulate(1, settings=SETTINGS, is_enough=has_seen_all)
    assert seen == WANTED
