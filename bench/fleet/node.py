"""Runs the `raftsched` command of any release with thread names in /proc, which Python before 3.14 does not set."""

import runpy
import sys
import threading
from pathlib import Path


def name_this_thread(*_event: object) -> None:
    sys.setprofile(None)
    name = threading.current_thread().name
    # grpc.aio polls its completion queue on a Python thread, which has the default name.
    Path("/proc/thread-self/comm").write_text("grpc-poller" if "_poll_wrapper" in name else name)


if __name__ == "__main__":
    threading.setprofile(name_this_thread)
    runpy.run_module("raftsched", run_name="__main__")
