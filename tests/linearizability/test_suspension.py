"""A suspended process does not see the time pass."""

import sys
import time
from pathlib import Path

from tests.cluster.processes import Process
from tests.linearizability.suspension import MonotonicClock
from tests.waiting import sleep_while, until

PRINT_TIMES = """
import time
while True:
    print(time.monotonic(), time.clock_gettime(time.CLOCK_MONOTONIC), flush=True)
    time.sleep(0.01)
"""


def test_the_monotonic_clock_loses_the_time_of_a_suspension_and_never_goes_back(tmp_path: Path) -> None:
    clock = MonotonicClock(tmp_path / "clock")
    process = Process("printer", [sys.executable, "-c", PRINT_TIMES], tmp_path / "log", clock.environment)

    def times() -> list[tuple[float, ...]]:
        return [tuple(map(float, line.split())) for line in process.log_path.read_text().split("\n")[:-1]]

    process.start()
    try:
        until(times, "the process prints")
        with clock.suspended(process):
            sleep_while("the suspension", 0.3)
            woke_s = time.monotonic()
        until(lambda: sum(real_s > woke_s for _, real_s in times()) > 1, "the process prints again")
    finally:
        process.kill()
    own, real = zip(*times(), strict=True)
    assert real[-1] - own[-1] >= 0.3
    assert list(own) == sorted(own)
