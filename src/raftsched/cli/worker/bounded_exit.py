"""Limits how long `raftsched worker` takes to exit.

At exit, Python waits for all non-daemon threads, so a thread that a handler left running could block it forever.
"""

import atexit
import contextlib
import logging
import os
import threading
from collections.abc import Iterator

logger = logging.getLogger("raftsched.cli.worker_exit")

_MIN_TIMEOUT_S = 1.0


@contextlib.contextmanager
def bounded_exit(timeout_s: float) -> Iterator[None]:
    """After this block, the interpreter's exit waits at most `timeout_s` for threads, but at least a second.

    If threads still run then, the atexit handlers are called and the process exits without joining them.
    """
    exit_code = 1
    try:
        yield
        exit_code = 0
    finally:
        joining, joined = threading.Event(), threading.Event()
        # The hooks of `threading` run before Python joins the threads, and those of `atexit` after. Each kind runs in
        # reverse order of registration, so `joining` is set before the hook that joins the thread pools, and `joined`
        # once all threads have exited.
        threading._register_atexit(joining.set)  # type: ignore[attr-defined]
        atexit.register(joined.set)
        arguments = (joining, joined, max(timeout_s, _MIN_TIMEOUT_S), exit_code)
        threading.Thread(target=_watch, args=arguments, name="raftsched-exit", daemon=True).start()


def _watch(joining: threading.Event, joined: threading.Event, timeout_s: float, exit_code: int) -> None:
    joining.wait()
    if joined.wait(min(timeout_s, threading.TIMEOUT_MAX)):
        return
    others = (thread.name for thread in threading.enumerate() if thread is not threading.main_thread())
    names = ", ".join(name for name in others if not name.startswith("raftsched-"))
    logger.warning("the worker exits without waiting longer for these threads: %s", names)
    atexit._run_exitfuncs()
    os._exit(exit_code)
