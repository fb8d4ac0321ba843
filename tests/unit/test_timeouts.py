"""Finds literal timeouts below a second in the tests, since they make a test depend on a quiet machine.

A test must pass even if a process is not scheduled for two seconds. So wait for an event, use a fake clock, or, where
nothing has to succeed within the timeout, use `EXPIRING_S` from `tests/waiting.py`. A timeout of at most a millisecond
means "at once", and is allowed. The search reads single lines, so it also covers the programs in strings.
"""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parents[1]

# The files whose paths begin like this use simulated time, or durations only as data.
WITHOUT_REAL_TIME = ("sim/", "reference/", "unit/model/", "unit/state/", "unit/test_timeouts.py")
# The remaining short timeouts by file, each as a part of its line and with its reason.
EXCEPTIONS = {
    "cluster/celery/test_failures.py": {
        "broker_connection_timeout=0.1": "it shortens a lock in Redis, which has to expire",
        '{"send_timeout": 0.3}': "a worker's send has to time out during the outage",
    },
    "conformance/test_exchanges.py": {"run_timeout_ms=700": "any outcome passes, a run timeout too"},
    "conformance/programs/main.go": {'"limited.timed"': "its handler never ends"},
    "conformance/programs/main.py": {'"limited.timed"': "its handler never ends"},
    "conformance/programs/main.ts": {'"limited.timed"': "its handler never ends"},
    "conformance/test_task_limits.py": {'"run_timeout": 0.6': "its handler never ends"},
    "conformance/test_workers.py": {"run_timeout_ms=500": "the handlers never end, and a late lease is offered again"},
    "unit/api/calls/test_malformed_requests.py": {"if may_wait": "DEADLINE_EXCEEDED passes too"},
    "unit/client/worker/test_exchanges.py": {"run_timeout=0.5": "a soak test of a result just before its timeout"},
    "unit/client/worker/test_waits.py": {'"_MAX_WAIT_S", 0.1': "a fake clock"},
    "unit/dispatch/test_pending.py": {"now_s=0,": "a fake clock"},
    "unit/node/test_engine.py": {"time.monotonic() + 0.1": "a period in which nothing may happen"},
    "unit/outbox/contract.py": {"start_deadline=0.5": "a value that is refused"},
    "unit/raft/test_membership_changes.py": {"add(solo,": "a fake clock"},
    "unit/testing/test_same_past.py": {'"_REACTION_S"': "it lengthens a pause"},
    "unit/testing/test_frozen_time.py": {
        "run_timeout=0.1": "it can only expire, in a script that imports nothing of the tests",
        "sent.result(0.05)": "it can only expire, in the same script",
    },
}

_SECONDS = r"(?<![\w.])0\.(?!0+\b|00[01]\b|000)\d+\b(?!\.)"
_MILLISECONDS = r"(?<![\w.])(?:[2-9]|[1-9]\d\d?)(?![\d_.]| ?\*)"
_DURATION = rf"(?:{_SECONDS}|timedelta\((?:(?:seconds=){_SECONDS}|milliseconds={_MILLISECONDS}))"
_NAME = r"(?:timeout|deadline|grace|ttl|lease|stuck_after|within|\bwait)"
_FORMS = (
    # An argument, an attribute, a constant or a key.
    rf"(?i:{_NAME}(?:_s)?)\"? ?[=:] ?(?:time\.monotonic\(\) \+ )?{_DURATION}",
    rf"(?i:{_NAME}_?ms)\"? ?[=:] ?{_MILLISECONDS}",
    # The last positional argument.
    rf"(?:timeout|\bwait(?:_for|_result)?|\.join|\.result|\.drain)\((?:.*, )?{_DURATION}\)",
    # A patched constant of the product, unless it is the pause between two rounds of a loop.
    rf"setattr\(.*(?<!POLL)(?<!INTERVAL)(?<!ROUND)(?<!BACKOFF)_S\", (?:.* else )?{_SECONDS}",
    rf"--(?:[a-z]+-)?(?:timeout|grace)(?:\", \"|[= ]){_MILLISECONDS}ms",
    # An upper bound on elapsed time.
    rf"assert .*(?:monotonic|perf_counter)\(\) - \w+ <=? {_SECONDS}",
    # Go and TypeScript.
    r"(?:WithTimeout\(.*, |Timeout: +|Timeout\()(?:[2-9]|[1-9]\d\d?) ?\* ?time\.Millisecond",
    rf"AbortSignal\.timeout\({_MILLISECONDS}\)",
)
_SHORT_TIMEOUT = re.compile("|".join(_FORMS))
# Every form contains one of these, and few lines do. Trying the forms on all lines would take seconds.
_HINTS = ("0.", "ms", "Ms", "MS", "illisecond", "AbortSignal")


def short_timeouts(text: str) -> Iterator[tuple[int, str]]:
    """Yields the number and the text of each line that has a literal timeout below a second."""
    for number, line in enumerate(text.split("\n"), start=1):
        for hint in _HINTS:
            if hint in line:
                # A timeout in a loop's condition is the interval of a poll.
                if _SHORT_TIMEOUT.search(line) and not line.lstrip().startswith("while not "):
                    yield number, line.strip()
                break


def test_no_test_has_a_literal_timeout_below_a_second() -> None:
    found, unused = [], {(name, part) for name, parts in EXCEPTIONS.items() for part in parts}
    for path in TESTS.rglob("*"):
        if path.suffix not in (".py", ".go", ".ts") or "node_modules" in path.parts:
            continue
        if (name := path.relative_to(TESTS).as_posix()).startswith(WITHOUT_REAL_TIME):
            continue
        for number, line in short_timeouts(path.read_text()):
            if excused := {(name, part) for part in EXCEPTIONS.get(name, ()) if part in line}:
                unused -= excused
            else:
                found.append(f"tests/{name}:{number}: {line}")
    assert not found, "wait for an event, or use a fake clock or EXPIRING_S:\n" + "\n".join(found)
    assert not unused, "remove these from EXCEPTIONS"


@pytest.mark.parametrize(
    "line",
    [
        "Client(nodes, timeout_s=0.3)",
        "call(request, timeout=0.05)",
        "await asyncio.wait_for(ended.wait(), 0.5)",
        "async with asyncio.timeout(0.01):",
        "connection.settimeout(0.2)",
        "thread.join(0.1)",
        "Worker(nodes, grace=timedelta(milliseconds=100))",
        "app.send_timeout = timedelta(seconds=0.05)",
        "ScriptedCluster(ttl_ms=600)",
        'monkeypatch.setattr(failover, "_FIRST_ATTEMPT_S", 0.3)',
        'cli.run("queue", "list", "--timeout", "100ms")',
        "assert time.monotonic() - began_s < 0.5",
        "ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)",
        "await client.create(name, { timeoutMs: 20 });",
    ],
)
def test_the_usual_forms_are_noticed(line: str) -> None:
    assert [*short_timeouts(f"pass\n    {line}\n")] == [(2, line)]


@pytest.mark.parametrize(
    "line",
    [
        "Client(nodes, timeout_s=EXPIRING_S)",
        "call(request, timeout=10.5)",
        "call(request, timeout=0.001)",
        "ScriptedCluster(ttl_ms=30_000)",
        "ScriptedCluster(ttl_ms=4 * HOUR_MS)",
        "until(is_ready, every_s=0.2)",
        "while not ended.wait(0.01):",
        'monkeypatch.setattr(reading, "POLL_S", 0.01)',
        'monkeypatch.setattr(waits, "_MAX_WAIT_S", 0.0)',
        "assert time.monotonic() - began_s > 0.35",
    ],
)
def test_long_timeouts_intervals_and_lower_bounds_are_allowed(line: str) -> None:
    assert not [*short_timeouts(line)]
