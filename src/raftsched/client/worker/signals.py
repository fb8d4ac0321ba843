"""Installs the worker's handlers for SIGTERM, SIGINT and SIGHUP, and restores the previous ones in every forked child.

A child would otherwise inherit these signal handlers and asyncio's wakeup socket, through which its signals would reach
the worker's event loop. If a job's handler then called `multiprocessing.Pool.terminate()`, the SIGTERM for the pool's
processes would stop the worker instead, and leave those processes running.
"""

import asyncio
import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator
from typing import Any

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
_ALL_SIGNALS = (*STOP_SIGNALS, signal.SIGHUP)

# The previous signal handlers by signal number, for as long as they are replaced.
_replaced: dict[int, Any] = {}
# Its attribute `mask` holds the forking thread's signal mask from before the fork.
_forking = threading.local()


@contextlib.contextmanager
def on_signals(stop: Callable[[], None], reload: Callable[[], None]) -> Iterator[None]:
    """Calls `stop` or `reload` on the event loop for each signal. Raises RuntimeError outside the main thread."""
    loop = asyncio.get_running_loop()
    actions = {number: stop if number in STOP_SIGNALS else reload for number in _signals_to_take()}
    for number, action in actions.items():
        before = signal.getsignal(number)
        loop.add_signal_handler(number, action)
        _replaced.setdefault(number, before)
    try:
        yield
    finally:
        for number in actions:
            loop.remove_signal_handler(number)
        _restore_handlers()


@contextlib.contextmanager
def surviving_sighup() -> Iterator[None]:
    """Keeps SIGHUP from killing the process while the worker starts or stops, when `on_signals` is not active."""
    is_taken = (
        threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGHUP) == signal.SIG_DFL
    )
    if is_taken:
        signal.signal(signal.SIGHUP, _do_nothing)
    try:
        yield
    finally:
        if is_taken and signal.getsignal(signal.SIGHUP) is _do_nothing:
            signal.signal(signal.SIGHUP, signal.SIG_DFL)


@contextlib.contextmanager
def stop_signals_blocked() -> Iterator[None]:
    """Blocks the worker's signals in the calling thread.

    A process that is started in the `with` block inherits the mask, and so survives these signals until it calls
    `ignore_stop_signals`.
    """
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _ALL_SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def ignore_stop_signals() -> None:
    """Lets a handler's process finish when a service manager signals every process of the service."""
    for number in _signals_to_take():
        # SIG_IGN is not used because a handler's subprocesses would inherit it, and could not be terminated.
        _replaced[number] = signal.signal(number, _do_nothing)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _ALL_SIGNALS)


def _do_nothing(_number: int, _frame: object) -> None:
    pass


def _signals_to_take() -> tuple[signal.Signals, ...]:
    """Returns the signals to handle. SIGHUP is excluded if the application handles it, or nohup has it ignored."""
    return _ALL_SIGNALS if signal.getsignal(signal.SIGHUP) in (signal.SIG_DFL, _do_nothing) else STOP_SIGNALS


def _restore_handlers() -> None:
    while _replaced:
        number, handler = _replaced.popitem()
        # `getsignal` returns None for a handler that was installed from C.
        signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _before_fork() -> None:
    # Block the stop signals and SIGHUP during the fork. One that is sent to the new child then waits until the child
    # has restored the original signal handlers, instead of being ignored.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _ALL_SIGNALS) if _replaced else None


def _restore_mask() -> None:
    if (mask := getattr(_forking, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _in_fork() -> None:
    if _replaced:
        signal.set_wakeup_fd(-1)
        _restore_handlers()
        if signal.getsignal(signal.SIGHUP) is _do_nothing:
            signal.signal(signal.SIGHUP, signal.SIG_DFL)
    _restore_mask()


os.register_at_fork(before=_before_fork, after_in_parent=_restore_mask, after_in_child=_in_fork)
