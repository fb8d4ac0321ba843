"""Commands that write to standard error raise alerts amid faults, and clean runs resolve them."""

from dataclasses import replace

import pytest

from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.state.rules.alerts import repeats, standard_error
from tests.sim.actors import client
from tests.sim.faults.plan import FaultPlan
from tests.sim.simulation import Settings, simulate
from tests.sim.world.timeline import Violation

SETTINGS = Settings(fault_s=40, plan=FaultPlan(("crashes", "workers"), every_s=(2.0, 8.0)), log_keep_entries=60)


@pytest.fixture(autouse=True)
def only_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "HANDLERS", (SHELL_HANDLER,))


def test_no_error_in_a_success_goes_without_an_alert() -> None:
    # With this seed, a step of a workflow has a warning too.
    summary = simulate(2, settings=SETTINGS).summary
    assert "STANDARD_ERROR" in summary
    assert "repeats" in summary


def test_a_missing_repeat_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repeats, "new_lines", lambda *_: {})
    with pytest.raises(Violation, match="was not repeated"):
        simulate(2, settings=SETTINGS)


@pytest.mark.parametrize(
    ("rule", "text"),
    [("note_warning", "without an alert"), pytest.param("resolve_cleared", "outlasted", marks=pytest.mark.soak)],
)
def test_a_missing_rule_is_noticed(monkeypatch: pytest.MonkeyPatch, rule: str, text: str) -> None:
    monkeypatch.setattr(standard_error, rule, lambda *_: None)
    with pytest.raises(Violation, match=text):
        simulate(1, settings=replace(SETTINGS, fault_s=240))
