"""Detects a blocked event loop from a separate thread, and acts on its behalf.

A blocked loop can neither renew the worker's session, nor release leases, nor stop handlers. For up to a minute, this
module does that instead (rule W24). Then it lets the session expire, and stops the handlers that run in threads and
processes before it does. It also logs where the loop is stuck.

It acts as late as it can, because a loop that blocks again and again still does its work in the gaps.
"""

import asyncio
import logging
import sys
import threading
import time
import traceback
from collections.abc import Callable
from functools import partial

from raftsched.client.context import Context, StopReason
from raftsched.client.worker import runners
from raftsched.client.worker.leases import release_messages
from raftsched.client.worker.session import Session, stop_reason_of
from raftsched.client.worker.standby import Standby, StandbyStream
from raftsched.v1 import worker_pb2

logger = logging.getLogger(__name__)

# The session is renewed until the loop has been blocked for this long.
_MAX_BLOCKED_S = 60.0
# The longest interval between two probes, and the polling interval after the handlers have been stopped.
_CHECK_INTERVAL_S = 1.0
# A standby begins this long before the session would lapse, but by at most this fraction of the TTL.
_STANDBY_LEAD_S = 2.0
_MAX_LEAD_FRACTION = 0.4
# Unstarted executions are released once the loop has been blocked for this fraction of the TTL.
_RELEASE_FRACTION = 0.9
# A node revokes a lease that is still unlisted after two heartbeat intervals. Once the loop has ignored a probe for
# this many, its next heartbeat says that leases may be unread.
_UNREAD_AFTER_INTERVALS = 1.5
# The loop always gets at least this long to respond, because the whole machine may have been paused.
_MIN_PROBE_TIMEOUT_S = 0.5
# Only the innermost frames are logged, because they are the most informative.
_MAX_FRAMES = 8


class LoopWatch:
    """A daemon thread that probes the event loop, and runs a standby (standby.py) while the loop does not respond.

    It schedules `resume(has_released)` on the loop after each standby.

    If the loop is still blocked at `Session.stop_at_s`, which is shortly before the session can expire, the thread
    stops the handlers in threads and processes. It also schedules `lapse(session)`, which stops the remaining handlers
    once the loop is unblocked, and makes the attempt that blocked the loop fail if it is leased to this worker again.
    Without `Session.stop_on_lapse`, no handler is stopped.
    """

    def __init__(
        self,
        pool: runners.RunnerPool,
        standby: Standby,
        *,
        session: Callable[[], Session | None],
        lapse: Callable[[Session], None],
        resume: Callable[[bool], None],
    ) -> None:
        self._pool = pool
        self._standby = standby
        self._session = session
        self._lapse = lapse
        self._resume = resume
        # Whether the current standby has begun to release executions.
        self._has_released = False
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
            try:
                self._check(session)
            except RuntimeError:
                if self._loop.is_closed():
                    return
                logger.exception("cannot renew the session for the blocked event loop")
            longest_s = min(session.welcome.session_ttl_ms / 1000 / 10, _CHECK_INTERVAL_S)
            wait_s = min(max(_standby_due_s(session) - time.monotonic(), longest_s / 10), longest_s)

    def _check(self, session: Session) -> None:
        """Probes the event loop, and returns once it responds or the watch is closed."""
        responded, probed_s = threading.Event(), time.monotonic()
        self._loop.call_soon_threadsafe(responded.set)
        ttl_s = session.welcome.session_ttl_ms / 1000
        # In two waits, so that the loop still gets the second one after a pause of the whole process.
        last_s = min(_MIN_PROBE_TIMEOUT_S, ttl_s / 10)
        first_s = _standby_due_s(session) - probed_s - last_s
        if first_s > (unread_s := session.heartbeat_interval_s * _UNREAD_AFTER_INTERVALS):
            if responded.wait(unread_s):
                return
            session.blocked_s, first_s = time.monotonic(), first_s - unread_s
        if responded.wait(max(first_s, 0)) or responded.wait(last_s):
            return
        session.blocked_s = time.monotonic()
        blocker, min_wait_s = self._pool.attempt_on_loop(self._loop), _MIN_PROBE_TIMEOUT_S
        if self._standby.is_possible and time.monotonic() < session.stop_at_s:
            # The loop may be stuck inside a logging call and hold the logging lock, so another thread logs.
            arguments = session, self._format_loop_stack()
            threading.Thread(target=_log_standby, args=arguments, name="raftsched-standby-log", daemon=True).start()
            self._has_released = False
            try:
                with self._standby.running():
                    self._stand_by(session, responded, probed_s + ttl_s * _RELEASE_FRACTION, probed_s + _MAX_BLOCKED_S)
            finally:
                self._loop.call_soon_threadsafe(self._call_resume, self._has_released)
            min_wait_s = 0.0
        if not responded.wait(max(session.stop_at_s - time.monotonic(), min_wait_s)):
            self._give_up(session, responded, blocker)

    def _call_resume(self, has_released: bool) -> None:
        if not self._closed.is_set():
            self._resume(has_released)

    def _stand_by(self, session: Session, responded: threading.Event, release_s: float, until_s: float) -> None:
        """Renews the session until the loop responds, `until_s` has come, or the session is about to expire.

        From `release_s` on, it also releases the executions that have not started.
        """
        releases: list[worker_pb2.WorkerMessage] = []
        timed_out: set[Context] = set()
        renewed_s, first_until_s = session.renewed_s, time.monotonic() + session.heartbeat_timeout_s
        while not self._closed.is_set() and time.monotonic() < min(until_s, session.stop_at_s):
            # Even a short standby waits for one renewal, because the loop may be about to block again.
            if responded.is_set() and (session.renewed_s > renewed_s or time.monotonic() >= first_until_s):
                return
            received = self._standby.poll(session)
            if not responded.is_set():
                self._pool.enforce_timeouts_off_loop(self._loop, timed_out)
                if not self._has_released and time.monotonic() >= release_s:
                    self._has_released = True
                    releases += release_messages(self._pool.drop_unstarted_off_loop())
                    self._standby.hasten_heartbeat()
            if received is None:
                continue
            stream, message = received
            if message.HasField("cancel_execution") and not message.cancel_execution.question:
                self._obey(session, stream, message.cancel_execution, is_blocked=not responded.is_set())
            elif message.HasField("renewed") and self._has_released and not responded.is_set():
                # The loop sends `releases` again when it resumes, and any unlisted leases are named again.
                if unread := [one for one in message.renewed.unlisted if self._standby.disown(session, one.token)]:
                    releases.append(worker_pb2.WorkerMessage(release=worker_pb2.Release(leases=unread)))
                while releases:
                    stream.send(releases.pop())

    def _obey(
        self, session: Session, stream: StandbyStream, order: worker_pb2.CancelExecution, *, is_blocked: bool
    ) -> None:
        """Handles an order to stop. A node sends those on a session's newest stream, and questions on the others."""
        schedule = partial(self._loop.call_soon_threadsafe, session.cancel, stream, order)
        for context in self._pool.running_contexts() if is_blocked else ():
            is_meant = (context.token, context.execution_id) == (order.token, order.execution_id)
            if is_meant and self._pool.interrupt_off_loop(context, stop_reason_of(order), schedule):
                return
        schedule()

    def _give_up(self, session: Session, responded: threading.Event, blocker: runners.AttemptId | None) -> None:
        """Stops the handlers in threads and processes, logs the loop's stack, and waits until the loop responds."""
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


def _standby_due_s(session: Session) -> float:
    return session.stop_at_s - min(_STANDBY_LEAD_S, session.welcome.session_ttl_ms / 1000 * _MAX_LEAD_FRACTION)


def _log_standby(session: Session, where: str) -> None:
    logger.warning(
        "the event loop is blocked: this worker takes no new work, and keeps its leases for up to %g s. The loop is"
        " blocked at:\n%s",
        _MAX_BLOCKED_S,
        where,
        extra={"session": session.id},
    )
