"""The calls that differ between Linux, macOS and Windows. No other module asks on which system it runs.

Linux and macOS run everything. Windows runs the SDK, and workers with thread and async handlers. A call that Windows
has no equivalent for raises NotImplementedError there, so its feature must be refused earlier, with `NEEDS_POSIX`.

mypy checks this module once for each system, and understands only literal comparisons of `sys.platform`.
"""

import asyncio
import contextlib
import errno
import functools
import importlib.util
import math
import mmap
import os
import select
import selectors
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

if sys.platform != "win32":
    import fcntl
    import grp

    # This import also spares the first `getpass.getuser` its own, perhaps while another thread forks.
    import pwd
    import resource

IS_WINDOWS = sys.platform == "win32"
# The end of a sentence that refuses a feature on Windows.
NEEDS_POSIX = "cannot run on Windows: use WSL or a container"

# The fields tcpi_ca_state, tcpi_retransmits and tcpi_last_ack_recv of Linux's struct tcp_info.
_TCP_INFO = struct.Struct("=xBB53xI")
_TCP_CA_RECOVERY, _STALLED_AFTER_MS = 3, 150
# Python runs a signal handler only between two instructions, and on Windows a signal does not interrupt a wait. So a
# thread that must notice Ctrl-C waits at most this long at a time.
LONGEST_WAIT_S = 0.2 if IS_WINDOWS else 3_600.0


@functools.cache
def _libc() -> Any:
    # ctypes is imported late, because a program that only sends jobs does not need it.
    import ctypes

    return ctypes.CDLL(None, use_errno=True)


# Clocks

if sys.platform == "win32":
    # `time.monotonic` advances in steps of 16 ms before Python 3.13. The function comes from a second instance of the
    # module `time`, which libraries that freeze the time cannot find.
    _time_spec = importlib.util.find_spec("time")
    assert _time_spec is not None
    unfrozen_s: Callable[[], float] = importlib.util.module_from_spec(_time_spec).perf_counter
else:

    def unfrozen_s() -> float:
        """Returns a monotonic time that keeps running while a test freezes `time.monotonic`."""
        return time.clock_gettime(time.CLOCK_MONOTONIC)


def total_suspended_s() -> float:
    """Returns for how long the machine has been suspended while `time.monotonic` stood still, plus a constant."""
    if sys.platform == "win32":
        # `time.monotonic` keeps running during a suspend.
        return 0.0
    # These clocks keep running during a suspend; see clock_gettime(2).
    if sys.platform == "linux":
        clock = time.CLOCK_BOOTTIME
    else:
        clock = time.CLOCK_MONOTONIC
    # `time.monotonic` is read second, so that a delay between the two readings lowers the result. In the other order a
    # delay would raise it, and look like a suspend.
    return time.clock_gettime(clock) - time.monotonic()


# Sockets

# The flags with which `send` raises an error for a closed connection, even if the application has restored SIGPIPE.
SEND_FLAGS: int = getattr(socket, "MSG_NOSIGNAL", 0)
# The results of `connect_ex` while a non-blocking socket is still connecting. Winsock may also report WSAEINVAL.
STILL_CONNECTING = {errno.EINPROGRESS, errno.EALREADY, errno.EWOULDBLOCK, *([10_022] if IS_WINDOWS else [])}


def socket_error(code: int) -> OSError:
    """Returns the exception for a result of `connect_ex`, or for the socket option SO_ERROR."""
    if sys.platform == "win32":
        import ctypes

        return ctypes.WinError(code)
    return OSError(code, os.strerror(code))


def tune_socket(connected: socket.socket, level: int, option: int, value: int) -> None:
    """Sets an option without which the connection still works, so that a refusal is no error.

    Emulators and sandboxes lack some options. macOS refuses all of them once the peer has reset the connection, which
    the next read or write reports.
    """
    with contextlib.suppress(OSError):
        connected.setsockopt(level, option, value)


def detect_lost_peer(connected: socket.socket, after_s: int) -> None:
    """Makes the connection fail if the other machine stops responding, even while the connection is idle."""
    tune_socket(connected, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (
        ("TCP_KEEPALIVE" if sys.platform == "darwin" else "TCP_KEEPIDLE", after_s),
        ("TCP_KEEPINTVL", 1),
        ("TCP_KEEPCNT", after_s),
        ("TCP_USER_TIMEOUT", after_s * 1_000),
    ):
        if (option := getattr(socket, name, None)) is not None:
            tune_socket(connected, socket.IPPROTO_TCP, option, value)


def retransmissions(connected: socket.socket) -> int | None:
    """Returns None unless TCP waits for the retransmission of lost data, and then how often its timer has expired.

    Only Linux tells, and not under every emulator: QEMU's user mode returns just the first four bytes of TCP_INFO. Loss
    that TCP repairs while acknowledgements keep arriving, as under congestion, does not count.
    """
    if sys.platform != "linux":
        return None
    try:
        state, timeouts, silent_ms = _TCP_INFO.unpack(
            connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        )
    except (OSError, struct.error):
        return None
    return timeouts if (timeouts or state >= _TCP_CA_RECOVERY) and silent_ms >= _STALLED_AFTER_MS else None


def tcp_adapts_packet_size() -> bool:
    """Whether TCP retries with smaller packets after 3 s of retransmissions; see tcp_mtu_probing in Linux's tcp(7)."""
    with contextlib.suppress(OSError):
        return Path("/proc/sys/net/ipv4/tcp_mtu_probing").read_bytes().strip() != b"0"
    return False


def wait_for_socket(descriptor: int, timeout_s: float, to_write: bool) -> bool:
    """Blocks until the socket is ready or has failed, and returns whether it is. It may return before `timeout_s`."""
    timeout_s = min(timeout_s, LONGEST_WAIT_S)
    # The functions are looked up at each call, because gevent and eventlet replace them with ones that let other
    # greenlets run. eventlet removes `poll`. It is preferred because `select` fails for descriptors above 1,023,
    # except on Windows, which limits only the number of sockets in one call.
    if sys.platform != "win32" and hasattr(select, "poll"):
        poll = select.poll()
        poll.register(descriptor, select.POLLOUT if to_write else select.POLLIN)
        return bool(poll.poll(math.ceil(timeout_s * 1000)))
    readers, writers = ([], [descriptor]) if to_write else ([descriptor], [])
    # Windows reports a failed `connect` only in the third list.
    return any(select.select(readers, writers, writers, timeout_s))


def watch_socket(descriptor: int, to_write: bool, on_ready: Callable[[], None]) -> Callable[[], object]:
    """Calls `on_ready` on the running event loop when the socket is ready. Returns a function that ends the watch."""
    loop = asyncio.get_running_loop()
    add, remove = (loop.add_writer, loop.remove_writer) if to_write else (loop.add_reader, loop.remove_reader)
    try:
        add(descriptor, on_ready)
    except NotImplementedError:
        # The default event loop of Windows cannot wait for readiness. Its own socket methods would tie the socket to
        # one loop forever, although other loops and threads use the connection later. So a thread waits.
        ended = threading.Event()
        arguments = (descriptor, to_write, ended, functools.partial(loop.call_soon_threadsafe, on_ready))
        threading.Thread(target=_watch_in_thread, args=arguments, name="raftsched-socket", daemon=True).start()
        return ended.set
    return lambda: remove(descriptor)


def _watch_in_thread(descriptor: int, to_write: bool, ended: threading.Event, notify: Callable[[], object]) -> None:
    # If the socket has been closed, its owner has either stopped waiting, or gets the error from its own next call.
    with contextlib.suppress(OSError):
        while not ended.is_set() and not wait_for_socket(descriptor, math.inf, to_write):
            pass
    # If the event loop is closed, nobody is waiting any more.
    with contextlib.suppress(RuntimeError):
        notify()


def selector_from(function_of_select: Callable[[str], Any]) -> selectors.BaseSelector:
    """Returns a selector that waits with the given version of the functions of the module `select`."""
    if sys.platform == "win32":
        wait = function_of_select("select")

        class Selector(selectors.SelectSelector):
            def _select(self, readers: Any, writers: Any, _: Any, timeout_s: float | None) -> Any:
                readable, writable, failed = wait(readers, writers, writers, timeout_s)
                return readable, writable + failed, []

    else:

        class Selector(selectors.PollSelector):
            _selector_cls = function_of_select("poll")

    return Selector()


# Signals

# The signals that ask a program to stop, and the signal that asks it to read its files again, if there is one.
STOP_SIGNALS: tuple[signal.Signals, ...]
HANGUP_SIGNALS: tuple[signal.Signals, ...]
# The signal that asks a program to quit without finishing its work, if there is one.
QUIT_SIGNALS: tuple[signal.Signals, ...]
if sys.platform == "win32":
    # Signal 21 is SIGBREAK, which Ctrl-Break sends.
    STOP_SIGNALS, HANGUP_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.Signals(21)), ()
    QUIT_SIGNALS = ()
else:
    STOP_SIGNALS, HANGUP_SIGNALS = (signal.SIGTERM, signal.SIGINT), (signal.SIGHUP,)
    QUIT_SIGNALS = (signal.SIGQUIT,)


def handle_signal(number: int, action: Callable[[], None]) -> Callable[[], object]:
    """Calls `action` on the running event loop for each such signal. Raises RuntimeError outside the main thread.

    Returns a function that stops this. The caller must then restore the signal's previous handler.
    """
    loop = asyncio.get_running_loop()
    if not IS_WINDOWS:
        loop.add_signal_handler(number, action)
        return lambda: loop.remove_signal_handler(number)

    async def keep_waking() -> None:
        while True:  # noqa: ASYNC110
            await asyncio.sleep(LONGEST_WAIT_S)

    try:
        signal.signal(number, lambda _number, _frame: loop.call_soon_threadsafe(action))
    except ValueError as error:
        raise RuntimeError(str(error)) from None
    return loop.create_task(keep_waking()).cancel


def block_signals(numbers: Collection[int]) -> Callable[[], object]:
    """Defers these signals in the calling thread and its new children. Returns a function that restores the mask."""
    if sys.platform == "win32":
        raise NotImplementedError
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
    return lambda: signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def unblock_signals(numbers: Collection[int]) -> None:
    if sys.platform == "win32":
        raise NotImplementedError
    signal.pthread_sigmask(signal.SIG_UNBLOCK, numbers)


# Processes

if TYPE_CHECKING:
    from multiprocessing import connection

    # The type of the ends of a `multiprocessing.Pipe`.
    if sys.platform == "win32":
        PipeEnd = connection.PipeConnection[Any, Any]
    else:
        PipeEnd = connection.Connection[Any, Any]


@contextlib.contextmanager
def signals_deferred() -> Iterator[None]:
    """Delays Python's signal handlers until the end of the block, which must be short and must not wait.

    It surrounds the import of a library, which may stay unusable if a handler raises in the middle of it. A signal that
    the system delivers to another thread is not delayed, and neither is any on Windows.
    """
    if sys.platform == "win32":
        yield
        return
    handled = [number for number in range(1, signal.NSIG) if callable(signal.getsignal(number))]
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, handled)
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def register_at_fork(**hooks: Callable[[], object]) -> None:
    """Like `os.register_at_fork`. Windows cannot fork, so it needs no hooks."""
    if sys.platform != "win32":
        os.register_at_fork(**hooks)


def start_in_own_group(command: Sequence[str]) -> "subprocess.Popen[bytes]":
    """Starts a process that the terminal's Ctrl-C does not reach. `ask_to_stop` stops it."""
    if sys.platform == "win32":
        return subprocess.Popen(command, creationflags=subprocess.CREATE_NEW_PROCESS_GROUP)
    return subprocess.Popen(command, start_new_session=True)


def ask_to_stop(process: "subprocess.Popen[bytes]") -> None:
    """Sends one of the STOP_SIGNALS to a process of `start_in_own_group`."""
    if sys.platform == "win32":
        # `terminate` cannot be handled on Windows. It is the only way if this process has no console to signal through.
        with contextlib.suppress(OSError):
            process.send_signal(signal.CTRL_BREAK_EVENT)
            return
    process.terminate()


# The return code of a process that `ask_to_stop` has reached before it had a handler. On Windows it is
# STATUS_CONTROL_C_EXIT.
STOPPED_CODE = 0xC000013A if IS_WINDOWS else -signal.SIGTERM


def start_own_group() -> None:
    """Makes this process the leader of a new session and process group."""
    if sys.platform == "win32":
        raise NotImplementedError
    os.setsid()


def signal_group(group: int, number: int) -> bool:
    """Sends a signal to a process group, where 0 is the caller's own. Returns whether it reached any process."""
    if sys.platform == "win32":
        raise NotImplementedError
    try:
        os.killpg(group, number)
    except (ProcessLookupError, PermissionError):
        # Permission is denied if the remaining members belong to another user and, on macOS, if all are zombies.
        return False
    return True


def kill_group(group: int) -> None:
    if sys.platform == "win32":
        raise NotImplementedError
    signal_group(group, signal.SIGKILL)


def reap(target: int) -> bool:
    """Reaps one ended child, and returns whether there was one. `target` is a process id, or a negated group id."""
    if sys.platform == "win32":
        raise NotImplementedError
    try:
        return os.waitpid(target, os.WNOHANG)[0] != 0
    except ChildProcessError:
        return False


def fork() -> int:
    if sys.platform == "win32":
        raise NotImplementedError
    return os.fork()


def check_forks(check: Callable[[Callable[[], int]], None]) -> None:
    """Lets `check` refuse each later fork by raising, which a fork hook cannot. Its argument is the unchecked fork.

    That covers `os.fork`, `os.forkpty`, and the arguments with which `subprocess` uses fork() instead of vfork(). Only
    Linux checks.
    """
    if sys.platform == "linux":
        unchecked, start = os.fork, subprocess.Popen.__init__

        def checked(fork: Callable[[], Any]) -> Callable[[], Any]:
            @functools.wraps(fork)
            def checked_fork() -> Any:
                check(unchecked)
                return fork()

            return checked_fork

        @functools.wraps(start)
        def checked_start(process: "subprocess.Popen[Any]", /, *arguments: Any, **options: Any) -> None:
            if any(options.get(name) is not None for name in ("preexec_fn", "user", "group", "extra_groups")):
                check(unchecked)
            start(process, *arguments, **options)

        os.fork, os.forkpty = checked(os.fork), checked(os.forkpty)
        subprocess.Popen.__init__ = checked_start  # type: ignore[method-assign,assignment]


def is_forked_worker() -> bool:
    """Whether this process was forked, and has not run another program since. Only Linux can tell.

    A daemon does not count, although it is forked too. It has left its parent's session.
    """
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            # PF_FORKNOEXEC, in the field `flags` of proc_pid_stat(5).
            is_forked = int(Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[6]) & 0x40
            return bool(is_forked) and os.getsid(os.getppid()) == os.getsid(0)
    return False


@functools.cache
def process_table() -> str | None:
    """Returns the directory of Linux that lists the processes, unless it is missing or shows another PID namespace."""
    with contextlib.suppress(OSError):
        if sys.platform == "linux" and os.readlink("/proc/self") == str(os.getpid()):
            return "/proc"
    return None


@functools.cache
def boot_id() -> str:
    """Returns a word that changes with each start of the machine; empty if the system does not tell."""
    with contextlib.suppress(OSError):
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    return ""


def first_zombie() -> int | None:
    """Returns an ended child of the calling thread, without reaping it. Only Linux can tell."""
    if sys.platform == "linux":
        # __WNOTHREAD in wait(2), which excludes the children of other threads.
        this_thread_only = 0x20000000
        with contextlib.suppress(ChildProcessError):
            found = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT | this_thread_only)
            return None if found is None else found.si_pid
    return None


def resident_bytes() -> int | None:
    """Returns this process's current resident memory; None if the system does not tell.

    The peak that `getrusage` reports would not do: it includes freed memory, and a child inherits its parent's peak.
    """
    with contextlib.suppress(OSError):
        return int(Path("/proc/self/statm").read_text().split()[1]) * mmap.PAGESIZE
    if sys.platform == "darwin":
        import ctypes

        # PROC_PIDTASKINFO fills a `proc_taskinfo` of sys/proc_info.h, whose second field is the resident size.
        task_info, fields = 4, (ctypes.c_uint64 * 12)()
        if _libc().proc_pidinfo(os.getpid(), task_info, ctypes.c_uint64(0), fields, ctypes.sizeof(fields)) > 0:
            return int(fields[1])
    return None


def heap_bytes() -> int:
    """Returns this process's resident memory without the pages of mapped files, where the system tells them apart."""
    with contextlib.suppress(OSError), open("/proc/self/statm", "rb", buffering=0) as file:
        _, resident, shared, *_ = file.read(256).split()
        return (int(resident) - int(shared)) * mmap.PAGESIZE
    return resident_bytes() or 0


def limit_heap_reuse(size_bytes: int) -> None:
    """Makes glibc return each freed block above this size to the system at once.

    By itself it raises that threshold to 32 MiB, and keeps twice as much free in each thread's arena; see mallopt(3).
    """
    if sys.platform == "linux" and hasattr(_libc(), "mallopt"):
        trim_threshold, mmap_threshold = -1, -3
        _libc().mallopt(mmap_threshold, size_bytes)
        _libc().mallopt(trim_threshold, 2 * size_bytes)


def trim_heap() -> None:
    """Returns freed memory to the system. glibc keeps it unless it is asked; other C libraries need no call."""
    if sys.platform == "linux" and hasattr(_libc(), "malloc_trim"):
        _libc().malloc_trim(0)


def thread_names() -> Iterator[tuple[int, bytes | None]]:
    """Yields the native id and name of each thread, with None for one that has just exited. Only Linux lists them."""
    try:
        threads = os.listdir("/proc/self/task")
    except OSError:
        return
    for thread in threads:
        try:
            with open(f"/proc/self/task/{thread}/comm", "rb") as file:
                name = file.read().rstrip()
        except (FileNotFoundError, ProcessLookupError):
            name = None
        yield int(thread), name


# Users


class Account(NamedTuple):
    """A user of this machine."""

    name: str
    uid: int
    gid: int
    home: str


def user_id() -> str:
    """Returns what identifies this process's user if the user has no name."""
    if sys.platform == "win32":
        return "unknown"
    return str(os.getuid())


def own_account() -> Account:
    """Returns the account that this process runs as."""
    if sys.platform == "win32":
        raise NotImplementedError
    uid = os.geteuid()
    return find_account(uid) or Account(str(uid), uid, os.getegid(), os.environ.get("HOME", "/"))


def find_account(user: str | int) -> Account | None:
    """Returns the account with this name or uid, if this machine has one."""
    if sys.platform != "win32":
        with contextlib.suppress(KeyError):
            entry = pwd.getpwnam(user) if isinstance(user, str) else pwd.getpwuid(user)
            return Account(entry.pw_name, entry.pw_uid, entry.pw_gid, entry.pw_dir)
    return None


def switch_to(account: Account) -> dict[str, Any]:
    """Returns the arguments with which `subprocess.Popen` starts a process as this user."""
    if sys.platform == "win32":
        raise NotImplementedError
    if account.uid == os.geteuid():
        return {}
    return {"user": account.uid, "group": account.gid, "extra_groups": group_ids(account)}


def group_ids(account: Account) -> list[int]:
    """Returns the ids of all the user's groups."""
    if sys.platform == "win32":
        raise NotImplementedError
    return os.getgrouplist(account.name, account.gid)


def find_group_id(name: str) -> int | None:
    if sys.platform != "win32":
        with contextlib.suppress(KeyError, ValueError):
            return grp.getgrnam(name).gr_gid
    return None


def find_resource(name: str) -> tuple[int, int] | None:
    """Returns the number of a resource of setrlimit(2), such as "nofile", and the value that lifts its limit."""
    if sys.platform == "linux":
        if name == "nofile":
            # Linux refuses an infinite number of files.
            with contextlib.suppress(OSError):
                return resource.RLIMIT_NOFILE, int(Path("/proc/sys/fs/nr_open").read_text())
        # Python has no name for RLIMIT_LOCKS.
        if (number := 10 if name == "locks" else getattr(resource, f"RLIMIT_{name.upper()}", None)) is not None:
            return number, resource.RLIM_INFINITY
    return None


def give_to(account: Account, path: str) -> None:
    """Makes the user the owner of a file or directory."""
    if sys.platform == "win32":
        raise NotImplementedError
    os.chown(path, account.uid, -1)


def give_directories_to(account: Account, top: Path) -> None:
    """Makes the user the owner of a directory and of those below it. Follows no link that an earlier owner has left."""
    if sys.platform == "win32":
        raise NotImplementedError
    for _path, _directories, _files, descriptor in os.fwalk(top.resolve()):
        os.chown(descriptor, account.uid, -1)


# Files


@contextlib.contextmanager
def private_file(content: bytes) -> Iterator[str]:
    """Yields the path of a temporary file that only this user can read. On Linux it exists only in memory."""
    if sys.platform == "linux" and hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd"):
        with open(os.memfd_create("raftsched"), "wb") as file:
            file.write(content)
            file.flush()
            yield f"/proc/self/fd/{file.fileno()}"
    else:
        with tempfile.TemporaryDirectory() as directory:
            (path := Path(directory, "private")).write_bytes(content)
            yield str(path)


def set_nonblocking(pipe: int) -> None:
    if sys.platform == "win32":
        raise NotImplementedError
    os.set_blocking(pipe, False)


def try_lock(descriptor: int) -> bool:
    """Locks a file or directory, unless it is locked. The lock lasts until every copy of the descriptor is closed."""
    if sys.platform != "win32":
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True
    raise NotImplementedError


def sync_file(descriptor: int) -> None:
    """Makes what was written to a file or directory survive a power loss. Raises OSError."""
    if sys.platform == "darwin":
        # There, `fsync` leaves the data in the drive's cache.
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
        except OSError as error:
            # Network file systems have only `fsync`.
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
        else:
            return
    os.fsync(descriptor)


def allocate(descriptor: int, size: int) -> None:
    """Makes an empty file occupy `size` bytes, without writing them. Raises OSError."""
    if sys.platform == "darwin":
        # F_PREALLOCATE takes an `fstore_t` of sys/fcntl.h, here with F_ALLOCATEALL and F_PEOFPOSMODE.
        fcntl.fcntl(descriptor, 42, struct.pack("Iiqqq", 4, 3, 0, size, 0))
        os.ftruncate(descriptor, size)
    else:
        _fallocate(descriptor, 0, 0, size)


def punch_hole(descriptor: int, offset: int, size: int) -> None:
    """Returns a part of a file to the file system. The file keeps its length, and reads zeros there. Raises OSError."""
    if sys.platform == "darwin":
        # F_PUNCHHOLE takes an `fpunchhole_t` of sys/fcntl.h.
        fcntl.fcntl(descriptor, 99, struct.pack("IIqq", 0, 0, offset, size))
    else:
        # The mode is FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE.
        _fallocate(descriptor, 1 | 2, offset, size)


def _fallocate(descriptor: int, mode: int, offset: int, size: int) -> None:
    import ctypes

    # os.posix_fallocate cannot punch holes, and falls back to writing every block if the file system lacks the call.
    if not hasattr(_libc(), "fallocate"):
        raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))
    if _libc().fallocate(descriptor, mode, ctypes.c_int64(offset), ctypes.c_int64(size)):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


# Whether the two functions below have an effect. They change nothing but speed.
CAN_PREFETCH = sys.platform == "linux"


def prefetch(descriptor: int, offset: int, size: int) -> None:
    """Makes the kernel start reading these bytes of a file."""
    if sys.platform == "linux":
        os.posix_fadvise(descriptor, offset, size, os.POSIX_FADV_WILLNEED)


def disable_readahead(descriptor: int) -> None:
    if sys.platform == "linux":
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)


def disk_read_bytes() -> int:
    """Returns how much this thread has made the disk read. Systems that count only by process give that number."""
    if sys.platform != "win32":
        return resource.getrusage(getattr(resource, "RUSAGE_THREAD", resource.RUSAGE_SELF)).ru_inblock * 512
    raise NotImplementedError


def mapped_ranges(file: Path, map_bytes: int) -> Iterator[tuple[int, int]]:
    """Yields the start and end addresses at which this process has mapped the file. Only Linux lists them.

    Stops once they cover `map_bytes`: the kernel is slow to list the libraries, which usually come later.
    """
    if not (maps := Path("/proc/self/maps")).exists():
        return
    name = b" " + os.fsencode(file.resolve()) + b"\n"
    with maps.open("rb", buffering=mmap.PAGESIZE) as lines:
        for line in lines:
            if line.endswith(name):
                start, end = (int(address, 16) for address in line.split()[0].split(b"-"))
                yield start, end
                map_bytes -= end - start
                if map_bytes <= 0:
                    return
