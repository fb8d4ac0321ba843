"""The retention loop paces its steps, and idles while nothing has expired."""

import logging
from dataclasses import replace

import pytest

from raftsched.dispatch.reclaim_loop import (
    BURST_LATE_MS,
    FAILED_WAIT_S,
    IDLE_WAIT_S,
    LIMIT,
    MOST_LAG_MS,
    MOST_SLICES,
    REMOVING_WAIT_S,
    YIELD_MS,
    ReclaimLoop,
)
from raftsched.model.errors import InvalidField, NoQuorum
from raftsched.model.retention import RetentionSettings
from raftsched.state.results import Reclaimed, Rejected
from tests.unit.dispatch.support import ManualClock, Submitted, Views

SETTINGS = RetentionSettings(age_ms=5_000, executions=7, request_id_age_ms=9_000, dead_letter_quota=10)


class RunningClock(ManualClock):
    def wall_ms(self) -> int:
        return round(1_000 * self.now_s)


class Bench:
    def __init__(self) -> None:
        self.machine, self.submitted, self.clock = Views(reclaim_due=True), Submitted(), RunningClock()
        self.loop = ReclaimLoop(machine=self.machine, submit=self.submitted, clock=self.clock, settings=SETTINGS)
        # The executions that `lags_s` has let expire, and that are not removed yet.
        self.expired = 0

    def poll(self) -> float | None:
        return self.loop.poll(self.clock.now_s)

    def resolve(self, removed: int, *, done: bool = False, lag_ms: int) -> float | None:
        """Returns the pause after the next step has had this result."""
        assert self.poll() is None
        self.submitted.resolve(Reclaimed(removed, done, lag_ms))
        wait_s = self.poll()
        if wait_s is not None:
            self.clock.now_s += wait_s
        return wait_s


def test_a_step_carries_the_leaders_settings() -> None:
    bench = Bench()
    assert bench.poll() is None
    reclaim = bench.submitted.commands[0].reclaim
    assert (reclaim.age_ms, reclaim.executions, reclaim.request_id_age_ms) == (5_000, 7, 9_000)
    assert 0 < reclaim.limit <= 1_000


def test_there_is_one_step_at_a_time() -> None:
    bench = Bench()
    bench.poll()
    bench.clock.now_s += 1_000
    bench.poll()
    assert bench.submitted.kinds() == ["reclaim"]


def test_steps_speed_up_only_when_the_expiry_index_lags() -> None:
    bench = Bench()
    assert bench.resolve(0, lag_ms=MOST_LAG_MS) == pytest.approx(REMOVING_WAIT_S)
    assert bench.resolve(0, lag_ms=MOST_LAG_MS + 1) == pytest.approx(REMOVING_WAIT_S / 2)
    assert bench.resolve(0, done=True, lag_ms=0) == pytest.approx(IDLE_WAIT_S)


def test_removal_keeps_up_with_ten_thousand_one_offs_a_second() -> None:
    """Each one-off has a request_id, which must be removed too. A step's result takes some time to arrive."""
    bench = Bench()
    until_s = bench.clock.now_s + 60
    old = 0.0
    while bench.clock.now_s < until_s:
        began_s = bench.clock.now_s
        bench.poll()
        removed = min(int(old), bench.submitted.commands[-1].reclaim.limit)
        bench.clock.now_s += 0.02
        bench.submitted.resolve(Reclaimed(removed, done=False, lag_ms=0))
        bench.clock.now_s += bench.poll() or 0.0
        old += 20_000 * (bench.clock.now_s - began_s) - removed
    assert old < 10_000


def lags_s(bench: Bench, seconds: int, *, is_overloaded: bool = False, examined: int = LIMIT) -> list[float]:
    """Runs four rounds a second, in which 24,000 executions fire and as many expire. Returns the lag after each."""
    per_s, found = 24_000, []
    for _ in range(4 * seconds):
        bench.machine.reclaim_due_since_ms = bench.clock.wall_ms() - 1_000 * bench.expired // per_s
        bench.loop.poll(bench.clock.now_s, is_overloaded=is_overloaded)
        bench.clock.now_s += 0.2
        bench.machine.counters = replace(bench.machine.counters, executions=bench.machine.counters.executions + 6_000)
        bench.expired += 6_000
        assert len(bench.submitted.waiting) <= MOST_SLICES
        while bench.submitted.waiting:
            bench.expired -= (removed := min(bench.expired, examined))
            lag_ms = 1_000 * bench.expired // per_s
            bench.submitted.resolve(Reclaimed(removed, not bench.expired, lag_ms, examined=removed))
        bench.clock.now_s += REMOVING_WAIT_S
        found.append(bench.expired / per_s)
    return found


def test_removal_keeps_up_although_each_slice_waits_for_a_long_round() -> None:
    assert max(lags_s(Bench(), 60)) < 2 * IDLE_WAIT_S


def test_removal_yields_to_an_overload_for_five_minutes_and_then_catches_up() -> None:
    bench = Bench()
    # To catch up any sooner would take twice the work from the burst.
    assert lags_s(bench, 600, is_overloaded=True)[-1_100:] == pytest.approx(
        [YIELD_MS / 1_000] * 1_100, abs=IDLE_WAIT_S + 1
    )
    assert lags_s(bench, 300)[-1] < 2 * IDLE_WAIT_S


def due_from_now() -> Bench:
    bench = Bench()
    bench.machine.reclaim_due_since_ms = bench.clock.wall_ms()
    return bench


def seconds_until_a_slice(bench: Bench, *, overloaded_for_s: float) -> float:
    began_s = bench.clock.now_s
    while wait_s := bench.loop.poll(bench.clock.now_s, is_overloaded=bench.clock.now_s < began_s + overloaded_for_s):
        bench.clock.now_s += wait_s
    assert bench.submitted.waiting
    return bench.clock.now_s - began_s


@pytest.mark.parametrize(
    ("overloaded_for_s", "is_firing_behind", "expected_s"),
    [(0, True, 0), (60, False, 60), (60, True, YIELD_MS / 1_000), (3_600, False, YIELD_MS / 1_000)],
)
def test_nothing_is_proposed_during_a_burst(overloaded_for_s: float, is_firing_behind: bool, expected_s: float) -> None:
    bench = due_from_now()
    bench.machine.due_ms = bench.clock.wall_ms() - BURST_LATE_MS if is_firing_behind else None
    assert seconds_until_a_slice(bench, overloaded_for_s=overloaded_for_s) == pytest.approx(expected_s, abs=IDLE_WAIT_S)


@pytest.mark.parametrize("examined", [0, LIMIT])
def test_expired_keys_are_removed_in_a_burst_that_never_ends(examined: int) -> None:
    bench = due_from_now()
    seconds_until_a_slice(bench, overloaded_for_s=3_600)
    bench.submitted.resolve(Reclaimed(LIMIT, done=False, lag_ms=0, examined=examined))
    assert seconds_until_a_slice(bench, overloaded_for_s=3_600) <= REMOVING_WAIT_S


def test_work_without_a_due_time_starts_no_catch_up_in_a_burst(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench()
    monkeypatch.setattr(bench.machine, "reclaim_is_due", lambda *_: True)
    lags_s(bench, 10, is_overloaded=True)
    assert len(bench.submitted.commands) == 40


def test_slices_that_are_busy_with_other_checks_go_one_at_a_time() -> None:
    bench = Bench()
    lags_s(bench, 10, examined=LIMIT // 3)
    assert len(bench.submitted.commands) == 40


def test_nothing_is_proposed_while_nothing_has_expired() -> None:
    bench = Bench()
    bench.machine.reclaim_due = False
    assert bench.poll() == IDLE_WAIT_S
    bench.machine.reclaim_due = True
    assert bench.poll() == IDLE_WAIT_S
    assert bench.submitted.commands == []
    bench.clock.now_s += IDLE_WAIT_S
    bench.poll()
    assert bench.submitted.kinds() == ["reclaim"]


def test_a_step_without_a_result_is_proposed_again() -> None:
    bench = Bench()
    bench.poll()
    bench.submitted.resolve(Rejected(NoQuorum()))
    assert bench.poll() == pytest.approx(FAILED_WAIT_S)
    bench.clock.now_s += FAILED_WAIT_S
    bench.poll()
    assert bench.submitted.kinds() == ["reclaim", "reclaim"]


def test_too_many_dead_letters_are_logged_once_until_there_are_fewer(caplog: pytest.LogCaptureFixture) -> None:
    bench = Bench()
    logged = []
    with caplog.at_level(logging.WARNING):
        for dead_letters in (10, 11, 12, 10, 11):
            bench.machine.counters.dead_letters = dead_letters
            bench.poll()
            logged.append(len(caplog.records))
    assert logged == [0, 1, 1, 1, 2]
    assert "11 dead letters" in caplog.records[0].getMessage()


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        ({"age_ms": 999}, "retention.age_ms"),
        ({"request_id_age_ms": -1}, "retention.request_id_age_ms"),
        ({"executions": 100_001}, "retention.executions"),
        ({"dead_letter_max_age_ms": 999}, "retention.dead_letter_max_age_ms"),
        ({"dead_letter_quota": -1}, "retention.dead_letter_quota"),
    ],
)
def test_invalid_retention_settings_are_refused(settings: dict[str, int], field: str) -> None:
    with pytest.raises(InvalidField) as caught:
        RetentionSettings(**settings)
    assert caught.value.field == field
