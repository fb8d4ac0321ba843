"""Builds the header of every result file: the command, version and commit, and a description of the machine."""

import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from bench.support.measure import percentiles_ms
from raftsched.common.version import VERSION
from tests.cluster.processes import ROOT

FLUSHES = 50
# Where a program writes by default. bench/results has only what the manual publishes.
OUT = ROOT / "build" / "bench"


def flush_ms(directory: Path) -> dict[str, float]:
    """Measures how long the disk of `directory` takes to flush a write of 4 KiB."""
    durations = []
    with tempfile.TemporaryFile(dir=directory) as file:
        for _ in range(FLUSHES):
            file.write(os.urandom(4_096))
            file.flush()
            began = time.perf_counter()
            os.fdatasync(file.fileno())
            durations.append((time.perf_counter() - began) * 1_000)
    return percentiles_ms(durations)


def commit(root: Path = ROOT) -> str:
    """Returns the commit of a working tree, with "+" if there are uncommitted changes. Empty outside of git."""
    if shutil.which("git") is None:
        return ""
    git_command = ["git", "describe", "--always", "--abbrev=12", "--exclude=*", "--dirty=+"]
    done = subprocess.run(git_command, cwd=root, capture_output=True, text=True, check=False)
    return done.stdout.strip()


def processor() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    return next((line.split(":", 1)[1].strip() for line in lines if line.startswith("model name")), platform.machine())


def command(module: str, arguments: list[str]) -> str:
    """Returns the benchmark's command line, with each machine-specific path replaced by "PATH"."""
    shown = [re.sub(r"^(--[\w-]+=)?.*/.*", r"\1PATH", argument) for argument in arguments]
    return " ".join(["python -m", module.removesuffix(".__main__"), *shown])


def describe_run(directory: Path | None = None) -> dict[str, Any]:
    """Returns the header. The flush time is measured in `directory`, by default the temporary directory."""
    return {
        "command": command(sys.modules["__main__"].__spec__.name, sys.argv[1:]),
        "version": VERSION,
        "commit": commit(),
        "date": datetime.now(UTC).isoformat(timespec="seconds"),
        "machine": {
            "processor": processor(),
            "cores": os.cpu_count(),
            "memory_gib": round(os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30),
            "flush_ms": flush_ms(directory or Path(tempfile.gettempdir())),
            "kernel": platform.release(),
            "python": platform.python_version(),
        },
    }
