"""The disk forecast announces lasting growth, and nothing else."""

from collections.abc import Callable

import pytest

from raftsched.model.growth import Bound, Forecast, Part, Sample, forecast, with_sample
from raftsched.model.limits import DAY_MS, HOUR_MS, MINUTE_MS

Curve = Callable[[int], int]
BOUNDS = dict.fromkeys(Part, Bound(7 * DAY_MS)) | {Part.JOBS: Bound(30 * DAY_MS)}


def steady(time_ms: int) -> int:
    """One byte a millisecond, so that sizes can be written as durations."""
    return time_ms


def forecasts(
    jobs: Curve, until_ms: int, capacity: int, request_ids: Curve = lambda _: 0, *, evicts: bool = False
) -> list[Forecast]:
    samples, found = list[Sample](), []
    for time_ms in range(0, until_ms + 1, until_ms // 360):
        sizes = jobs(time_ms), request_ids(time_ms), 0, 0
        samples = with_sample(samples, Sample(time_ms, sizes))
        found.append(forecast(samples, BOUNDS, capacity - sum(sizes), evicts=evicts))
    assert len(samples) < 70
    return found


def test_steady_growth_is_announced_with_a_retention_that_fits() -> None:
    found = forecasts(steady, 5 * DAY_MS, 15 * DAY_MS)[-1]
    assert found.is_urgent
    assert (found.full_in_ms, found.fitting_age_ms) == pytest.approx((10 * DAY_MS, 13 * DAY_MS))


def test_nightly_batches_are_a_trend() -> None:
    for found in forecasts(lambda at: at // DAY_MS * DAY_MS, 8 * DAY_MS, 14 * DAY_MS)[200:]:
        assert found.is_urgent


def test_growth_that_retention_will_end_is_never_announced() -> None:
    assert {one.full_in_ms for one in forecasts(lambda at: min(at, 30 * DAY_MS), 90 * DAY_MS, 33 * DAY_MS)} == {None}


def test_more_load_on_a_cluster_that_had_stopped_growing_is_announced() -> None:
    found = forecasts(lambda at: min(at, 30 * DAY_MS) + max(0, at - 40 * DAY_MS), 45 * DAY_MS, 45 * DAY_MS)[-1]
    assert found.is_urgent
    assert 0 < 2 * found.fitting_age_ms < 45 * DAY_MS


def test_growth_that_outlives_retention_is_announced_without_a_retention() -> None:
    found = forecasts(steady, 42 * DAY_MS, 50 * DAY_MS)[-1]
    assert (found.is_urgent, found.fitting_age_ms) == (True, 0)


@pytest.mark.parametrize("length_ms", [1, 30_000, 10 * MINUTE_MS])
def test_an_import_raises_no_alarm_once_it_has_ended(length_ms: int) -> None:
    found = forecasts(lambda at: at + min(max(at - 300_000, 0), length_ms) * 10**10 // length_ms, HOUR_MS, 3 * 10**10)
    assert not any(one.is_urgent for one in found[(320_000 + length_ms * 9 // 8) // 10_000 :])


def test_a_budget_ends_the_growth_of_jobs_but_not_of_request_ids() -> None:
    assert forecasts(steady, DAY_MS, 3 * DAY_MS, evicts=True)[-1].full_in_ms is None
    found = forecasts(steady, DAY_MS, 3 * DAY_MS, steady, evicts=True)[-1]
    assert found[2:] == pytest.approx((2 * DAY_MS, 0, 2.6 * DAY_MS, 0))


def test_samples_from_the_future_are_dropped() -> None:
    assert with_sample([Sample(1, ()), Sample(9, ())], Sample(5, ())) == [Sample(1, ()), Sample(5, ())]
