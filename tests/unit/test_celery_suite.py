"""The runner of Celery's suite reports exactly the tests that pass only on Redis."""

from pathlib import Path

from tests.celery_suite.outcomes import Outcome, Result, differences


def results(**outcomes: Outcome) -> dict[str, Result]:
    return {test: Result(outcome, 1, Path("pytest.log")) for test, outcome in outcomes.items()}


def test_any_other_outcome_of_a_test_that_passes_on_redis_is_a_difference() -> None:
    redis = results(both=Outcome.PASSED, skips=Outcome.PASSED, hangs=Outcome.PASSED, neither=Outcome.FAILED)
    raftsched = results(both=Outcome.PASSED, skips=Outcome.SKIPPED, hangs=Outcome.TIMED_OUT, neither=Outcome.FAILED)
    assert differences({"redis": redis, "raftsched": raftsched}) == ["hangs", "skips"]
    assert differences({"raftsched": raftsched}) == ["hangs", "neither"]
