"""Fork safety for gRPC, and checks that gRPC can work in this process at all.

After a fork with an open channel, during interpreter shutdown or under eventlet, a gRPC call would hang regardless of
its timeout. The client raises an error instead. None of this applies to the sends of tasks, which do not use the
gRPC library (sockets.py).
"""

import gc
import os
import sys
import time
import weakref
from typing import TYPE_CHECKING

from raftsched.client.errors import CannotCallHere, ForkedWhileOpen
from raftsched.client.transport import greenlets
from raftsched.common import system

if TYPE_CHECKING:
    import grpc.aio

# Each live channel, with the id of the process that opened it. While any exists, gRPC depends on a background thread,
# which a forked child lacks.
_channels: weakref.WeakKeyDictionary["grpc.aio.Channel", int] = weakref.WeakKeyDictionary()
# Channels inherited from the parent are kept forever, because finalizing the last one would wait for that thread.
_inherited: list["grpc.aio.Channel"] = []
_pid = os.getpid()
# Whether a fork should wait for gRPC's threads to exit. It is None before the first channel, and False after a wait has
# timed out because other code keeps the threads alive.
_awaits_threads: bool | None = None

# The Linux names of the threads of gRPC's C core.
_GRPC_THREADS = frozenset({b"event_engine", b"lifeguard", b"grpc_global_tim", b"grpc_shutdown"})
# The threads normally exit within milliseconds. This limit allows for a busy machine, and is reached only if other code
# uses gRPC too.
_THREADS_END_S = 2.0
_POLL_INTERVAL_S = 0.002


def _wait_for_grpc_threads() -> None:
    """Runs before a fork, and polls until gRPC's threads have exited if no channel is left.

    gRPC shuts down in background threads after its last channel is gone, and has no API to wait for that. A child that
    is forked meanwhile inherits gRPC's locks and queues without the threads, and hangs or crashes in its first call.
    gRPC's own fork handlers do not help: they are disabled in a worker and in every program that a worker starts.
    """
    global _awaits_threads
    _notice_fork()
    if _awaits_threads is None or _inherited:
        return
    if _channels and all(channel.get_state().name == "SHUTDOWN" for channel in list(_channels)):
        # A closed channel may be kept alive only by a reference cycle through the traceback of a failed call.
        gc.collect()
    for _ in range(round(_THREADS_END_S / _POLL_INTERVAL_S) if _awaits_threads else 0):
        if _channels or not _grpc_has_threads():
            return
        time.sleep(_POLL_INTERVAL_S)
    _awaits_threads = not _grpc_has_threads()


def _grpc_has_threads() -> bool:
    for _, name in system.thread_names():
        if name is None:
            # A thread exited during the scan, and may have started another one first, so scan again.
            return _grpc_has_threads()
        if name in _GRPC_THREADS:
            return True
    return False


def _notice_fork() -> None:
    global _pid
    if _pid != os.getpid():
        _inherited.extend(channel for channel, pid in list(_channels.items()) if pid != os.getpid())
        _pid = os.getpid()


system.register_at_fork(before=_wait_for_grpc_threads, after_in_child=_notice_fork)


def check_not_exiting() -> None:
    if sys.is_finalizing():
        raise CannotCallHere("the interpreter is shutting down and has stopped its threads: make the call earlier")


def check_host() -> None:
    """Raises ForkedWhileOpen or CannotCallHere if a gRPC call would hang here. Also patches gRPC under gevent."""
    check_not_exiting()
    # Check again here, because uWSGI forks in C without running Python's fork hooks.
    _notice_fork()
    if _inherited:
        raise ForkedWhileOpen
    if greenlets.under_eventlet():
        raise CannotCallHere("gRPC cannot run on eventlet's threads: use gevent or real threads")
    if greenlets.under_gevent():
        greenlets.give_grpc_a_native_thread()


def note_channel(channel: "grpc.aio.Channel") -> None:
    """Records a new channel, by weak reference, so that a fork can detect it."""
    global _awaits_threads
    _channels[channel] = os.getpid()
    if _awaits_threads is None:
        _awaits_threads = True
