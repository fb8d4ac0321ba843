"""Checks that gRPC can work in this process. gRPC itself would hang, whatever a call's timeout says."""

import os
import sys
import weakref

import grpc.aio

from raftsched.client.errors import CannotCallHere, ForkedWhileOpen
from raftsched.client.transport import greenlets

# Each living channel and the process that opened it. While there is any, gRPC relies on a thread that a fork lacks.
_channels: weakref.WeakKeyDictionary[grpc.aio.Channel, int] = weakref.WeakKeyDictionary()
# Inherited channels are kept for ever: finalizing the last one would wait for that thread.
_inherited: list[grpc.aio.Channel] = []
_pid = os.getpid()


def _notice_fork() -> None:
    global _pid
    if _pid != os.getpid():
        _inherited.extend(channel for channel, pid in list(_channels.items()) if pid != os.getpid())
        _pid = os.getpid()


os.register_at_fork(after_in_child=_notice_fork)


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
    _channels[channel] = os.getpid()
