"""The pace of sweeps."""

import pytest

from raftsched.dispatch.sweep_loop import FAILED_WAIT_S, LEAST_PAUSE_S, MOST_INTERNED_WAITS, SCANNING_WAIT_S, SweepLoop
from raftsched.model.errors import NoQuorum
from raftsched.state.results import Reclaimed, Rejected, Result
from tests.unit.dispatch.support import ManualClock, Submitted, Views


def pause_after(results: list[Result]) -> float | None:
    clock, submitted = ManualClock(), Submitted()
    loop = SweepLoop(machine=Views(sweep_due=True), submit=submitted, clock=clock)
    for result in results:
        clock.now_s += LEAST_PAUSE_S
        loop.poll(clock.now_s)
        loop.poll(clock.now_s)
        assert len(submitted.waiting) == 1
        submitted.resolve(result)
    return loop.poll(clock.now_s)


def test_nothing_is_proposed_while_no_sweep_is_due() -> None:
    clock, submitted = ManualClock(), Submitted()
    assert SweepLoop(machine=Views(), submit=submitted, clock=clock).poll(clock.now_s + LEAST_PAUSE_S) is None
    assert not submitted.commands


def test_a_long_fruitless_sweep_is_followed_by_a_long_pause() -> None:
    results: list[Result] = [Reclaimed(0, done=number == 999) for number in range(1_000)]
    assert pause_after(results) == pytest.approx(20 * 1_000 * SCANNING_WAIT_S)


def test_a_sweep_that_removed_much_is_soon_followed_by_the_next() -> None:
    results: list[Result] = [Reclaimed(400 * (number >= 900), done=number == 999) for number in range(1_000)]
    assert pause_after(results) == LEAST_PAUSE_S


def test_a_step_that_failed_is_tried_again() -> None:
    assert pause_after([Rejected(NoQuorum())]) == FAILED_WAIT_S


def test_a_sweep_waits_for_the_batch_whose_profiles_were_just_interned() -> None:
    clock, submitted = ManualClock(), Submitted()
    loop = SweepLoop(machine=Views(sweep_due=True, interned_index=7), submit=submitted, clock=clock)
    wait_s = loop.poll(now_s := clock.now_s + LEAST_PAUSE_S)
    assert wait_s
    assert not submitted.commands
    loop.poll(now_s + wait_s)
    assert submitted.commands


def test_a_stream_of_batches_delays_each_sweep_only_a_few_times() -> None:
    clock, submitted, views = ManualClock(), Submitted(), Views(sweep_due=True)
    loop = SweepLoop(machine=views, submit=submitted, clock=clock)
    for proposes in 2 * ([False] * MOST_INTERNED_WAITS + [True] * 3):
        clock.now_s += LEAST_PAUSE_S
        views.interned_index += 1
        loop.poll(clock.now_s)
        assert bool(submitted.waiting) == proposes
        if proposes:
            submitted.resolve(Reclaimed(1, done=len(submitted.commands) == 3))
