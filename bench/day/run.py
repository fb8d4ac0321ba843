"""Runs a cluster and its workers on a day's store, and samples them once a second."""

import math
import sys
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import psutil

from bench.day import attempts
from bench.day.attempts import AttemptLog
from bench.day.plan import Day
from bench.fleet.point import GO_ENVIRONMENT
from bench.fleet.scenarios import Checkout, session_faults
from bench.midnight.load import HANDLERS, QUEUES
from bench.support.fill import copy_store_to_nodes, write_identity
from bench.support.measure import Reading, bytes_on_disk, cached_bytes, environments, read_process
from bench.support.memory import MIB, private_bytes
from raftsched.v1 import cluster_pb2
from tests.cluster.clocks import Clock
from tests.cluster.harness import Cluster, Machine
from tests.cluster.processes import Process

_SAMPLE_EVERY_S, _PRINT_EVERY_S = 1.0, 10.0
# A status that lists 500 workers costs a busy node most of a tenth of a second.
_SAMPLES_PER_STATUS = 5
# To report what is cached, the kernel visits each of a full-size store's millions of pages.
_SAMPLES_PER_CACHE = 30
_START_DEADLINE_S, STOP_DEADLINE_S = 300.0, 60.0
# A tick counts as lost if it has not run when no other tick of the measured time has run for this long.
_LOST_AFTER_S = 60.0

# The plan times at which a phase begins and ends.
Span = tuple[int, int]


@dataclass(frozen=True, slots=True)
class Setup:
    """How a day is run. `python -m bench.day --help` explains the fields."""

    nodes: int = 1
    workers: int = 500
    slots: int = 32
    handler_ms: float = 200.0
    copy: bool = False
    # The least time for which the load is measured after a midnight or an operation.
    rest_s: int = 60


@dataclass(frozen=True, slots=True)
class Sample:
    """The counters at one plan time. The dictionaries are by process, and count across its restarts."""

    at_ms: int
    attempts: int
    cpu_s: Mapping[str, float]
    written_bytes: Mapping[str, float]
    read_bytes: Mapping[str, float]
    # The highest private memory of any node.
    memory_bytes: int
    # The stored executions in the latest status that a node has given.
    stored: int
    # The least that the page cache held of any node's state file, when it was last asked.
    cached_bytes: int
    # The size of the largest state file, and of the largest Raft log.
    state_bytes: int
    log_bytes: int


class Run:
    """A cluster and its fleet. A single node takes the store itself, unless the setup asks for a copy."""

    def __init__(self, checkout: Checkout, day: Day, setup: Setup, directory: Path) -> None:
        self.checkout, self.day, self.setup = checkout, day, setup
        self._program, self._clock = checkout.go_workers("day"), Clock(directory / "clock")
        # A variable for the interpreter makes the nodes start as in production, and not as forks (see `can_fork`).
        self._environment = {**self._clock.environment, "PYTHONUNBUFFERED": "1"}
        machine = Machine(None, {**self._environment, "RAFTSCHED_RETENTION_MAX_AGE": f"{day.age_s}s"}, checkout.python)
        # One more machine stands by to replace a node.
        machines = dict.fromkeys(range(1, setup.nodes + 2), machine)
        self.cluster = Cluster(directory, nodes=setup.nodes, session_ttl_ms=10_000, machines=machines)
        self._log = AttemptLog(directory / "attempts.bytes")
        # How far the cluster's clock is ahead of this process's.
        self._ahead_ms = 0
        self.samples: list[Sample] = []
        # The attempts that have ended between the last two samples.
        self.new_attempts = self._log.read_new()
        self._readings: dict[str, Reading] = {}
        self._totals: dict[str, Counter[str]] = {name: Counter() for name in ("cpu_s", "written_bytes", "read_bytes")}
        self._stored = self._cached_bytes = 0
        self._printed: Sample | None = None

    def close(self) -> None:
        self.cluster.close()

    def now_ms(self) -> int:
        """Returns the plan time."""
        return time.time_ns() // 1_000_000 + self._ahead_ms - self.day.epoch_ms

    def start(self, store: Path, at_s: int = 0) -> None:
        """Starts the nodes at the plan time `at_s`, and then the workers."""
        cluster, setup = self.cluster, self.setup
        if setup.copy or setup.nodes > 1:
            copy_store_to_nodes(store, {number: cluster.data_dir(number) for number in cluster.nodes})
        else:
            cluster.data_dir(1).mkdir()
            store.rename(cluster.data_dir(1) / "state")
            write_identity(cluster.data_dir(1), 1)
        self._ahead_ms = self.day.epoch_ms + 1_000 * (at_s - math.floor(time.time()))
        self._clock.set_offset(self._ahead_ms // 1_000)
        for node in cluster.nodes.values():
            node.start()
        cluster.wait_serving(deadline_s=_START_DEADLINE_S)
        options = [f"--workers={setup.workers}", f"--slots={setup.slots}", f"--handler-ms={setup.handler_ms}"]
        options += [f"--attempts={self._log.path}", f"--epoch-ms={self.day.epoch_ms}", f"--ahead-ms={self._ahead_ms}"]
        self._start("workers", [self._program, *options, f"--handlers={HANDLERS}", *QUEUES], GO_ENVIRONMENT)
        self._sample()

    def start_command(self, *words: str) -> Process:
        """Starts the `raftsched` command, as an operator would."""
        command = [self.checkout.python, "-m", "raftsched", *words]
        return self._start(f"command-{len(self.cluster.workers)}", command, self._environment)

    def follow(self, until_ms: float, is_over: Callable[[], object] = lambda: False) -> bool:
        """Samples until a plan time, or until `is_over` after a sample. Returns whether the latter has ended it."""
        while (left_ms := until_ms - self.now_ms()) > 0:
            time.sleep(min(left_ms / 1_000, _SAMPLE_EVERY_S))
            self._sample()
            if is_over():
                return True
        return False

    def status(self) -> cluster_pb2.GetStatusResponse | None:
        """Returns the status of the first node that serves."""
        found = filter(None, map(self.cluster.status, self.cluster.nodes))
        return next((status for status in found if status.health == cluster_pb2.NODE_HEALTH_SERVING), None)

    def finish(self, spans: Mapping[str, Span], *, is_behind: bool = False) -> dict[str, Any]:
        """Waits for the ticks that were due during the phases, stops the cluster, and returns the figures.

        A cluster that `is_behind` may never reach its oldest ticks, so those that have not run count at once.
        """
        ticks = self.day.ticks(max(end_ms for _, end_ms in spans.values()))
        lost = len(attempts.without(ticks, self._log.read_all())) if is_behind else self._wait_for(ticks)
        status, faults = self.status(), session_faults(self.cluster.workers["workers"].log_path.read_text())
        every = self._log.read_all()
        restart_s = self._restart() if self.setup.nodes == 1 else None
        self.close()
        starts = attempts.first_starts(every)
        is_midnight = starts["scheduled_ms"] == self.day.midnight_ms
        return {
            "ticks": len(ticks),
            "lost": lost,
            "ran_twice": attempts.ran_twice(every),
            "dead_letters": status.dead_letters if status else None,
            "sessions": len(status.workers) if status else None,
            **faults,
            "restart_s": restart_s,
            "midnight_late_s": attempts.late_s(starts[is_midnight]),
            "phases": {name: self._figures(span, starts[~is_midnight]) for name, span in spans.items()},
            "stored_by_second": {str(one.at_ms // 1_000): one.stored for one in self.samples[::5]},
        }

    def _restart(self) -> float:
        """Stops the only node under its load, and returns the time from its start until it serves."""
        (node := self.cluster.nodes[1]).terminate(STOP_DEADLINE_S)
        began_s = time.monotonic()
        node.start()
        self.cluster.wait_serving(deadline_s=_START_DEADLINE_S)
        return round(time.monotonic() - began_s, 1)

    def _wait_for(self, ticks: np.ndarray) -> int:
        """Returns the number of the ticks that do not succeed."""
        missing = attempts.without(ticks, self._log.read_all())
        while count := len(missing):

            def has_fewer(count: int = count) -> bool:
                nonlocal missing
                missing = attempts.without(missing, self.new_attempts)
                return len(missing) < count

            if not self.follow(self.now_ms() + 1_000 * _LOST_AFTER_S, has_fewer):
                break
        return len(missing)

    def _start(self, name: str, command: list[str], environment: Mapping[str, str]) -> Process:
        cluster = self.cluster
        environment = {**environment, "RAFTSCHED_NODES": " ".join(cluster.addresses.values())}
        cluster.workers[name] = Process(name, command, cluster.directory / "logs" / f"{name}.log", environment)
        cluster.workers[name].start()
        return cluster.workers[name]

    def _sample(self) -> None:
        cluster, memory_bytes, sizes = self.cluster, 0, {"state": 0, "log": 0}
        (workers := cluster.workers["workers"]).require_alive()
        if len(self.samples) % _SAMPLES_PER_STATUS == 0 and (status := self.status()):
            self._stored = status.executions
        if len(self.samples) % _SAMPLES_PER_CACHE == 0:
            # A node that has just started on an empty disk has no store yet.
            states = [cluster.data_dir(number) / "state" for number in cluster.nodes]
            self._cached_bytes = min(cached_bytes(state) for state in states if (state / "data.mdb").exists())
        self._count(workers)
        for number, node in cluster.nodes.items():
            # Nodes are stopped only between samples, and are started again or excluded before the next.
            node.require_alive()
            self._count(node)
            memory_bytes = max(memory_bytes, private_bytes(node.pid))
            # A node that installs a snapshot replaces its files.
            with suppress(FileNotFoundError):
                for environment in environments(cluster.data_dir(number)):
                    kind = "log" if "log" in environment.name else "state"
                    sizes[kind] = max(sizes[kind], bytes_on_disk(environment))
        self.new_attempts = self._log.read_new()
        totals = (dict(total) for total in self._totals.values())
        self.samples.append(
            Sample(
                self.now_ms(), self._log.count, *totals, memory_bytes, self._stored, self._cached_bytes, *sizes.values()
            )
        )
        self._print()

    def _count(self, process: Process) -> None:
        # A child process of the node may just have ended. The next sample then makes up for this one.
        with suppress(psutil.NoSuchProcess):
            now, last = read_process(process.pid), self._readings.get(process.name)
            for field, total in self._totals.items():
                total[process.name] += getattr(now, field) - (
                    getattr(last, field) if last and last.pid == now.pid else 0
                )
            self._readings[process.name] = now

    def _print(self) -> None:
        now, last = self.samples[-1], self._printed or self.samples[0]
        if (took_s := (now.at_ms - last.at_ms) / 1_000) < _PRINT_EVERY_S:
            return
        cores = " ".join(f"{(cpu_s - last.cpu_s.get(name, 0)) / took_s:.2f}" for name, cpu_s in now.cpu_s.items())
        late = attempts.late_s(self.new_attempts)
        line = f"{now.at_ms / 1_000:4.0f} s: {(now.attempts - last.attempts) / took_s:,.0f} attempts a second, "
        line += f"now up to {late['max']:.1f} s late, " if late else ""
        print(f"{line}{now.stored:,} stored; cores of the workers and nodes: {cores}", file=sys.stderr, flush=True)
        self._printed = now

    def _figures(self, span: Span, starts: np.ndarray) -> dict[str, Any]:
        """Returns the figures of one phase. `starts` has the first start of each ordinary tick."""
        times_ms, seconds = np.array([one.at_ms for one in self.samples]), (span[1] - span[0]) / 1_000
        first, last = np.minimum(times_ms.searchsorted(span), len(times_ms) - 1).tolist()
        within = self.samples[first : last + 1]

        def growth(counter: Callable[[Sample], float]) -> float:
            return float(np.diff(np.interp(span, times_ms, [*map(counter, self.samples)]))[0])

        def by_process(field: str) -> dict[str, float]:
            return {name: growth(lambda one, name=name: getattr(one, field).get(name, 0)) for name in within[-1].cpu_s}

        count, cpu_s = max(1.0, growth(lambda one: one.attempts)), by_process("cpu_s")
        written, read = by_process("written_bytes"), by_process("read_bytes")
        nodes = [name for name in cpu_s if name != "workers"]
        return {
            "seconds": round(seconds, 1),
            "attempts_per_s": round(count / seconds),
            "late_s": attempts.late_s(starts[(span[0] <= starts["scheduled_ms"]) & (starts["scheduled_ms"] < span[1])]),
            "cpu_s": {name: round(used_s, 1) for name, used_s in cpu_s.items()},
            "cpu_us_per_attempt": {name: round(used_s / count * 1e6) for name, used_s in cpu_s.items()},
            "written_bytes_per_attempt": {name: round(written[name] / count) for name in nodes},
            "written_mib": {name: round(written[name] / MIB) for name in nodes},
            "read_mib": {name: round(read[name] / MIB) for name in nodes},
            "stored": {"first": within[0].stored, "most": max(one.stored for one in within), "last": within[-1].stored},
            "node_mib": round(max(one.memory_bytes for one in within) / MIB),
            "state_mib": round(within[-1].state_bytes / MIB),
            "cached_mib": round(min(one.cached_bytes for one in within) / MIB),
            "log_mib": round(within[-1].log_bytes / MIB),
        }
