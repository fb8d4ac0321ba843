"""Implements `worker --reload`: runs the worker as a child process, and restarts it when a Python file changes.

The current directory is watched recursively.
"""

import contextlib
import importlib.util
import os
import signal
import sys
import threading
from collections.abc import Iterable, Sequence
from types import FrameType

import click

from raftsched.common import system
from raftsched.common.installation import needing_extra

# Changes are debounced for this long, since saving in an editor or a git checkout writes several times.
_DEBOUNCE_MS = 400
# Before a restart, running handlers get this long to finish. The process then gets the same time again to exit.
_STOP_TIMEOUT_S = 5.0


def own_command_without(option: str) -> list[str]:
    """Returns this process's command line without `option`."""
    return [sys.executable, *(argument for argument in sys.orig_argv[1:] if argument != option)]


def run_reloading(command: Sequence[str]) -> int:
    """Runs `command` and restarts it on changes, until a signal arrives. Returns the exit code for this process.

    The signal is forwarded as SIGTERM, or on Windows as Ctrl-Break.

    If the child exits by itself, it is started again at the next change.
    """
    # Imported here so that other commands start faster.
    with needing_extra("--reload", "reload"):
        from watchfiles import PythonFilter, watch

    stop = threading.Event()
    child = _Child(command)

    def forward_signal(_number: int, _frame: FrameType | None) -> None:
        stop.set()
        child.terminate()

    for number in (*system.STOP_SIGNALS, *system.HANGUP_SIGNALS):
        signal.signal(number, forward_signal)
    changes = watch(
        os.getcwd(), watch_filter=PythonFilter(), debounce=_DEBOUNCE_MS, stop_event=stop, ignore_permission_denied=True
    )
    try:
        for changed in changes:
            paths = sorted({path for _, path in changed})
            more = f" and {len(paths) - 1} more" if paths[1:] else ""
            click.echo(f"{os.path.relpath(paths[0])}{more} changed: restarting", err=True)
            child.end()
            _remove_bytecode(paths)
            if not stop.is_set():
                child = _Child(command)
    finally:
        if not child.was_signalled:
            child.terminate()
    return child.exit_code()


class _Child:
    """The worker process.

    It runs in its own process group, so that Ctrl-C reaches it only once, forwarded by the parent.
    """

    def __init__(self, command: Sequence[str]) -> None:
        self.was_signalled = False
        self._has_failed = False
        self._process = system.start_in_own_group(command)
        self._waiter = threading.Thread(target=self._wait, daemon=True)
        self._waiter.start()

    def terminate(self) -> None:
        self.was_signalled = True
        system.ask_to_stop(self._process)

    def end(self) -> None:
        """Stops the process: SIGTERM to drain it, a second SIGTERM to abandon running handlers, and finally SIGKILL."""
        for step in (self.terminate, self.terminate, self._process.kill):
            step()
            self._waiter.join(_STOP_TIMEOUT_S)

    def exit_code(self) -> int:
        """Waits for the process and returns the exit code for its parent.

        Returns 0 if the process exited before `terminate` was called, since `_wait` has reported that exit already.
        """
        while self._waiter.is_alive():
            self._waiter.join(system.LONGEST_WAIT_S)
        code = self._process.returncode
        return 0 if self._has_failed or code == system.STOPPED_CODE else 1 if code < 0 else code

    def _wait(self) -> None:
        code = self._process.wait()
        if not self.was_signalled:
            self._has_failed = True
            click.echo(f"the worker has ended with exit code {code}; it starts again when a file changes", err=True)


def _remove_bytecode(paths: Iterable[str]) -> None:
    """Deletes the cached bytecode of changed files.

    Python would reuse the cache for a file that was rewritten within the same second and has the same size.
    """
    for path in paths:
        with contextlib.suppress(OSError):
            os.remove(importlib.util.cache_from_source(path))
