"""The simulator's checks of bulk actions and of the audit trail pass, and detect mutants."""

from dataclasses import replace

import pytest

from raftsched.dispatch import bulk_loop
from raftsched.state.rules import audit
from tests.sim.faults.plan import FaultPlan
from tests.sim.simulation import Settings, simulate
from tests.sim.world.timeline import Violation

BUSY = Settings(
    fault_s=20.0, plan=FaultPlan(("crashes",)), client_pause_s=(0.05, 0.4), favoured=("_act_in_bulk", "_create") * 2
)


def test_bulk_actions_end_despite_crashes() -> None:
    summary = simulate(1, settings=replace(BUSY, fault_s=10.0)).summary
    assert "'bulk actions'" in summary
    assert "faults {}" not in summary


def test_an_action_that_passes_over_its_items_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bulk_loop, "find_items", lambda _view, action, _passed, **_bounds: ({}, action.newest_id))
    with pytest.raises(Violation, match="has missed"):
        simulate(1, settings=BUSY)


@pytest.mark.suite("short")
def test_a_change_without_a_record_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit, "apply_recorded", lambda _command, apply, context, operation: apply(context, operation))
    with pytest.raises(Violation, match="audit record"):
        simulate(1, settings=BUSY)
