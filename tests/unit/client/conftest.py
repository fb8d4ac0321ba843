"""Shared fixtures: a real node, and control over the timers and the clock of the tests' workers."""

import time
from collections.abc import Iterator

import pytest

from raftsched.client.worker import ack_buffer, link, loop_watch, runners, session, stalls, streams, waits
from tests.unit.client.scripted_jobs import JobsNode
from tests.unit.nodes import single_node


@pytest.fixture(autouse=True)
def _never_release_waiting_work(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps workers from releasing executions that wait for a slot or a process, however slow this machine is."""
    monkeypatch.setattr(waits, "_MAX_WAIT_S", 60.0)
    monkeypatch.setattr(waits, "_RUN_TIMEOUT_SHARE", float("inf"))
    monkeypatch.setattr(stalls, "_MIN_CHECK_INTERVAL_S", 60.0)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of a real node, which the tests of one module share."""
    with single_node(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster.addresses[1]


@pytest.fixture
def _send_streams(monkeypatch: pytest.MonkeyPatch) -> None:
    """Gives the test's fake nodes SendJobs."""
    monkeypatch.setattr(JobsNode, "has_streams", True)


class WorkerClock:
    """A replacement for the `time` module whose monotonic clock advances only when a test moves it."""

    def __init__(self) -> None:
        self.now_s = 1_000.0
        # The wall clock stays real.
        self.time, self.time_ns = time.time, time.time_ns

    def monotonic(self) -> float:
        return self.now_s

    def advance(self) -> bool:
        """Advances the clock by 20 ms and returns True, for use inside a polled condition."""
        self.now_s += 0.02
        return True


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> WorkerClock:
    """The fake clock of every worker that the test starts."""
    clock = WorkerClock()
    for module in (link, loop_watch, ack_buffer, runners, session, streams):
        monkeypatch.setattr(module, "time", clock)
    return clock
