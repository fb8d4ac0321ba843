"""`--reload`: runs a command as a child, and restarts it when a Python file in the current directory changes."""

import contextlib
import importlib.util
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterable, Sequence
from types import FrameType

import click

# An editor's save, or a checkout, changes files for a moment.
_GATHER_MS = 400
# Before a restart, running handlers get so long to finish, and then the process gets as long to end.
_PATIENCE_S = 5.0


def own_command_without(option: str) -> list[str]:
    """The command line of this process."""
    return [sys.executable, *(argument for argument in sys.orig_argv[1:] if argument != option)]


def run_reloading(command: Sequence[str]) -> int:
    """Runs until a signal, which it passes on, and returns the exit code. A child that fails waits for a change."""
    # Other commands start faster without it.
    from watchfiles import PythonFilter, watch

    stop = threading.Event()
    child = _Child(command)

    def pass_on(_number: int, _frame: FrameType | None) -> None:
        stop.set()
        child.terminate()

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, pass_on)
    changes = watch(
        os.getcwd(), watch_filter=PythonFilter(), debounce=_GATHER_MS, stop_event=stop, ignore_permission_denied=True
    )
    try:
        for changed in changes:
            paths = sorted({path for _, path in changed})
            more = f" and {len(paths) - 1} more" if paths[1:] else ""
            click.echo(f"{os.path.relpath(paths[0])}{more} changed: restarting", err=True)
            child.end()
            _forget_bytecode(paths)
            if not stop.is_set():
                child = _Child(command)
    finally:
        if not child.was_told:
            child.terminate()
    return child.exit_code()


class _Child:
    """The process has a session of its own, so that Ctrl-C reaches it only once."""

    def __init__(self, command: Sequence[str]) -> None:
        self.was_told = False
        self._has_failed = False
        self._process = subprocess.Popen(command, start_new_session=True)
        self._waiter = threading.Thread(target=self._wait, daemon=True)
        self._waiter.start()

    def terminate(self) -> None:
        self.was_told = True
        self._process.terminate()

    def end(self) -> None:
        """A worker no longer waits for its handlers after the second SIGTERM."""
        for step in (self.terminate, self.terminate, self._process.kill):
            step()
            self._waiter.join(_PATIENCE_S)

    def exit_code(self) -> int:
        """Waits for the end. A failure before the signal has been told already, and does not count."""
        self._waiter.join()
        code = self._process.returncode
        return 0 if self._has_failed or code == -signal.SIGTERM else 1 if code < 0 else code

    def _wait(self) -> None:
        code = self._process.wait()
        if not self.was_told:
            self._has_failed = True
            click.echo(f"the worker has ended with exit code {code}; it starts again when a file changes", err=True)


def _forget_bytecode(paths: Iterable[str]) -> None:
    """Python trusts its cache for a file that has the same size and was written in the same second."""
    for path in paths:
        with contextlib.suppress(OSError):
            os.remove(importlib.util.cache_from_source(path))
