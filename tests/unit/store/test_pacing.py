"""A paced read pauses only while other threads work."""

from dataclasses import dataclass

import pytest

from raftsched.store import pacing


@dataclass
class Clocks:
    """Stands in for the module `time`. Other threads use `others_share` of the time that the reader sleeps or works."""

    others_share: float
    own_s: float = 0.0
    slept_s: float = 0.0

    def thread_time(self) -> float:
        return self.own_s

    def process_time(self) -> float:
        return self.own_s + self.others_share * (self.own_s + self.slept_s)

    def sleep(self, seconds: float) -> None:
        self.slept_s += seconds


@pytest.mark.parametrize(("others_share", "ratio"), [(0, 0), (0.5, pacing.PAUSE_RATIO)], ids=["idle", "busy"])
def test_a_reader_leaves_most_of_the_time_to_busy_threads(
    monkeypatch: pytest.MonkeyPatch, others_share: float, ratio: int
) -> None:
    monkeypatch.setattr(pacing, "time", clocks := Clocks(others_share))
    pace = pacing.Pace()
    for _ in range(1_000):
        pace.give_way()
        clocks.own_s += 0.000_2
    assert clocks.slept_s > 0
    assert clocks.slept_s / clocks.own_s == pytest.approx(ratio, abs=0.1)
