"""Notices that something blocks the worker's event loop: it can then neither renew leases nor stop their handlers."""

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

# How often a worker without a session is looked at.
_LOOK_EVERY_S = 1.0
# The least time that the loop gets to show that it turns: the whole machine may have stood still.
_LEAST_PATIENCE_S = 0.5
# The innermost frames are reported, since they say most.
_MAX_FRAMES = 8


class LoopWatch:
    """A thread that sleeps for as long as heartbeats are answered. `lapse` is called on the event loop, once it turns
    again, with a session that was not renewed in time since it did not."""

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
        """Lets the thread end."""
        self._closed.set()

    def _watch(self) -> None:
        wait_s = 0.0
        while not self._closed.wait(wait_s):
            session = self._session()
            if session is None or session.lapsed:
                wait_s = _LOOK_EVERY_S
                continue
            wait_s = session.renewed_s + 2 * session.heartbeat_interval_s - time.monotonic()
            if wait_s <= 0:
                wait_s = session.patience_s
                try:
                    self._look(session)
                except RuntimeError:
                    # The loop is closed.
                    return

    def _look(self, session: Session) -> None:
        """Returns when the event loop has turned."""
        blocker = self._pool.on_loop(self._loop)
        turned = threading.Event()
        self._loop.call_soon_threadsafe(turned.set)
        if turned.wait(max(session.stop_at_s - time.monotonic(), _LEAST_PATIENCE_S)):
            return
        where = self._where()
        if blocker is not None and self._pool.on_loop(self._loop) == blocker:
            self._pool.blame(blocker, where)
        self._pool.stop_elsewhere(StopReason.LEASE_LOST)
        self._loop.call_soon_threadsafe(self._lapse, session)
        # Last: the loop may be stuck in a log of its own, and hold its lock.
        logger.error(
            "the event loop is blocked, so that session %d cannot be renewed: what runs in threads and processes is"
            " stopped. It is at:\n%s",
            session.id,
            where,
            extra={"session": session.id},
        )
        while not turned.wait(_LOOK_EVERY_S) and not self._closed.is_set():
            pass

    def _where(self) -> str:
        """The innermost lines that the event loop is at, without those of the worker that led there."""
        frame = sys._current_frames().get(self._loop_thread)
        frames = traceback.extract_stack(frame) if frame is not None else []
        own = [number for number, found in enumerate(frames) if found.filename == runners.__file__]
        return "".join(traceback.format_list(frames[own[-1] + 1 if own else 0 :][-_MAX_FRAMES:])).rstrip()
