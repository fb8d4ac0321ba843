"""As `sitecustomize.py`, makes a Python process on Linux resemble the system that the variable IMITATED_SYSTEM names.

It deletes what that system's standard library lacks, adds the few calls that only that system has, and makes
common/system.py take its branches for that system. The kernel is still Linux, and other packages still see Linux.
"""

import asyncio
import builtins
import ctypes
import errno
import fcntl
import importlib
import os
import resource
import select
import socket
import struct
import sys
import types

_NOT_ON_MACOS = {
    "os": "eventfd fdatasync memfd_create pidfd_open pipe2 posix_fadvise posix_fallocate sched_getaffinity "
    "sched_getscheduler sched_setscheduler waitid",
    "resource": "RUSAGE_THREAD",
    "select": "epoll",
    "socket": "TCP_INFO TCP_KEEPIDLE TCP_USER_TIMEOUT",
    "time": "CLOCK_BOOTTIME",
}
_NOT_ON_WINDOWS = {
    "os": "chown fchown fork getegid geteuid getgrouplist getuid killpg pread pwrite register_at_fork setsid WNOHANG",
    "select": "poll",
    "signal": "alarm pthread_kill pthread_sigmask setitimer SIGALRM SIGCHLD SIGHUP SIGKILL SIGPIPE SIGUSR1",
    "socket": "MSG_NOSIGNAL",
    "time": "clock_gettime clock_gettime_ns CLOCK_MONOTONIC",
}


def _delete(names_by_module: dict[str, str]) -> None:
    for module, names in names_by_module.items():
        for name in names.split():
            vars(importlib.import_module(module)).pop(name, None)


def _hide_proc() -> None:
    def without_proc(function):
        def call(path=".", *arguments, **options):
            if isinstance(path, str | os.PathLike) and str(path).startswith("/proc/"):
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(path))
            return function(path, *arguments, **options)

        return call

    for module, name in ((builtins, "open"), (sys.modules["io"], "open"), (os, "listdir"), (os, "stat")):
        setattr(module, name, without_proc(getattr(module, name)))


class _ProactorLike(asyncio.SelectorEventLoop):
    """Like the default event loop of Windows, it cannot watch sockets or signals for its callers."""

    def _refuse(self, *_):
        raise NotImplementedError

    add_reader = add_writer = add_signal_handler = _refuse


def _imitate_windows() -> None:
    _delete(_NOT_ON_WINDOWS)
    for name in ("fcntl", "grp", "pwd", "resource", "termios"):
        sys.modules[name] = None
    ctypes.WinError = lambda code: OSError(code, os.strerror(code))
    asyncio.new_event_loop = asyncio.events.new_event_loop = _ProactorLike


def _was_reset(connection: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLERR)
    return any(events & select.POLLERR for _, events in poll.poll(0))


def _imitate_macos(system: types.ModuleType) -> None:
    linux_socket = socket.SocketType
    linux_fcntl, linux_killpg, linux_setrlimit = fcntl.fcntl, os.killpg, resource.setrlimit

    def darwin_fcntl(descriptor, command, argument=0):
        if command == fcntl.F_FULLFSYNC:
            return os.fsync(descriptor)
        # F_PREALLOCATE and F_PUNCHHOLE keep the file's length. They become Linux's modes with that effect.
        if command == 42:
            _flags, _position, offset, size, _allocated = struct.unpack("Iiqqq", argument)
            return system._fallocate(descriptor, 1, offset, size)
        if command == 99:
            _flags, _reserved, offset, size = struct.unpack("IIqq", argument)
            return system._fallocate(descriptor, 3, offset, size)
        return linux_fcntl(descriptor, command, argument)

    def darwin_killpg(group, number):
        try:
            linux_killpg(group, number)
        except ProcessLookupError:
            # This is the error while the group has only zombies.
            raise PermissionError(errno.EPERM, os.strerror(errno.EPERM)) from None

    def darwin_setrlimit(kind, limits):
        if kind == resource.RLIMIT_NOFILE and limits[0] > 10_240:
            raise ValueError("current limit exceeds maximum limit")
        linux_setrlimit(kind, limits)

    def darwin_shutdown(self, how):
        # A socket that listens, or whose connection has ended, is "not connected", as `getpeername` reports on Linux.
        self.getpeername()
        linux_socket.shutdown(self, how)

    def darwin_setsockopt(self, *arguments):
        if _was_reset(self):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        linux_socket.setsockopt(self, *arguments)

    def proc_pidinfo(_pid, _flavor, _argument, fields, size):
        fields[1] = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1_024
        return size

    fcntl.F_FULLFSYNC = 51
    fcntl.fcntl, os.killpg, resource.setrlimit = darwin_fcntl, darwin_killpg, darwin_setrlimit
    socket.TCP_KEEPALIVE = 4
    socket.socket.shutdown, socket.socket.setsockopt = darwin_shutdown, darwin_setsockopt
    system._libc().proc_pidinfo = proc_pidinfo


def imitate(platform: str) -> None:
    _delete(_NOT_ON_MACOS)
    # asyncio chooses its selector at import, and the one of Linux needs a deleted name.
    selectors = importlib.import_module("selectors")
    selectors.DefaultSelector = selectors.SelectSelector if platform == "win32" else selectors.PollSelector
    importlib.import_module("subprocess")
    _hide_proc()
    if platform == "win32":
        _imitate_windows()
    sys.platform = platform
    try:
        system = importlib.import_module("raftsched.common.system")
    finally:
        sys.platform = "linux"
    system.sys = types.SimpleNamespace(platform=platform)
    if platform == "darwin":
        _imitate_macos(system)


if __name__ == "sitecustomize":
    imitate(os.environ["IMITATED_SYSTEM"])
