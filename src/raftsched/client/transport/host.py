"""Checks that gRPC can work in this process. gRPC itself would hang, whatever a call's timeout says."""

import gc
import os
import sys
import time
import weakref

import grpc.aio

from raftsched.client.errors import CannotCallHere, ForkedWhileOpen
from raftsched.client.transport import greenlets

# Each living channel and the process that opened it. While there is any, gRPC relies on a thread that a fork lacks.
_channels: weakref.WeakKeyDictionary[grpc.aio.Channel, int] = weakref.WeakKeyDictionary()
# Inherited channels are kept for ever: finalizing the last one would wait for that thread.
_inherited: list[grpc.aio.Channel] = []
_pid = os.getpid()
# Whether a fork waits for the end of gRPC's threads. None until the first channel, False while other code keeps them.
_awaits_threads: bool | None = None

# The threads of gRPC's core, by their names in Linux.
_GRPC_THREADS = frozenset({b"event_engine", b"lifeguard", b"grpc_global_tim", b"grpc_shutdown"})
# They end within milliseconds. The limit is for a busy machine, and is reached only if other code uses gRPC too.
_THREADS_END_S = 2.0
_LOOK_EVERY_S = 0.002


def _let_grpc_end() -> None:
    """gRPC shuts down in threads of its own, after the last channel is gone, and offers no way to wait for that.

    A fork in the meantime gets gRPC's locks and queues without the threads, and hangs or crashes in its first call.
    gRPC's own fork handlers are off in a worker, and in every program that a worker starts.
    """
    global _awaits_threads
    _notice_fork()
    if _awaits_threads is None or _inherited:
        return
    if _channels and all(channel.get_state() is grpc.ChannelConnectivity.SHUTDOWN for channel in list(_channels)):
        # The traceback of a refused call holds its channel, in a cycle.
        gc.collect()
    for _ in range(round(_THREADS_END_S / _LOOK_EVERY_S) if _awaits_threads else 0):
        if _channels or not _grpc_has_threads():
            return
        time.sleep(_LOOK_EVERY_S)
    _awaits_threads = not _grpc_has_threads()


def _grpc_has_threads() -> bool:
    try:
        threads = os.listdir("/proc/self/task")
    except OSError:
        # Only Linux lists them.
        return False
    try:
        return any(_name_of(thread) in _GRPC_THREADS for thread in threads)
    except (FileNotFoundError, ProcessLookupError):
        # A thread that has just ended may have started another.
        return _grpc_has_threads()


def _name_of(thread: str) -> bytes:
    with open(f"/proc/self/task/{thread}/comm", "rb") as file:
        return file.read().rstrip()


def _notice_fork() -> None:
    global _pid
    if _pid != os.getpid():
        _inherited.extend(channel for channel, pid in list(_channels.items()) if pid != os.getpid())
        _pid = os.getpid()


os.register_at_fork(before=_let_grpc_end, after_in_child=_notice_fork)


def check_host() -> None:
    """Raises ForkedWhileOpen or CannotCallHere if no call would be answered."""
    if sys.is_finalizing():
        raise CannotCallHere("the interpreter is shutting down and has stopped its threads: make the call earlier")
    # uWSGI forks in C, without running Python's hooks.
    _notice_fork()
    if _inherited:
        raise ForkedWhileOpen
    if greenlets.under_eventlet():
        raise CannotCallHere("gRPC cannot run on eventlet's threads: use gevent or real threads")
    if greenlets.under_gevent():
        greenlets.give_grpc_a_native_thread()


def note_channel(channel: grpc.aio.Channel) -> None:
    """Remembers a channel for as long as it lives."""
    global _awaits_threads
    _channels[channel] = os.getpid()
    if _awaits_threads is None:
        _awaits_threads = True
