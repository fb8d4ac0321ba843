"""Takes over SIGTERM, SIGINT and SIGHUP, and gives them back in every fork.

A fork would inherit the handlers and asyncio's wakeup socket. `Pool.terminate()` in a handler would then leave the
pool's processes running, and stop the worker instead.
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

# The application's own handlers, while they are replaced.
_replaced: dict[int, Any] = {}
# `mask` is the forking thread's signal mask from before the fork.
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
        _give_back()


@contextlib.contextmanager
def surviving_sighup() -> Iterator[None]:
    """Covers a worker's start and end, when it has nothing to reload."""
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
    """Protects a process that is started in this block until it calls `ignore_stop_signals`."""
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _ALL_SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def ignore_stop_signals() -> None:
    """Lets a handler's process finish when a service manager signals every process of the service."""
    for number in _signals_to_take():
        # Not SIG_IGN: commands that a handler runs would inherit it, and could not be terminated.
        _replaced[number] = signal.signal(number, _do_nothing)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _ALL_SIGNALS)


def _do_nothing(_number: int, _frame: object) -> None:
    pass


def _signals_to_take() -> tuple[signal.Signals, ...]:
    """SIGHUP is taken only where it would kill: the application's own handler stays, and so does nohup's choice."""
    return _ALL_SIGNALS if signal.getsignal(signal.SIGHUP) in (signal.SIG_DFL, _do_nothing) else STOP_SIGNALS


def _give_back() -> None:
    while _replaced:
        number, handler = _replaced.popitem()
        # None stands for a handler that was installed in C.
        signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _before_fork() -> None:
    # A signal that reaches the fork at once must wait until its handler is back.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _ALL_SIGNALS) if _replaced else None


def _restore_mask() -> None:
    if (mask := getattr(_forking, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _in_fork() -> None:
    if _replaced:
        signal.set_wakeup_fd(-1)
        _give_back()
        if signal.getsignal(signal.SIGHUP) is _do_nothing:
            signal.signal(signal.SIGHUP, signal.SIG_DFL)
    _restore_mask()


os.register_at_fork(before=_before_fork, after_in_parent=_restore_mask, after_in_child=_in_fork)
