"""bench.day plans the design's load, and finds lost, repeated and late ticks in the handlers' records."""

import numpy as np

from bench.day import attempts
from bench.day.plan import FIRST_NUMBER, Day, tick_keys


def test_a_day_has_its_rate_and_its_midnight_among_all_jobs() -> None:
    day = Day(jobs=200_000, rate=20, due=4_000)
    ticks = day.ticks(1_000 * day.longest_s)
    due_ms, places = ticks >> 32, (ticks & 0xFFFFFFFF) - FIRST_NUMBER
    is_midnight = due_ms == day.midnight_ms
    assert is_midnight.sum() == day.due
    each_minute = np.bincount(due_ms[~is_midnight] // 60_000)
    assert np.allclose(each_minute, 60 * day.rate, rtol=0.15)
    for chosen in (is_midnight, due_ms < 60_000):
        assert len(set(places[chosen] * 50 // day.jobs)) == 50


def test_a_job_ticks_again_after_its_period() -> None:
    day = Day(jobs=100, rate=10, due=0)
    assert len(set(day.ticks(30_000).tolist())) == 300


def test_a_retry_is_neither_late_nor_a_repetition() -> None:
    retried = [(1, 0, -500, 9_000, 9_001), (1, 1, -500, 0, 1)]
    repeated, only_failed = [(2, 0, 500, 1_500, 1_501), (2, 0, 500, 7_000, 7_001)], [(3, 1, 500, 2_500, 2_501)]
    recorded = np.array(retried + repeated + only_failed, attempts.ATTEMPT)
    ticks = tick_keys(np.array([1, 2, 3, 4]), np.array([-500, 500, 500, 500]))
    assert attempts.without(ticks, recorded).tolist() == ticks[2:].tolist()
    assert attempts.ran_twice(recorded) == 1
    assert attempts.late_s(attempts.first_starts(recorded)) == {"p50": 1.0, "p99": 2.0, "p999": 2.0, "max": 2.0}
