"""Subtracts the time that a node was suspended from `time.monotonic`. Python imports it at start; see suspension.py."""

import mmap
import os
import struct
import time

_real_ns = time.monotonic_ns
with open(os.environ["RAFTSCHED_TEST_SUSPENDED"], "rb") as _file:
    _shared = mmap.mmap(_file.fileno(), 0, access=mmap.ACCESS_READ)


def _monotonic_ns() -> int:
    while True:
        suspended, now_ns = _shared[:], _real_ns()
        # A suspension between the two readings would make the clock jump.
        if _shared[:] == suspended:
            return now_ns - struct.unpack("=q", suspended)[0]


time.monotonic_ns = _monotonic_ns
time.monotonic = lambda: _monotonic_ns() / 1e9
