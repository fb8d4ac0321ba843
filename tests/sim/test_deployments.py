"""Concurrent deployments pass their checks under faults, and the checks detect mutants."""

import asyncio
from dataclasses import replace
from typing import Any

import pytest
from google.protobuf.message import Message

from raftsched.model.retention import RetentionSettings
from raftsched.state.rules.replacement import retirement
from raftsched.state.rules.requests import pinned_names
from raftsched.store.jobs import retired_replays
from tests.sim.actors.deployments import Deployer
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


@pytest.fixture
def late_replays(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lets five seconds pass between the list of the dead letters and the replay."""
    call = Deployer._call

    async def call_late(deployer: Deployer, method: str, request: Message) -> Any:
        if method == "replay":
            await asyncio.sleep(5)
        return await call(deployer, method, request)

    monkeypatch.setattr(Deployer, "_call", call_late)


@pytest.mark.usefixtures("late_replays")
def test_a_dead_letter_that_is_discarded_for_its_age_is_not_stranded() -> None:
    settings = replace(
        SETTINGS, fault_s=60.0, plan=FaultPlan(()), retention=RetentionSettings(dead_letter_max_age_ms=2_000)
    )
    outcome = "replays after the age limit"
    assert outcome in simulate(1, settings=settings, is_enough=has_counted(outcome)).summary


@pytest.mark.usefixtures("late_replays")
def test_a_deployment_that_strands_a_dead_letter_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retired_replays, "keeps_dead_letters", lambda *_: False)
    with pytest.raises(Violation, match="has stranded the dead letter"):
        simulate(1, settings=replace(SETTINGS, fault_s=60.0, plan=FaultPlan(())))


def test_a_repeated_cancel_that_hits_the_successor_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pinned_names, "apply_named", lambda _, apply, *arguments: apply(*arguments))
    with pytest.raises(Violation, match="one request has cancelled"):
        simulate(1, settings=replace(SETTINGS, plan=FaultPlan(())))
