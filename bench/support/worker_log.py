"""Records a benchmark worker's handler starts and confirmed completions, and reads those records afterwards.

The worker keeps the records in memory, and writes them to files when it exits. A start costs two array appends. The
number of completions that the cluster has confirmed is sampled every 10 ms.
"""

import atexit
import os
import threading
import time
from array import array
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from tests.cluster.run_log import DIRECTORY_VARIABLE

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray

POLL_INTERVAL_S = 0.01
# The environment variable that sets how long the handlers of bench.midnight sleep.
WAIT_VARIABLE = "RAFTSCHED_BENCH_WAIT_MS"

_executions = array("Q")
_started_us = array("q")
_confirmed_us = array("q")
_confirmed = array("q")


def record_start(execution: int) -> None:
    """Records the start of an execution. A handler calls this first."""
    _executions.append(execution)
    _started_us.append(time.time_ns() // 1_000)


def record_confirmations(confirmed: Callable[[], int]) -> None:
    """Starts a thread that polls `confirmed`, the number of confirmed completions, and records each change."""

    def sample() -> None:
        last = 0
        while True:
            count = confirmed()
            if count != last:
                last = count
                _confirmed_us.append(time.time_ns() // 1_000)
                _confirmed.append(count)
            time.sleep(POLL_INTERVAL_S)

    threading.Thread(target=sample, daemon=True).start()


@atexit.register
def _write() -> None:
    directory = os.environ.get(DIRECTORY_VARIABLE)
    if directory:
        _write_columns(Path(directory) / f"{os.getpid()}.starts", _executions, _started_us)
        _write_columns(Path(directory) / f"{os.getpid()}.confirmed", _confirmed, _confirmed_us)


def _write_columns(path: Path, values: "array[int]", times_us: "array[int]") -> None:
    with path.open("wb") as file:
        file.write(values.tobytes())
        file.write(times_us[: len(values)].tobytes())


def read_starts(directory: Path) -> Iterator[tuple[int, float]]:
    """Yields (execution id, start in ms since the epoch) for every handler call of the workers that have exited."""
    for path in sorted(directory.glob("*.starts")):
        yield from _read_columns(path)


def start_columns(directory: Path) -> "tuple[NDArray[np.uint64], NDArray[np.float64]]":
    """Returns the data of `read_starts` as two NumPy arrays, which is faster for millions of starts."""
    # Import NumPy here, so that workers, which only write, do not load it.
    import numpy as np

    values, times_us = [np.empty(0, np.uint64)], [np.empty(0, np.int64)]
    for path in sorted(directory.glob("*.starts")):
        data = path.read_bytes()
        half = len(data) // 2
        values.append(np.frombuffer(data[:half], np.uint64))
        times_us.append(np.frombuffer(data[half:], np.int64))
    return np.concatenate(values), np.concatenate(times_us) / 1_000


def read_confirmations(directory: Path) -> list[tuple[float, int]]:
    """Returns ascending points of (ms since the epoch, completions confirmed so far), summed over all workers."""
    steps = []
    for path in sorted(directory.glob("*.confirmed")):
        before = 0
        for count, moment_ms in _read_columns(path):
            steps.append((moment_ms, count - before))
            before = count
    total, curve = 0, []
    for moment_ms, more in sorted(steps):
        total += more
        curve.append((moment_ms, total))
    return curve


def _read_columns(path: Path) -> Iterator[tuple[int, float]]:
    data = path.read_bytes()
    half = len(data) // 2
    values, times_us = array("q"), array("q")
    values.frombytes(data[:half])
    times_us.frombytes(data[half:])
    return zip(values, (moment / 1_000 for moment in times_us), strict=True)
