"""Named schedules agree with their model and with the application's rows, and mutants are detected."""

import pytest

from raftsched.state.commands import pause
from raftsched.state.commands.named_schedules import saving, stopping
from tests.reference.reminders import trial

# The seeds of CI, each with rare cases that it must reach.
SEEDS = {
    6: {"caught up", "finished in another zone", "overlap", "refresh", "removed with a retry", "repeat", "rollback"},
    10: {"new date", "restarted", "skipped by a resume", "stale date"},
}


@pytest.mark.parametrize("seed", SEEDS)
def test_the_runs_follow_the_rows(seed: int) -> None:
    outcome = trial.run(seed)
    assert not outcome.fault, str(outcome)
    assert SEEDS[seed] <= outcome.reached


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(1, 41))
def test_the_runs_follow_the_rows_for_further_seeds(seed: int) -> None:
    outcome = trial.run(seed)
    assert not outcome.fault, str(outcome)


@pytest.mark.soak
@pytest.mark.parametrize(
    ("module", "name"),
    [
        (pause, "skips_missed_ticks"),
        (stopping, "stop_runs"),
        (saving, "_changes_only_zone"),
        (saving, "_is_stale"),
    ],
)
def test_a_rule_that_is_switched_off_is_detected(module: object, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, name, lambda *_, **__: False)
    assert any(trial.run(seed).fault for seed in [*SEEDS, *range(1, 41)])
