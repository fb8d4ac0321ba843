"""Describes one measurement, and builds the Go programs that make its load."""

import functools
import hashlib
from dataclasses import dataclass, replace
from pathlib import Path

from bench.compare.packages import cache_directory, run_tool

PROGRAMS = Path(__file__).parent / "programs"
# The load gets at most one core, and spends little of it on garbage collection.
GO_ENVIRONMENT = {"GOMAXPROCS": "1", "GOGC": "400"}


@dataclass(frozen=True, slots=True)
class Phase:
    """A time in which the senders together offer `rate` jobs a second."""

    senders: int
    rate: float
    seconds: float


@dataclass(frozen=True, slots=True)
class Point:
    """A load and a cluster size. `python -m bench.fleet --help` explains the fields."""

    scenario: str = "backlog"
    nodes: int = 1
    workers: int = 500
    slots: int = 16
    handler_ms: float = 200.0
    language: str = "go"
    protected: bool = False
    backlog: int = 600_000
    registered: int = 0
    cold: bool = False
    warm_up_s: float = 3.0
    measure_s: float = 8.0
    start_s: int = 15
    timeout_s: float = 400.0
    senders: int = 0
    rate: int = 0
    keys: bool = False
    open_loop: bool = False
    send_timeout_s: float = 30.0
    capacity: int = 0
    recover_s: float = 10.0

    @property
    def phases(self) -> dict[str, Phase]:
        """The senders' load, in order."""
        if self.scenario != "overload":
            load = Phase(self.senders, self.rate, self.measure_s)
            return {"warm-up": replace(load, seconds=self.warm_up_s), "measured": load}
        normal = Phase(max(1, self.senders // 10), self.capacity / 4, self.warm_up_s)
        return {
            "warm-up": normal,
            "before": normal,
            "measured": Phase(self.senders, 3 * self.capacity, self.measure_s),
            "recovery": replace(normal, seconds=self.recover_s),
            "after": normal,
        }

    @property
    def most_jobs(self) -> int:
        """An upper bound, with a wide margin for the senders' random schedule."""
        sends = sum(phase.rate * phase.seconds for phase in self.phases.values())
        return max(self.backlog, self.registered, int(1.2 * sends) + 1_000)

    def worker_options(self, runs: Path) -> list[str]:
        return [f"--slots={self.slots}", f"--handler-ms={self.handler_ms}", f"--runs={runs}"]


_SEND = Point("send", workers=200, backlog=0, senders=200, rate=10_000, timeout_s=120.0)
# The defaults of each scenario.
POINTS = {
    point.scenario: point
    for point in (
        Point(),
        Point("idle", backlog=0),
        Point("start"),
        Point("failover", nodes=3, backlog=300_000),
        Point("midnight", backlog=2_000_000),
        _SEND,
        replace(_SEND, scenario="send-three-nodes", nodes=3),
        replace(_SEND, scenario="send-protected", protected=True),
        replace(_SEND, scenario="send-keys", keys=True),
        replace(_SEND, scenario="send-light", workers=20, senders=10, rate=100),
        replace(_SEND, scenario="send-alone", workers=0, senders=1, rate=20_000),
        replace(_SEND, scenario="overload", senders=2_000, open_loop=True, send_timeout_s=2.0, measure_s=60.0),
    )
}


def capacity_point(overload: Point) -> Point:
    """Returns the point whose rate is the capacity for an overload: `send`, on the same servers and workers."""
    sizes = {name: min(getattr(overload, name), getattr(_SEND, name)) for name in ("senders", "measure_s")}
    return replace(overload, scenario="send", open_loop=False, send_timeout_s=_SEND.send_timeout_s, **sizes)


@functools.cache
def go_program(name: str, module: Path) -> str:
    """Builds a program with the dependencies of a Go module. Go skips the work if no source has changed."""
    program = cache_directory() / f"fleet-{name}-{hashlib.sha256(bytes(module)).hexdigest()[:8]}"
    sources = [str(PROGRAMS / f"{one}.go") for one in (name, "handler", "senders")]
    run_tool(["go", "build", "-o", str(program), *sources], module)
    return str(program)
