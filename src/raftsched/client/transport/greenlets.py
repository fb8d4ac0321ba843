"""Lets gRPC and an asyncio event loop run under gevent's monkey patching. This module never imports gevent itself."""

import asyncio
import sys
import threading
from collections.abc import Callable
from typing import Any

from raftsched.common import system

_CYGRPC = "grpc._cython.cygrpc"


def under_gevent() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and any(map(monkey.is_module_patched, ("threading", "selectors")))


def under_eventlet() -> bool:
    patcher = sys.modules.get("eventlet.patcher")
    return patcher is not None and bool(patcher.is_monkey_patched("thread"))


def _original(module: str, name: str) -> Any:
    return sys.modules["gevent.monkey"].get_original(module, name)


def native_lock() -> threading.Lock:
    """Returns a lock for real threads. Under gevent, waiting for it blocks all greenlets of the thread."""
    lock: threading.Lock = _original("_thread", "allocate_lock")() if under_gevent() else threading.Lock()
    return lock


class NativeThread:
    """A real OS daemon thread, with the subset of the threading.Thread interface that gRPC uses."""

    def __init__(self, target: Callable[[], None]) -> None:
        self._target = target
        self._running = _original("_thread", "allocate_lock")()

    def start(self) -> None:
        self._running.acquire()
        _original("_thread", "start_new_thread")(self._run, ())

    def join(self, timeout: float = -1) -> None:
        if self._running.acquire(timeout=timeout):
            self._running.release()

    def _run(self) -> None:
        try:
            self._target()
        finally:
            self._running.release()


class _ThreadingForGrpc:
    """Replaces the `threading` module inside gRPC. It differs only in giving grpc.aio's poller a NativeThread."""

    def __getattr__(self, name: str) -> Any:
        return getattr(threading, name)

    def Thread(self, *args: Any, **kwargs: Any) -> NativeThread | threading.Thread:
        if getattr(kwargs.get("target"), "__name__", "") == "_poll_wrapper":
            return NativeThread(kwargs["target"])
        return threading.Thread(*args, **kwargs)


def give_grpc_a_native_thread() -> None:
    """Patches gRPC to run the poller of grpc.aio in a real thread.

    The poller blocks in C indefinitely, so as a greenlet it would stop all other greenlets and timers. gRPC has no
    setting for this; see PollerCompletionQueue in its completion_queue.pyx.pxi. Raises NotInstalled if it differs.
    """
    from raftsched.common.private_apis import require_private_names

    cygrpc: Any = sys.modules[_CYGRPC]
    require_private_names(
        cygrpc,
        ("threading", "PollerCompletionQueue._poll_wrapper"),
        feature="a client under gevent",
        library=f"grpcio {sys.modules['grpc'].__version__}",
        advice="pip install 'grpcio==1.86.*'",
    )
    if cygrpc.threading is threading:
        cygrpc.threading = _ThreadingForGrpc()


def native_event_loop() -> asyncio.AbstractEventLoop:
    """Returns an event loop for a NativeThread. gevent's selector would belong to the thread that creates the loop."""
    return asyncio.SelectorEventLoop(system.selector_from(lambda name: _original("select", name)))


class GreenletEvent:
    """An event that any thread may set. Other greenlets run while its creator waits for it."""

    def __init__(self) -> None:
        self._hub = sys.modules["gevent"].get_hub()
        self._event = sys.modules["gevent.event"].Event()

    def set(self) -> None:
        self._hub.loop.run_callback_threadsafe(self._event.set)

    def wait(self, timeout: float) -> bool:
        return bool(self._event.wait(timeout))
