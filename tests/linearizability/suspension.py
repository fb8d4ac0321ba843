"""Pauses during which a process's monotonic clock stands still, as on a suspended machine.

A leader wakes from such a pause with all its timeouts still running. tests/cluster/clocks.py sets only the time of day.
"""

import os
import struct
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.cluster.processes import Process
from tests.waiting import until

STARTUP = Path(__file__).with_name("startup")


class MonotonicClock:
    """The monotonic clock of the Python process that is started with `environment`.

    C code still sees the real clock.
    """

    def __init__(self, file: Path) -> None:
        self._file = file.resolve()
        self._suspended_ns = 0
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(struct.pack("=q", 0))

    @property
    def environment(self) -> Mapping[str, str]:
        path = os.pathsep.join(filter(None, [str(STARTUP), os.environ.get("PYTHONPATH")]))
        return {"PYTHONPATH": path, "RAFTSCHED_TEST_SUSPENDED": str(self._file)}

    @contextmanager
    def suspended(self, process: Process) -> Iterator[None]:
        """Stops the process and its clock during the block."""

        def has_stopped() -> bool:
            process.require_alive()
            return os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOHANG) is not None

        process.freeze()
        # If the measurement began while a thread still ran, too much would be subtracted, and the clock would go back.
        until(has_stopped, f"{process.name} has stopped", every_s=0.002)
        began_ns = time.monotonic_ns()
        yield
        self._suspended_ns += time.monotonic_ns() - began_ns
        with self._file.open("r+b", buffering=0) as shared:
            shared.write(struct.pack("=q", self._suspended_ns))
        process.thaw()
