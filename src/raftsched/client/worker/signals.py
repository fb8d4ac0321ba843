"""Installs the worker's handlers for SIGTERM, SIGINT and SIGHUP, and restores the previous ones in every forked child.

A child would otherwise inherit these signal handlers and asyncio's wakeup socket, through which its signals would reach
the worker's event loop. If a job's handler then called `multiprocessing.Pool.terminate()`, the SIGTERM for the pool's
processes would stop the worker instead, and leave those processes running.
"""

import contextlib
import signal
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from raftsched.common import system

_ALL_SIGNALS = (*system.STOP_SIGNALS, *system.HANGUP_SIGNALS)

# The previous signal handlers by signal number, for as long as they are replaced.
_replaced: dict[int, Any] = {}
# Its attribute `restore_mask` restores the forking thread's signal mask from before the fork.
_forking = threading.local()


@contextlib.contextmanager
def on_signals(stop: Callable[[], None], reload: Callable[[], None]) -> Iterator[None]:
    """Calls `stop` or `reload` on the event loop for each signal. Raises RuntimeError outside the main thread."""
    removers = []
    for number in _signals_to_take():
        before = signal.getsignal(number)
        removers.append(system.handle_signal(number, stop if number in system.STOP_SIGNALS else reload))
        _replaced.setdefault(number, before)
    try:
        yield
    finally:
        for remove in removers:
            remove()
        _restore_handlers()


@contextlib.contextmanager
def surviving_sighup() -> Iterator[None]:
    """Keeps SIGHUP from killing the process while the worker starts or stops, when `on_signals` is not active."""
    is_main = threading.current_thread() is threading.main_thread()
    taken = [number for number in system.HANGUP_SIGNALS if is_main and signal.getsignal(number) == signal.SIG_DFL]
    for number in taken:
        signal.signal(number, _do_nothing)
    try:
        yield
    finally:
        _stop_surviving(taken)


def _stop_surviving(numbers: Iterable[int]) -> None:
    for number in numbers:
        if signal.getsignal(number) is _do_nothing:
            signal.signal(number, signal.SIG_DFL)


@contextlib.contextmanager
def stop_signals_blocked() -> Iterator[None]:
    """Blocks the worker's signals in the calling thread.

    A process that is started in the `with` block inherits the mask, and so survives these signals until it calls
    `ignore_stop_signals`.
    """
    restore_mask = system.block_signals(_ALL_SIGNALS)
    try:
        yield
    finally:
        restore_mask()


def ignore_stop_signals() -> None:
    """Lets a handler's process finish when a service manager signals every process of the service."""
    for number in _signals_to_take():
        # SIG_IGN is not used because a handler's subprocesses would inherit it, and could not be terminated.
        _replaced[number] = signal.signal(number, _do_nothing)
    system.unblock_signals(_ALL_SIGNALS)


def _do_nothing(_number: int, _frame: object) -> None:
    pass


def _signals_to_take() -> tuple[signal.Signals, ...]:
    """Returns the signals to handle. SIGHUP is excluded if the application handles it, or nohup has it ignored."""
    free = (number for number in system.HANGUP_SIGNALS if signal.getsignal(number) in (signal.SIG_DFL, _do_nothing))
    return (*system.STOP_SIGNALS, *free)


def _restore_handlers() -> None:
    while _replaced:
        number, handler = _replaced.popitem()
        # `getsignal` returns None for a handler that was installed from C.
        signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _before_fork() -> None:
    # Block the stop signals and SIGHUP during the fork. One that is sent to the new child then waits until the child
    # has restored the original signal handlers, instead of being ignored.
    _forking.restore_mask = system.block_signals(_ALL_SIGNALS) if _replaced else None


def _restore_mask() -> None:
    if (restore_mask := getattr(_forking, "restore_mask", None)) is not None:
        restore_mask()


def _in_fork() -> None:
    if _replaced:
        signal.set_wakeup_fd(-1)
        _restore_handlers()
        _stop_surviving(system.HANGUP_SIGNALS)
    _restore_mask()


system.register_at_fork(before=_before_fork, after_in_parent=_restore_mask, after_in_child=_in_fork)
