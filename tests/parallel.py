"""A pytest plugin that collects the tests once, and runs them in forks of the collecting process.

There are two pools of forks. One runs the tests that depend on real time, because they use processes, sockets or
threads. The other runs the CPU-bound tests at a lower priority, so they use the cores while the first pool waits.
When the first pool has no test left, its forks help the second, which other load on the machine could starve.
Tests marked `needs_cores` run in one further fork, once the first pool has ended.
With pytest-xdist, each of these processes would import and collect the whole suite again.

Importing a test module must not start a thread or use gRPC, since neither survives a fork.
"""

import atexit
import io
import math
import os
import signal
import sys
import tempfile
import time
import traceback
from collections import defaultdict, deque
from dataclasses import dataclass, field
from multiprocessing.connection import Connection, Pipe, wait
from typing import NoReturn

import pytest

from tests.leaks import report_remaining_leaks

# The prefixes of the ids of tests that only compute, and have no deadlines in real time.
CPU_BOUND = (
    "tests/reference/",
    "tests/released/test_golden_logs.py",
    "tests/sim/",
    "tests/unit/model/",
    "tests/unit/raft/test_random_",
    "tests/unit/state/",
    "tests/unit/store/",
    "tests/unit/test_docs.py",
    "tests/unit/test_docs_site.py",
    "tests/unit/test_house.py",
)
# A process with this niceness gets a quarter of a core that it shares with a normal process.
NICENESS = 5
# Any other test takes about as long as this many unit tests.
UNIT_TESTS_PER_OTHER = 30
# A fork is killed if it is silent for this much longer than its test's time limit. pytest-timeout cannot interrupt C
# code, and does not limit the teardown of a failed test.
KILL_GRACE_S = 60


def pytest_addoption(parser: pytest.Parser) -> None:
    # The public method refuses short options in lower case.
    parser.getgroup("general")._addoption(
        "-n", dest="forks", type=int, default=0, help="processes for tests in real time; 0 runs all tests serially"
    )


def pytest_configure(config: pytest.Config) -> None:
    if config.option.forks < 0:
        raise pytest.UsageError("-n needs a number of processes, or 0 to run all tests serially")


class Pool:
    """Distributes tests so that adjacent ones run in the same fork, where they share a cluster or a browser."""

    def __init__(self, items: list[pytest.Item], niceness: int) -> None:
        self.niceness = niceness
        directories: dict[tuple[str, ...], deque[pytest.Item]] = defaultdict(deque)
        for item in items:
            directories[tuple(item.nodeid.partition("::")[0].split("/")[:2])].append(item)
        # Each test that has not been taken is either in a directory that no fork has begun, or in one fork's queue.
        self._directories = sorted(directories.values(), key=_cost)
        self._queues: dict[int, deque[pytest.Item]] = defaultdict(deque)

    def take(self, fork: int) -> pytest.Item | None:
        """Returns the fork's next test. An idle fork begins a directory, or steals half of the costliest queue."""
        queue = self._queues[fork]
        if not queue and self._directories:
            queue += self._directories.pop()
        elif not queue:
            costliest = max(self._queues.values(), key=_cost)
            queue.extendleft([costliest.pop() for _ in range((len(costliest) + 1) // 2)])
        return queue.popleft() if queue else None

    def release(self, fork: int, items: deque[pytest.Item]) -> None:
        self._queues[fork].extendleft(reversed(items))


def _cost(items: deque[pytest.Item]) -> int:
    return sum(1 if item.nodeid.startswith("tests/unit/") else UNIT_TESTS_PER_OTHER for item in items)


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    options = session.config.option
    has_errors = session.testsfailed and not options.continue_on_collection_errors
    if not options.forks or options.collectonly or options.usepdb or has_errors:
        return None
    last = [item for item in session.items if item.get_closest_marker("needs_cores")]
    others = [item for item in session.items if not item.get_closest_marker("needs_cores")]
    real_time = Pool([item for item in others if not item.nodeid.startswith(CPU_BOUND)], 0)
    cpu_bound = Pool([item for item in others if item.nodeid.startswith(CPU_BOUND)], NICENESS)
    cores = len(os.sched_getaffinity(0))
    pools = [real_time] * options.forks + [cpu_bound] * min(options.forks, cores)
    _Parent(session, pools, Pool(last, 0) if last else None).run()
    if session.shouldfail:
        raise session.Failed(session.shouldfail)
    if session.shouldstop:
        raise session.Interrupted(session.shouldstop)
    return True


@dataclass
class _Fork:
    number: int
    pid: int
    # The running test and the next one. pytest needs the next one to decide which fixtures to keep.
    unfinished: deque[pytest.Item] = field(default_factory=deque)
    # The time of the last message, and the time limit of the running or last test.
    seen_s: float = field(default_factory=time.monotonic)
    limit_s: float = math.inf
    has_hung: bool = False


def _time_limit_s(item: pytest.Item) -> float:
    marker = item.get_closest_marker("timeout")
    if marker is None:
        return item.config.getoption("timeout") or math.inf
    return (marker.args[0] if marker.args else marker.kwargs.get("timeout")) or math.inf


class _Parent:
    """Starts the forks, and passes their reports to pytest. `pools` has the pool of each fork, the CPU-bound last.

    A fork for the pool `last` starts once all forks of the first pool have ended.

    A fork sends either a serialized report, or None to request a test. The response to a request is an index into
    `session.items`, or None at the end.
    """

    def __init__(self, session: pytest.Session, pools: list[Pool], last: Pool | None) -> None:
        self._session, self._config, self._pools, self._last = session, session.config, pools, last
        self._indexes = {item: index for index, item in enumerate(session.items)}
        self._forks: dict[Connection, _Fork] = {}

    def run(self) -> None:
        # The forks share one base directory. Files interleave, so the progress lines do not name them.
        self._config._tmp_path_factory.getbasetemp()
        self._config.pluginmanager.get_plugin("terminalreporter").showfspath = False
        try:
            for number in range(len(self._pools)):
                self._start(number)
            while self._forks:
                for connection in wait(self._forks, timeout=1):
                    try:
                        self._serve(connection)
                    except (EOFError, ConnectionError):
                        self._reap(connection)
                self._kill_hung()
        finally:
            for connection in self._forks:
                connection.close()
            for fork in self._forks.values():
                os.waitpid(fork.pid, 0)

    def _start(self, number: int) -> None:
        ours, theirs = Pipe()
        sys.stdout.flush()
        if (pid := os.fork()) == 0:
            for connection in (ours, *self._forks):
                connection.close()
            os.environ.update(PYTEST_FORK=str(number), PYTEST_FORKS=str(len(self._pools)))
            os.nice(self._pools[number].niceness)
            _Child(self._session, theirs).run()
        theirs.close()
        self._forks[ours] = _Fork(number, pid)

    def _serve(self, connection: Connection) -> None:
        fork = self._forks[connection]
        if (data := connection.recv()) is not None:
            self._report(fork, self._config.hook.pytest_report_from_serializable(config=self._config, data=data))
        elif self._session.shouldfail or self._session.shouldstop:
            connection.send(None)
        else:
            if item := self._pools[fork.number].take(fork.number) or self._pools[-1].take(fork.number):
                fork.unfinished.append(item)
            connection.send(self._indexes.get(item))
        fork.seen_s = time.monotonic()
        if fork.unfinished:
            fork.limit_s = _time_limit_s(fork.unfinished[0])

    def _kill_hung(self) -> None:
        for fork in self._forks.values():
            if time.monotonic() > fork.seen_s + fork.limit_s + KILL_GRACE_S:
                fork.has_hung = True
                # pytest's fault handler prints the stacks of all threads before the fork ends.
                os.kill(fork.pid, signal.SIGABRT)

    def _report(self, fork: _Fork, report: pytest.TestReport) -> None:
        self._config.hook.pytest_runtest_logreport(report=report)
        if report.when == "teardown":
            fork.unfinished.popleft()
            self._config.hook.pytest_runtest_logfinish(nodeid=report.nodeid, location=report.location)

    def _reap(self, connection: Connection) -> None:
        """Waits for a fork that has ended. If it died in a test, fails that test and replaces the fork."""
        fork = self._forks.pop(connection)
        connection.close()
        code = os.waitstatus_to_exitcode(os.waitpid(fork.pid, 0)[1])
        ending = "hung, and was killed" if fork.has_hung else f"ended with exit code {code}"
        message = f"test process {fork.number} {ending}"
        if fork.unfinished:
            item = fork.unfinished[0]
            self._report(fork, pytest.TestReport(item.nodeid, item.location, {}, "failed", message, "teardown"))
            self._pools[fork.number].release(fork.number, fork.unfinished)
            self._start(fork.number)
        elif code:
            self._session.shouldfail = message
        elif self._last and all(self._pools[other.number] is not self._pools[0] for other in self._forks.values()):
            # Number 0 belongs to the first pool, so it is free now, along with its ports.
            self._pools[0], self._last = self._last, None
            self._start(0)


class _Child:
    """Runs tests in a fork. It is also the plugin that sends their reports to the parent."""

    def __init__(self, session: pytest.Session, connection: Connection) -> None:
        self._session, self._config, self._connection = session, session.config, connection

    def run(self) -> NoReturn:
        """Exits without returning into pytest, because only the parent may finish the session."""
        code = 1
        try:
            atexit._clear()
            # Otherwise a process that a test has forked would keep the pipe open, and hide this fork's end.
            os.register_at_fork(after_in_child=self._connection.close)
            self._separate_output()
            self._config.pluginmanager.register(self)
            try:
                item = self._take()
                while item:
                    following = self._take()
                    self._config.hook.pytest_runtest_protocol(item=item, nextitem=following)
                    item = following
            finally:
                # After Ctrl-C, fixtures still have processes to stop.
                self._session._setupstate.teardown_exact(None)
                atexit._run_exitfuncs()
            report_remaining_leaks(self._config)
            code = 0
        except Exception:  # noqa: BLE001  the exit code fails the run
            traceback.print_exc()
        finally:
            os._exit(code)

    def _separate_output(self) -> None:
        """Discards this fork's progress lines, and gives it separate files for captured output.

        Only the descriptors are replaced, because a module may have kept `sys.stdout` when it was imported.
        """
        self._config.get_terminal_writer()._file = io.StringIO()
        if self._config.getoption("capture") == "fd":
            captures = self._config.pluginmanager.get_plugin("capturemanager")._global_capturing
            for capture in (captures.out, captures.err):
                with tempfile.TemporaryFile() as file:
                    os.dup2(file.fileno(), capture.tmpfile.fileno(), inheritable=False)

    def _take(self) -> pytest.Item | None:
        self._connection.send(None)
        index = self._connection.recv()
        return None if index is None else self._session.items[index]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._connection.send(self._config.hook.pytest_report_to_serializable(config=self._config, report=report))
