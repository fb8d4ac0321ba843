"""Describes the outcomes of tests, and compares those of the two brokers."""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

# The file to which plugin.py appends the outcomes.
OUTCOMES_VARIABLE = "RAFTSCHED_TEST_OUTCOMES"
BROKERS = ("redis", "raftsched")
_CHANNELS = "it lists Redis's channels, to see the subscriptions of the backend"
# The tests that are skipped on raftsched, and why. The first four look into Redis for the backend's own data. The
# last meets a difference of the broker that docs/from-celery.md names.
ONLY_FOR_REDIS = {
    "t/integration/test_canvas.py::test_chord::test_chord_on_error": "it reads the chord's sorted set from Redis",
    "t/integration/test_canvas.py::test_chord::test_redis_subscribed_channels_leak": _CHANNELS,
    **{
        f"t/integration/test_tasks.py::test_task_redis_result_backend::test_asyncresult_{name}": _CHANNELS
        for name in ("forget_cancels_subscription", "get_cancels_subscription")
    },
    "t/integration/test_inspect.py::test_Inspect::test_scheduled": "a countdown waits in the cluster, not in a worker",
}
# The names of the tests and classes that have a fixed time limit, which a slow machine misses. They run first, and
# alone. Their failures are reported, but are exempt from the verdict.
TIMED = {
    "test_mutable_errback_called_by_chord_from_group_fail_multiple_on_body_failure": "a second for fifty tasks",
    "test_trace_log_arguments": "10 ms for a log record",
    **dict.fromkeys(
        ("test_large_group", "test_large_header", "test_chain_to_a_chord_with_large_header"), "60 s for 1,000 tasks"
    ),
}


class Outcome(StrEnum):
    PASSED = "passed"
    FAILED = "failed"
    TIMED_OUT = "timed out"
    CRASHED = "crashed"
    SKIPPED = "skipped"
    XFAILED = "xfailed"


FAULTS = (Outcome.FAILED, Outcome.TIMED_OUT, Outcome.CRASHED)


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of a test's last try, the number of its tries, and pytest's output for that try."""

    outcome: Outcome
    tries: int
    log: Path


# The results by broker, and then by pytest's id of the test.
Results = Mapping[str, Mapping[str, Result]]


def time_limit_of(test: str) -> str | None:
    """Returns the description of the test's fixed time limit, if it is listed."""
    return next((TIMED[name] for name in test.partition("[")[0].split("::") if name in TIMED), None)


def _is_exempt(test: str, result: Result) -> bool:
    if result.outcome is Outcome.SKIPPED:
        return test in ONLY_FOR_REDIS
    return result.outcome is Outcome.FAILED and time_limit_of(test) is not None


def differences(results: Results) -> list[str]:
    """Returns the tests that pass on Redis but not on raftsched. If only one broker ran, returns its faults.

    Exempt are the skips in ONLY_FOR_REDIS, and the failures in TIMED.
    """
    if len(results) == 1:
        (tests,) = results.values()
        return sorted(
            test for test, result in tests.items() if result.outcome in FAULTS and not _is_exempt(test, result)
        )
    redis, raftsched = (
        {test for test, result in results[broker].items() if result.outcome is Outcome.PASSED} for broker in BROKERS
    )
    excused = {test for test, result in results["raftsched"].items() if _is_exempt(test, result)}
    return sorted(redis - raftsched - excused)


def report(results: Results) -> Iterator[str]:
    """Yields the lines of the final report."""
    yield f"{'':10}" + "".join(f"{outcome:>11}" for outcome in Outcome)
    for broker, tests in results.items():
        counts = Counter(result.outcome for result in tests.values())
        yield f"{broker:10}" + "".join(f"{counts[outcome]:>11}" for outcome in Outcome)
    for broker, tests in results.items():
        for test, result in sorted(tests.items()):
            if result.outcome in FAULTS:
                yield f"\n{result.outcome} on {broker}: {test}\n  {result.log}"
                if _is_exempt(test, result):
                    yield f"  exempt, because it allows {time_limit_of(test)}"
            elif result.tries > 1:
                yield f"\n{result.outcome} on {broker} at try {result.tries}: {test}"
    for test, reason in ONLY_FOR_REDIS.items():
        if (own := results.get("raftsched", {}).get(test)) and own.outcome is Outcome.SKIPPED:
            yield f"\nonly for Redis, because {reason}: {test}"
    if len(results) > 1:
        different = differences(results)
        yield f"\nTests that pass on Redis but not on raftsched: {len(different)}"
        yield from (f"  {test} ({results['raftsched'][test].outcome})" for test in different)
