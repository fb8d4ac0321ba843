"""Workers of these tests know no hurry: what they do by their clock, they do when a test wants it."""

import time

import pytest

from raftsched.client.worker import ack_buffer, link, loop_watch, runners, session, stalls, streams


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Work that waits for a handler slot or a process is not given back, however slow this machine is."""
    monkeypatch.setattr(link, "_MAX_WAIT_S", 60.0)
    monkeypatch.setattr(stalls, "_CHECK_INTERVAL_S", 60.0)


class WorkerClock:
    """What workers take for the time since an arbitrary start. It stands still unless a test moves it."""

    def __init__(self) -> None:
        self.now_s = 1_000.0
        # The time of day is the machine's.
        self.time, self.time_ns = time.time, time.time_ns

    def monotonic(self) -> float:
        return self.now_s

    def goes_on(self) -> bool:
        """True, and a moment later: for conditions that are asked again and again."""
        self.now_s += 0.02
        return True


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> WorkerClock:
    """Of the workers that the test starts."""
    clock = WorkerClock()
    for module in (link, loop_watch, ack_buffer, runners, session, stalls, streams):
        monkeypatch.setattr(module, "time", clock)
    return clock
