"""Keeps gRPC's threads from preempting the event loop of a busy node.

Each read or write wakes those threads. Where cores are scarce, Linux runs them at once in place of the event loop,
which holds the GIL. Under SCHED_BATCH they wait for their turn, and then handle many operations. That adds latency, so
it applies only while operations are frequent.
"""

import logging
import threading
import time

from raftsched.common import system

logger = logging.getLogger(__name__)

BUSY_OPERATIONS_PER_S = 1_000


class GrpcThreads:
    """Reviews the threads' scheduling policy about once a second. Only the event loop uses it."""

    def __init__(self) -> None:
        self._operations, self._since_s = 0, time.monotonic()
        self._is_busy = False

    def count(self, operations: int) -> None:
        self._operations += operations
        if (passed_s := time.monotonic() - self._since_s) < 1:
            return
        if (is_busy := self._operations >= BUSY_OPERATIONS_PER_S * passed_s) != self._is_busy:
            set_batching(is_busy)
        self._operations, self._since_s, self._is_busy = 0, self._since_s + passed_s, is_busy


def set_batching(is_on: bool) -> None:
    """Changes the policy of gRPC's threads, unless the operator has chosen one for the process."""
    pollers = {thread.native_id for thread in threading.enumerate() if "_poll_wrapper" in thread.name}
    threads = (thread for thread, name in system.thread_names() if thread in pollers or name == b"event_engine")
    try:
        system.set_batch_scheduling(threads, is_on)
    except OSError as error:
        logger.debug("the scheduling policy of gRPC's threads stays: %s", error)
