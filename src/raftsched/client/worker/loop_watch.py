"""Detects a blocked event loop from a separate thread.

A blocked loop can neither renew the worker's session by heartbeats, nor stop the handlers when the session and its
leases expire. This module then stops the handlers that run in threads and processes, and logs where the loop is stuck.
"""

import asyncio
import logging
import sys
import threading
import time
import traceback
from collections.abc import Callable

from raftsched.client.context import StopReason
from raftsched.client.worker import runners
from raftsched.client.worker.session import Session

logger = logging.getLogger(__name__)

# The polling interval while there is no session or its handlers are already stopped, and while the loop stays blocked.
_CHECK_INTERVAL_S = 1.0
# The loop always gets at least this long to respond, because the whole machine may have been paused.
_MIN_PROBE_TIMEOUT_S = 0.5
# Only the innermost frames are logged, because they are the most informative.
_MAX_FRAMES = 8


class LoopWatch:
    """A daemon thread that probes the event loop when the session has not been renewed for two heartbeat intervals.

    If the loop does not respond before `Session.stop_at_s`, which is shortly before the session can expire, the thread
    stops the handlers in threads and processes. It also schedules `lapse(session)`, which stops the remaining handlers
    once the loop is unblocked. Without `Session.stop_on_lapse`, no handler is stopped.

    The thread only reads the session. It changes the pool only through `stop_off_loop_handlers`, and through `blame`,
    which makes the attempt that blocked the loop fail if it is leased to this worker again.
    """

    def __init__(
        self, pool: runners.RunnerPool, *, session: Callable[[], Session | None], lapse: Callable[[Session], None]
    ) -> None:
        self._pool = pool
        self._session = session
        self._lapse = lapse
        self._loop = asyncio.get_running_loop()
        self._loop_thread = threading.get_ident()
        self._closed = threading.Event()
        threading.Thread(target=self._watch, name="raftsched-loop-watch", daemon=True).start()

    def close(self) -> None:
        """Asks the thread to exit, without waiting for it."""
        self._closed.set()

    def _watch(self) -> None:
        wait_s = 0.0
        while not self._closed.wait(wait_s):
            session = self._session()
            if session is None or session.lapsed:
                wait_s = _CHECK_INTERVAL_S
                continue
            wait_s = session.renewed_s + 2 * session.heartbeat_interval_s - time.monotonic()
            if wait_s <= 0:
                wait_s = session.heartbeat_timeout_s
                try:
                    self._check(session)
                except RuntimeError:
                    # The worker's event loop is closed, so there is nothing left to watch.
                    return

    def _check(self, session: Session) -> None:
        """Probes the event loop. If it is blocked, stops the handlers in threads and processes, and logs its stack.

        Returns once the loop responds or the watch is closed.
        """
        blocker = self._pool.attempt_on_loop(self._loop)
        responded = threading.Event()
        self._loop.call_soon_threadsafe(responded.set)
        if responded.wait(max(session.stop_at_s - time.monotonic(), _MIN_PROBE_TIMEOUT_S)):
            return
        where = self._format_loop_stack()
        if blocker is not None and self._pool.attempt_on_loop(self._loop) == blocker:
            self._pool.blame(blocker, where)
        if session.stop_on_lapse:
            self._pool.stop_off_loop_handlers(StopReason.LEASE_LOST)
        self._loop.call_soon_threadsafe(self._lapse, session)
        # Log last, because the loop may be stuck inside a logging call and hold the logging lock.
        logger.error(
            "the event loop is blocked, so session %d cannot be renewed%s. The loop is blocked at:\n%s",
            session.id,
            ": stopping the handlers in threads and processes" if session.stop_on_lapse else "",
            where,
            extra={"session": session.id},
        )
        while not responded.wait(_CHECK_INTERVAL_S) and not self._closed.is_set():
            if session.stop_on_lapse:
                # The grace time of a run that starts at most once may have passed by now.
                self._pool.stop_off_loop_handlers(StopReason.LEASE_LOST)

    def _format_loop_stack(self) -> str:
        """Returns the innermost frames of the event loop's thread as text, without those that call the handler."""
        frame = sys._current_frames().get(self._loop_thread)
        frames = traceback.extract_stack(frame) if frame is not None else []
        own = [number for number, found in enumerate(frames) if found.filename == runners.__file__]
        return "".join(traceback.format_list(frames[own[-1] + 1 if own else 0 :][-_MAX_FRAMES:])).rstrip()
