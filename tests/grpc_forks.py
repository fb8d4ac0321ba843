"""Turns off gRPC's fork support in a process that starts programs as another user.

`Popen` normally uses vfork(), but with `user=`, `group=` or `preexec_fn=` it uses fork(). gRPC's fork handlers then
restart its pollers in the child. When the child closes its descriptors before the exec, a poller may abort it with
"epoll_wait error: Bad file descriptor".
"""

import os
from unittest import mock

import grpc


def disable_fork_support() -> None:
    """Must precede any other use of gRPC. Programs that this process starts keep gRPC's default."""
    # gRPC reads its environment once, at its first use. A channel connects only for a call.
    with mock.patch.dict(os.environ, GRPC_ENABLE_FORK_SUPPORT="0"):
        grpc.insecure_channel("unix:unused").close()
