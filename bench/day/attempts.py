"""Reads the handlers' records of their attempts, and finds in them how late each tick started."""

from pathlib import Path

import numpy as np

from bench.day.plan import tick_keys
from bench.midnight.columns import Ints

# A handler writes this when it ends; see ../fleet/programs/day.go. The times are plan times.
ATTEMPT = np.dtype([(name, "<i4") for name in ("number", "failed", "scheduled_ms", "started_ms", "ended_ms")])


class AttemptLog:
    """Follows the file `path`, to which the workers append."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.touch()
        # The number of records that `read_new` has returned.
        self.count = 0

    def read_new(self) -> np.ndarray:
        new = self._read(self.count)
        self.count += len(new)
        return new

    def read_all(self) -> np.ndarray:
        return self._read(0)

    def _read(self, first: int) -> np.ndarray:
        whole = self.path.stat().st_size // ATTEMPT.itemsize
        return np.fromfile(self.path, ATTEMPT, whole - first, offset=first * ATTEMPT.itemsize)


def keys_of(attempts: np.ndarray) -> Ints:
    return tick_keys(attempts["number"], attempts["scheduled_ms"])


def successes(attempts: np.ndarray) -> np.ndarray:
    return attempts[attempts["failed"] == 0]


def without(ticks: Ints, attempts: np.ndarray) -> Ints:
    """Returns the ticks that have no success among the attempts."""
    succeeded = np.append(np.sort(keys_of(successes(attempts))), np.iinfo(np.int64).max)
    return ticks[succeeded[succeeded.searchsorted(ticks)] != ticks]


def ran_twice(attempts: np.ndarray) -> int:
    """Returns the number of repeated runs. The retry of a job that is meant to fail once is none."""
    return int(np.count_nonzero(np.diff(np.sort(keys_of(attempts) * 2 + attempts["failed"])) == 0))


def first_starts(attempts: np.ndarray) -> np.ndarray:
    """Returns each tick's earliest attempt."""
    keys = keys_of(attempts)
    order = np.lexsort((attempts["started_ms"], keys))
    return attempts[order[np.diff(keys[order], prepend=np.iinfo(np.int64).min // 2) != 0]]


def late_s(starts: np.ndarray) -> dict[str, float] | None:
    """Returns the percentiles of the time from the scheduled time to the start; None if there is no start."""
    if not len(starts):
        return None
    found_ms = np.quantile(starts["started_ms"] - starts["scheduled_ms"], (0.5, 0.99, 0.999, 1), method="inverted_cdf")
    return dict(zip(("p50", "p99", "p999", "max"), (found_ms / 1_000).tolist(), strict=True))
