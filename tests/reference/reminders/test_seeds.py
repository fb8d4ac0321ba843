"""Named schedules agree with their model and with the application's rows, and mutants are detected."""

import pytest

from raftsched.state.commands import pause
from raftsched.state.commands.named_schedules import last_run, stopping
from tests.reference.reminders import trial

# The seeds of CI, each with rare cases that it must reach.
SEEDS = {
    6: {
        "caught up",
        "continued",
        "edited while finished",
        "overlap",
        "refresh",
        "removed with a retry",
        "skipped by a resume",
    },
    25: {"author's retry", "late date", "new course", "outdated save", "postponed retry", "repeat", "stale date"},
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
        (stopping, "_is_author"),
        (stopping, "dates_of_authors"),
        (last_run, "date_ms"),
    ],
)
def test_a_rule_that_is_switched_off_is_detected(module: object, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, name, lambda *_, **__: False)
    assert any(trial.run(seed).fault for seed in [*SEEDS, *range(1, 41)])
