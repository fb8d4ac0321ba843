"""Starts a helper process, and exchanges the calls of protocol.py with it."""

import contextlib
import logging
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Callable

from raftsched.celery.options import Options
from raftsched.celery.protocol import Call, Frames, Setup, frame

_READ_BYTES = 1 << 18
# The helper waits up to 10 s for the cluster to confirm the last outcomes, and then says goodbye.
_EXIT_TIMEOUT_S = 20.0


class Helper:
    """The worker's end of the socket. Any thread may `call`, and one may `read`.

    Invariant: the helper always reads its socket, so a call blocks only briefly.
    """

    def __init__(self, options: Options, setup: Setup) -> None:
        self._socket, theirs = socket.socketpair()
        # The application may have set a default timeout for all sockets.
        self._socket.settimeout(None)
        self._owner_pid = os.getpid()
        # It is reentrant, because Celery's signal handlers publish events.
        self._sending = threading.RLock()
        self._frames = Frames()
        # Set once the helper has ended, or was told to.
        self._has_ended = False
        # The application's directory is left out, because its modules could hide those of the standard library.
        path = os.pathsep.join(entry for entry in sys.path if os.path.abspath(entry) != os.getcwd())
        with theirs:
            # A session of its own keeps the helper alive if the worker's process group is killed. It then tells the
            # cluster exactly which tasks had begun.
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", f"{__package__}.helper_process", str(theirs.fileno()), str(os.getpid())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno(), *([] if setup.record is None else [setup.record[1]])],
                env={**os.environ, "PYTHONPATH": path},
                start_new_session=True,
            )
        self.call("configure", options, setup)

    @property
    def is_usable(self) -> bool:
        """False in a pool's process, which has only inherited this object."""
        return not self._has_ended and os.getpid() == self._owner_pid

    def fileno(self) -> int:
        return self._socket.fileno()

    def call(self, *call: object) -> None:
        self.call_all([call])

    def call_all(self, calls: list[Call]) -> bool:
        """Returns whether the calls were sent. If the helper has died, `read` reports that."""
        data = b"".join(map(frame, calls))
        with self._sending:
            if self._has_ended:
                return False
            try:
                self._socket.sendall(data)
            except ConnectionError:
                return False
        return True

    def read(self) -> list[Call] | None:
        """Returns the calls that have arrived, or None if the helper has ended. The socket must be readable."""
        try:
            data = self._socket.recv(_READ_BYTES)
        except ConnectionError:
            return None
        return list(self._frames.read(data)) if data else None

    def finish(self, may_wait: Callable[[], bool]) -> None:
        """Waits until the cluster has confirmed all outcomes, but only while `may_wait` and the helper responds."""
        self.call("finish")
        self._socket.settimeout(_EXIT_TIMEOUT_S)
        with contextlib.suppress(TimeoutError):
            while may_wait() and (calls := self.read()) is not None:
                _log_all(calls)
                if ("finished",) in calls:
                    return

    def close(self) -> int:
        """Lets the helper report the last outcomes and end its session. Returns its exit status."""
        self.call("close")
        with self._sending:
            self._has_ended = True
        self._socket.settimeout(_EXIT_TIMEOUT_S)
        with self._socket, contextlib.suppress(TimeoutError):
            while (calls := self.read()) is not None:
                _log_all(calls)
        try:
            return self._process.wait(1.0)
        except subprocess.TimeoutExpired:
            self._process.kill()
            return self._process.wait()


def _log_all(calls: list[Call]) -> None:
    for _, name, level, text in (call for call in calls if call[0] == "log"):
        log(name, level, text)


def log(name: str, level: int, text: str) -> None:
    """Writes one of the helper's log records to the worker's own log."""
    logging.getLogger(name).log(level, "%s", text)
