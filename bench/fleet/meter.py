"""Follows the progress of a fleet and the cost of its servers from outside, in the same way for every system."""

import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from bench.fleet.point import Point
from bench.fleet.threads import cores_by_group, read_threads
from bench.support.measure import read_process
from bench.support.memory import PeakWatch
from tests.cluster.processes import Process

_SAMPLE_EVERY_S = 0.1
_RECOVERED_SHARE = 0.8


class NoFigure(Exception):
    """A run cannot give a valid figure. The message says which option to change."""


def seconds_to_rate(curve: Sequence[tuple[float, int]], since_s: float, per_s: float) -> float | None:
    """Returns the time from `since_s` to the first of three consecutive seconds that each have 80 % of the rate.

    One second would not suffice: workers continue with the executions that they hold when the cluster stops.
    """
    times, counts = np.array(curve).T
    for time_s in times[(times >= since_s) & (times + 3 <= times[-1])]:
        if np.diff(np.interp(time_s + np.arange(4), times, counts)).min() >= _RECOVERED_SHARE * per_s:
            return round(float(time_s - since_s), 1)
    return None


class Meter:
    """Samples the file `runs_path`, in which handlers count the runs of each job in one byte."""

    def __init__(self, point: Point, directory: Path, servers: Callable[[], Mapping[str, int]]) -> None:
        self._point = point
        self._servers = servers
        self._memory = PeakWatch(servers)
        self.runs_path = directory / "runs.bytes"
        self.runs = np.memmap(self.runs_path, np.uint8, "w+", shape=point.most_jobs)
        # The caller adds processes as it starts them. `senders` has those that run no workers.
        self.workers: list[Process] = []
        self.senders: list[Process] = []
        # The monotonic time of each sample, and the number of jobs that had run by then.
        self.curve: list[tuple[float, int]] = []

    def sample(self) -> int:
        """Returns the number of jobs that have run."""
        for process in self.workers + self.senders:
            process.require_alive()
        self._memory.sample()
        self.curve.append((time.monotonic(), int(np.count_nonzero(self.runs))))
        return self.curve[-1][1]

    def follow(self, seconds: float, is_over: Callable[[int], bool] = lambda _: False) -> None:
        """Samples for `seconds`, or until `is_over` accepts the number of jobs that have run."""
        end_s = time.monotonic() + seconds
        while not is_over(self.sample()) and (left_s := end_s - time.monotonic()) > 0:
            time.sleep(min(left_s, _SAMPLE_EVERY_S))

    def measure(
        self, seconds: float, is_over: Callable[[int], bool] = lambda _: False, count: Callable[[], int] | None = None
    ) -> dict[str, Any]:
        """Like `follow`, and returns the rate and the costs during that time.

        `count` returns the number of jobs so far, if that is not the number that have run.
        """
        point, count, servers = self._point, count or self.sample, self._servers()
        written = {name: read_process(pid).written_bytes for name, pid in servers.items()}
        threads, before = {name: read_threads(pid) for name, pid in servers.items()}, self._cpu_s()
        began_s, ran_before = time.monotonic(), count()
        self.follow(seconds, is_over)
        took_s, ran = time.monotonic() - began_s, count() - ran_before
        used_s, servers = {name: cpu_s - before[name] for name, cpu_s in self._cpu_s().items()}, self._servers()
        slots = point.workers * point.slots
        return {
            "per_s": round(ran / took_s),
            "slots_busy": round(ran / took_s * point.handler_ms / 1_000 / slots, 3) if slots else None,
            "cores": {name: round(cpu_s / took_s, 3) for name, cpu_s in used_s.items()},
            "thread_cores": {
                name: cores_by_group(threads[name], read_threads(pid), used_s[name], took_s)
                for name, pid in servers.items()
                if threads[name]
            },
            "cpu_us_per_execution": {name: round(cpu_s / ran * 1e6) for name, cpu_s in used_s.items() if ran},
            "written_bytes_per_execution": {
                name: (read_process(pid).written_bytes - written[name]) // ran for name, pid in servers.items() if ran
            },
        }

    def measure_steady(self) -> dict[str, Any]:
        """Measures after the warm-up. Raises NoFigure if the backlog did not keep all slots supplied."""
        point = self._point
        self.follow(point.warm_up_s)
        figures = self.measure(point.measure_s)
        if point.backlog and point.measure_s and self.sample() > point.backlog - 2 * point.workers * point.slots:
            raise NoFigure("the backlog ran out: raise --backlog, or lower --measure-s")
        return figures

    def totals(self) -> dict[str, Any]:
        """Returns the figures that cover the whole run."""
        ran = self.sample()
        times, counts = np.array(self.curve).T
        each_second = np.diff(np.interp(np.arange(times[0], times[-1]), times, counts))
        return {
            "ran": ran,
            "ran_twice": int(np.count_nonzero(self.runs > 1)),
            "node_mib": max(self._memory.peaks_mib().values()),
            "each_second": [round(count) for count in each_second.tolist()],
        }

    def _cpu_s(self) -> dict[str, float]:
        servers = {name: read_process(pid).cpu_s for name, pid in self._servers().items()}
        load = {name: group for name, group in (("workers", self.workers), ("senders", self.senders)) if group}
        return servers | {name: sum(read_process(one.pid).cpu_s for one in group) for name, group in load.items()}
