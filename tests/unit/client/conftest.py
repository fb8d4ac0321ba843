"""Fixtures that stop workers from acting on their own timers, so that tests control time."""

import time

import pytest

from raftsched.client.worker import ack_buffer, link, loop_watch, runners, session, stalls, streams


@pytest.fixture(autouse=True)
def _never_release_waiting_work(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps workers from releasing executions that wait for a slot or a process, however slow this machine is."""
    monkeypatch.setattr(link, "_MAX_WAIT_S", 60.0)
    monkeypatch.setattr(stalls, "_CHECK_INTERVAL_S", 60.0)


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
    for module in (link, loop_watch, ack_buffer, runners, session, stalls, streams):
        monkeypatch.setattr(module, "time", clock)
    return clock
