"""Tells the pace of long reads (store/pacing.py) whether a running node's jobs need the CPU."""

import asyncio
import threading

from raftsched.node.engine import Engine

# A node is behind if it applies an entry later than this after it has learned of the commit.
BEHIND_AFTER_S = 1.0


class NodeForeground:
    """Implements `Foreground`. The core thread only sets `has_work`, and the readers' threads do the rest."""

    def __init__(self, loop: asyncio.AbstractEventLoop, engine: Engine) -> None:
        self._loop, self._engine = loop, engine
        self.has_work = False
        # Guards the fields below.
        self._lock = threading.Lock()
        # A commit index that is watched until it is applied, and the time at which it is overdue.
        self._index, self._overdue_s = 0, 0.0
        # Whether a reader has found that index overdue, and likewise the one that was watched before it.
        self._is_overdue = self._was_overdue = False

    def is_behind(self) -> bool:
        """Once true, it stays so until an entry is applied in time."""
        replica, now_s = self._engine.replica, self._engine.clock.monotonic()
        with self._lock:
            if self._engine.machine.applied_index >= self._index:
                self._was_overdue = self._is_overdue
                self._index = max(replica.commit_index, replica.seen_commit_index)
                self._overdue_s = now_s + BEHIND_AFTER_S
            self._is_overdue = now_s >= self._overdue_s
            return self._is_overdue or self._was_overdue

    def wait_for_loop(self, timeout_s: float) -> None:
        has_run = threading.Event()
        self._loop.call_soon_threadsafe(has_run.set)
        has_run.wait(timeout_s)
