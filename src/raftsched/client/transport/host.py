"""Fork safety for gRPC, and checks that gRPC can work in this process at all.

After a fork with an open channel, during interpreter shutdown or under eventlet, a gRPC call would hang regardless of
its timeout. The client raises an error instead, and so does any other gRPC library in such a child. None of this
applies to the sends of tasks, which do not use the gRPC library (sockets.py).

Blocking clients disconnect before a fork. If nothing else uses gRPC, it then shuts down, and the child starts afresh.
"""

import gc
import os
import sys
import time
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NoReturn

from raftsched.client.errors import CannotCallHere, ForkedWhileOpen
from raftsched.client.transport import fork_support, greenlets
from raftsched.common import system

if TYPE_CHECKING:
    import grpc.aio

# Each live channel, with the id of the process that opened it. While any exists, gRPC depends on a background thread,
# which a forked child lacks.
_channels: weakref.WeakKeyDictionary["grpc.aio.Channel", int] = weakref.WeakKeyDictionary()
# Channels inherited from the parent are kept forever, because finalizing the last one would wait for that thread.
_inherited: list["grpc.aio.Channel"] = []
# Each blocking client that has made a call in this process and is not closed, with the function that disconnects it.
_open_clients: weakref.WeakKeyDictionary[object, Callable[[], None]] = weakref.WeakKeyDictionary()
_pid = os.getpid()
# Whether a fork should wait for gRPC's threads to exit. It is False after a wait has timed out because other code keeps
# the threads alive.
_awaits_threads = True
# The process whose gRPC did not shut down for its last fork, although no client had a channel. Clients cannot work in
# its children.
_threads_pid: int | None = None
# Whether gRPC was running without its fork support at the last fork, so that no library can use it in the child.
_breaks_child = False

# The Linux names of the threads of gRPC's C core.
_GRPC_THREADS = frozenset({b"event_engine", b"lifeguard", b"grpc_global_tim", b"grpc_shutdown"})
# The threads normally exit within milliseconds. This limit allows for a busy machine, and is reached only if other code
# uses gRPC too.
_THREADS_END_S = 2.0
_POLL_INTERVAL_S = 0.002


def _before_fork() -> None:
    global _threads_pid, _breaks_child
    if _lacks_threads():
        return
    if fork_support.has_started:
        for disconnect in list(_open_clients.values()):
            disconnect()
        _wait_for_grpc_threads()
    is_off = fork_support.is_off or os.environ.get(fork_support.VARIABLE) == "0"
    # An open client's stream may keep the thread of `grpc.aio` alive, which not even fork support restarts.
    _threads_pid = os.getpid() if (is_off or _open_clients) and not _channels and _grpc_has_threads() else None
    _breaks_child = is_off and (bool(_channels) or _threads_pid is not None)


def _wait_for_grpc_threads() -> None:
    """Polls until gRPC's threads have exited if no channel is left.

    gRPC shuts down in background threads after its last channel is gone, and has no API to wait for that. A child that
    is forked meanwhile inherits gRPC's locks and queues without the threads, and hangs or crashes in its first call.
    gRPC's own fork handlers do not help, because they may be off (fork_support.py).
    """
    global _awaits_threads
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
        _open_clients.clear()
        _pid = os.getpid()


def _lacks_threads() -> bool:
    """Whether this process has inherited a running gRPC."""
    # Check again here, because uWSGI forks in C without running Python's fork hooks.
    _notice_fork()
    return bool(_inherited) or _threads_pid not in (None, os.getpid())


def _after_fork_in_child() -> None:
    _notice_fork()
    cygrpc: Any = sys.modules.get("grpc._cython.cygrpc")
    if _breaks_child and cygrpc is not None:
        # gRPC has no hook for this. Each blocking call creates such an operation, also on an inherited channel.
        cygrpc.SendInitialMetadataOperation = cygrpc.AioChannel = _refuse_grpc


def _refuse_grpc(*_: object) -> NoReturn:
    raise ForkedWhileOpen(
        "this process was forked while a client, a worker or another gRPC channel was connected: use `app.client`,"
        ' start the process with the method "spawn", or close the clients before the fork; a program without a worker'
        f" can instead set the environment variable {fork_support.VARIABLE}=1"
    )


system.register_at_fork(before=_before_fork, after_in_child=_after_fork_in_child)


def check_not_exiting() -> None:
    if sys.is_finalizing():
        raise CannotCallHere("the interpreter is shutting down and has stopped its threads: make the call earlier")


def check_host() -> None:
    """Raises ForkedWhileOpen or CannotCallHere if a gRPC call would hang here. Also patches gRPC under gevent."""
    check_not_exiting()
    if _lacks_threads():
        _refuse_grpc()
    if greenlets.under_eventlet():
        raise CannotCallHere("gRPC cannot run on eventlet's threads: use gevent or real threads")
    if greenlets.under_gevent():
        greenlets.give_grpc_a_native_thread()


def note_channel(channel: "grpc.aio.Channel") -> None:
    """Records a new channel, by weak reference, so that a fork can detect it."""
    _channels[channel] = os.getpid()


def disconnect_at_forks(client: object, disconnect: Callable[[], None]) -> None:
    """Calls `disconnect` before each fork, until `forget_client`. The function must not keep the client alive."""
    _open_clients[client] = disconnect


def forget_client(client: object) -> None:
    _open_clients.pop(client, None)
