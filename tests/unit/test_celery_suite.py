"""The runner of Celery's suite reports exactly the tests that pass only on Redis."""

from pathlib import Path

from tests.celery_suite.outcomes import ONLY_FOR_REDIS, Outcome, Result, differences


def results(**outcomes: Outcome) -> dict[str, Result]:
    return {test: Result(outcome, 1, Path("pytest.log")) for test, outcome in outcomes.items()}


def test_any_other_outcome_of_a_test_that_passes_on_redis_is_a_difference() -> None:
    redis = results(both=Outcome.PASSED, skips=Outcome.PASSED, hangs=Outcome.PASSED, neither=Outcome.FAILED)
    raftsched = results(both=Outcome.PASSED, skips=Outcome.SKIPPED, hangs=Outcome.TIMED_OUT, neither=Outcome.FAILED)
    assert differences({"redis": redis, "raftsched": raftsched}) == ["hangs", "skips"]
    assert differences({"raftsched": raftsched}) == ["hangs", "neither"]


def test_a_listed_test_may_only_be_skipped() -> None:
    skips, fails, *_ = ONLY_FOR_REDIS
    redis = results(**{skips: Outcome.PASSED, fails: Outcome.PASSED})
    raftsched = results(**{skips: Outcome.SKIPPED, fails: Outcome.FAILED})
    assert differences({"redis": redis, "raftsched": raftsched}) == [fails]


def test_a_test_with_a_fixed_time_limit_may_fail_but_not_hang_or_crash() -> None:
    timed = [f"test_tasks.py::test_trace_log_arguments::{name}" for name in "abc"]
    tests = [*timed, "test_canvas.py::test_group::test_large_group_of_another_kind"]
    redis = results(**dict.fromkeys(tests, Outcome.PASSED))
    outcomes = Outcome.FAILED, Outcome.TIMED_OUT, Outcome.CRASHED, Outcome.FAILED
    raftsched = results(**dict(zip(tests, outcomes, strict=True)))
    assert differences({"redis": redis, "raftsched": raftsched}) == sorted(tests[1:])
    assert differences({"raftsched": raftsched}) == sorted(tests[1:])
