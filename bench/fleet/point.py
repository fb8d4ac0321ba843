"""Describes one measurement, and builds the Go programs that make its load."""

import functools
import hashlib
from dataclasses import dataclass
from pathlib import Path

from bench.compare.packages import cache_directory, run_tool

_PROGRAMS = Path(__file__).parent / "programs"
# The load gets at most one core, and spends little of it on garbage collection.
GO_ENVIRONMENT = {"GOMAXPROCS": "1", "GOGC": "400"}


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
    warm_up_s: float = 3.0
    measure_s: float = 8.0
    start_s: int = 15
    timeout_s: float = 400.0

    def worker_options(self, runs: Path) -> list[str]:
        return [f"--slots={self.slots}", f"--handler-ms={self.handler_ms}", f"--runs={runs}"]


@functools.cache
def go_program(name: str, module: Path) -> str:
    """Builds a program with the dependencies of a Go module. Go skips the work if no source has changed."""
    program = cache_directory() / f"fleet-{name}-{hashlib.sha256(bytes(module)).hexdigest()[:8]}"
    run_tool(["go", "build", "-o", str(program), str(_PROGRAMS / f"{name}.go"), str(_PROGRAMS / "handler.go")], module)
    return str(program)
