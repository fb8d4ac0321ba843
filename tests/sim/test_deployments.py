"""Concurrent deployments pass their checks under faults, and the checks detect mutants."""

from dataclasses import replace

import pytest

from raftsched.state.rules.replacement import retirement
from raftsched.state.rules.requests import pinned_names
from tests.sim.faults.plan import FaultPlan
from tests.sim.simulation import Settings, has_counted, simulate
from tests.sim.world.timeline import Violation

SETTINGS = Settings(fault_s=14.0, clients=3, plan=FaultPlan(("crashes",)), has_deployments=True)


def test_replicas_deploy_at_once_under_faults() -> None:
    outcomes = ("UPDATED", "REPLACED", "ALREADY_RAN", "task schedules", "IdempotencyConflict")
    summary = simulate(1, settings=replace(SETTINGS, fault_s=25.0), is_enough=has_counted(*outcomes)).summary
    assert all(outcome in summary for outcome in outcomes), summary


@pytest.mark.soak
def test_a_replacement_that_cuts_runs_short_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retirement, "suspend_if_busy", lambda *_: False)
    with pytest.raises(Violation, match="runs of a replaced workflow"):
        simulate(1, settings=replace(SETTINGS, plan=FaultPlan(())))


def test_a_repeated_cancel_that_hits_the_successor_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pinned_names, "apply_named", lambda _, apply, *arguments: apply(*arguments))
    with pytest.raises(Violation, match="one request has cancelled"):
        simulate(1, settings=replace(SETTINGS, plan=FaultPlan(())))
