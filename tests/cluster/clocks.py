"""Lets a test shift the wall clock of a running process. The monotonic clock is not affected.

The shift comes from clock_shim.c, which is compiled on first use and loaded with LD_PRELOAD. libfaketime is no option:
it slows a process with gRPC's many threads so much that the cluster never elects a leader.
"""

import functools
import os
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.cluster.preloaded import compiled
from tests.cluster.processes import BOOT_VARIABLE

SOURCE = Path(__file__).with_name("clock_shim.c")
CLOCK_VARIABLE = "RAFTSCHED_TEST_CLOCK"


@functools.cache
def _skip_reason() -> str:
    """Returns why clocks cannot be shifted on this machine, or "" if they can."""
    _, skip_reason = compiled(SOURCE)
    if skip_reason:
        return skip_reason
    with tempfile.TemporaryDirectory() as directory:
        clock = Clock(Path(directory) / "clock")
        clock.set_offset(3_600)
        script = "import time; print(int(time.time()))"
        command = [sys.executable, "-c", script]
        environment = {**os.environ, **clock.environment}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode or abs(int(done.stdout) - time.time() - 3_600) > 60:
        return f"LD_PRELOAD cannot shift the clock of this Python: {done.stderr.strip()}"
    return ""


def require_clocks() -> None:
    """Skips the test if clocks cannot be shifted on this machine."""
    if reason := _skip_reason():
        pytest.skip(reason)


class Clock:
    """The wall clock of the processes that are started with `environment`. Its offset is zero at first."""

    def __init__(self, file: Path) -> None:
        self._file = file
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(struct.pack("=q", 0))

    @property
    def environment(self) -> Mapping[str, str]:
        library, _ = compiled(SOURCE)
        return {
            "LD_PRELOAD": str(library),
            CLOCK_VARIABLE: str(self._file),
            # Workers use this variable to log their runs by the machine's real clock.
            BOOT_VARIABLE: str(time.time_ns() - time.monotonic_ns()),
        }

    def set_offset(self, seconds: int) -> None:
        """Sets the clock `seconds` ahead of the machine's clock, or behind it if `seconds` is negative."""
        with self._file.open("r+b", buffering=0) as shared:
            shared.write(struct.pack("=q", seconds))
