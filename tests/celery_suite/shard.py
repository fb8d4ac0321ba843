"""Runs a part of the suite on one broker, with servers of its own.

The tests of a pytest process share one worker. So the process ends at the first failure or timeout, and the remaining
tests get a new process and new servers.
"""

import itertools
import json
import os
import signal
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.compare.servers import Redis
from tests.celery_suite.outcomes import FAULTS, OUTCOMES_VARIABLE, Outcome, Result
from tests.celery_suite.suite import CannotRun, Suite
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process
from tests.waiting import until

# Celery gives up to six tries to the tests that it marks as flaky.
FLAKY_TRIES = 3
_POLL_S = 0.5


@dataclass(frozen=True, slots=True)
class Shard:
    """Each pytest process gets a numbered directory below `directory`. Setting `stop` ends the run early."""

    suite: Suite
    broker: str
    # Where the broker raftsched has its results stored: "raftsched" or "redis".
    backend: str
    nodes: int
    timeout_s: float
    directory: Path
    stop: threading.Event

    def run(self, tests: Sequence[str]) -> dict[str, Result]:
        """Returns the result of each test. Raises CannotRun."""
        results: dict[str, Result] = {}
        tries: Counter[str] = Counter()
        for number in itertools.count(1):
            left = [test for test in tests if test not in results]
            if not left or self.stop.is_set():
                break
            log = self.directory / str(number) / "pytest.log"
            for test, outcome, is_flaky in self._run_process(left, log):
                tries[test] += 1
                if outcome in FAULTS:
                    print(f"{outcome} on {self.broker} at try {tries[test]}: {test}", flush=True)
                if not (outcome is Outcome.FAILED and is_flaky and tries[test] < FLAKY_TRIES):
                    results[test] = Result(outcome, tries[test], log)
        return results

    def _run_process(self, tests: Sequence[str], log: Path) -> Iterator[tuple[str, Outcome, bool]]:
        """Yields each test that one process reaches, with its outcome and whether Celery marks it as flaky."""
        outcomes = log.with_name("outcomes.jsonl")
        outcomes.parent.mkdir(parents=True)
        outcomes.touch()
        options = ["-p", "tests.celery_suite.plugin", "--verbose", "--exitfirst", f"--basetemp={log.with_name('tmp')}"]
        with self._servers(log.parent) as environment:
            environment |= {OUTCOMES_VARIABLE: str(outcomes), "WORKER_LOGLEVEL": "INFO"}
            pytest = Process("pytest", self.suite.command(*options, *tests), log, environment)
            pytest.start()
            try:
                is_hanging = self._wait(pytest, outcomes)
            finally:
                pytest.kill()
        lines: list[dict[str, Any]] = list(map(json.loads, outcomes.read_text().splitlines()))
        yield from ((line["test"], Outcome(line["outcome"]), line["is_flaky"]) for line in lines)
        if self.stop.is_set() or any(line["outcome"] == Outcome.FAILED for line in lines):
            return
        if "collected" not in log.read_text(errors="replace"):
            raise CannotRun(f"pytest did not start on {self.broker}:\n{pytest.tail()}")
        if unreached := [test for test in tests if test not in {line["test"] for line in lines}]:
            yield unreached[0], Outcome.TIMED_OUT if is_hanging else Outcome.CRASHED, False

    def _wait(self, pytest: Process, outcomes: Path) -> bool:
        """Waits until the process ends. If no test ends within the timeout, aborts the process and returns True."""
        size_bytes, progress_s = 0, time.monotonic()
        while pytest.alive and not self.stop.wait(_POLL_S):
            if outcomes.stat().st_size > size_bytes:
                size_bytes, progress_s = outcomes.stat().st_size, time.monotonic()
            elif time.monotonic() - progress_s > self.timeout_s:
                # pytest's fault handler then writes the stack of every thread to the log.
                os.kill(pytest.pid, signal.SIGABRT)
                until(lambda: not pytest.alive, "pytest has aborted")
                return True
        return False

    @contextmanager
    def _servers(self, directory: Path) -> Iterator[dict[str, str]]:
        """Runs the servers, and yields the variables by which the suite finds them. Its tasks keep notes in Redis."""
        with ExitStack() as stack:
            redis = stack.enter_context(closing(Redis(directory / "redis", "--appendonly", "no")))
            broker_url = redis.url
            if self.broker == "raftsched":
                cluster = Cluster(directory, nodes=self.nodes, session_ttl_ms=10_000)
                stack.enter_context(closing(cluster)).start()
                broker_url = "raftsched://" + "/".join(cluster.addresses.values()) + "?priority_order=rabbitmq"
            yield {
                "TEST_BROKER": broker_url,
                "TEST_BACKEND": broker_url if self.backend == "raftsched" else redis.url,
                "REDIS_HOST": "127.0.0.1",
                "REDIS_PORT": str(redis.port),
            }
