"""The program that starts one shell command, and stops all its descendants when told to or when its lease ends.

shell_process.py runs it by its path, once for each command. It outlives a killed worker, and keeps working while the
worker is frozen. To start quickly, it imports only the standard library, and the worker tells it what the system
supports. On Linux it is a *child subreaper* (see prctl(2)): it inherits its descendants' orphans, so none can leave its
process tree. Elsewhere it knows only the command's process group.

Its standard streams are the command's. Its arguments are file descriptors: a socket to the worker, the read end of the
output, the session's record (session_records.py) or -1, and the read end of standard error if that is separate. The
socket carries JSON objects, one on each line. All times are those of `time.monotonic`, which processes share.

After an upgrade of the package, a worker of the previous release starts this program until the worker is restarted. So
new arguments and keys are optional.

| From | Key | Meaning |
|---|---|---|
| worker | `start` | the command; only in the first message |
| worker | `stop_by_s` | when the lease ends; in the first message, and after each renewal |
| worker | `kill_in_s` | send SIGTERM now, and SIGKILL after this time |
| supervisor | `started` or `failed` | the command's process id, or why it could not be started |
| supervisor | `exited` | the shell's exit status, if it ended by itself |
| supervisor | `surviving` | the processes that SIGKILL has not ended |
| supervisor | `stopped` | why the command was stopped; all its processes are gone |
"""

import contextlib
import json
import math
import os
import resource
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

# A live worker may renew the lease until the last moment, so SIGTERM cannot come earlier. SIGKILL follows within the
# margin that the worker leaves before its session expires.
_LAST_GRACE_S = 0.5
# The interval between SIGKILLs doubles from the first of these to the second.
_FIRST_POLL_S, _LAST_POLL_S = 0.05, 2.0
_CHUNK_BYTES = 65_536
_PR_SET_CHILD_SUBREAPER = 36
_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)


class _Tree:
    """A command's shell and its descendants. `status` is the shell's exit status, once it is known."""

    def __init__(self, start: dict[str, Any]) -> None:
        # The directory that lists the processes, or None if only the shell's process group can be tracked.
        self._table: str | None = start["process_table"] if start["process_table"] and _become_subreaper() else None
        self._shell = _start_shell(start["process"], *start.get("resources", ({}, None)))
        self.pid = self._shell.pid
        self.status: int | None = None

    def reap(self) -> bool:
        """Reaps the children that have ended, and returns whether any process of the command is left."""
        try:
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if ended[0] == self.pid and self.status is None:
                    self.status = self._shell.returncode = os.waitstatus_to_exitcode(ended[1])
        except ChildProcessError:
            return self._table is None and _signal_group(self.pid, 0)
        return True

    def signal(self, *numbers: int) -> None:
        # Unlike a signal to each process, one to a group also reaches a child that is being forked. The shell has its
        # own session, so no descendant can share a group with any other process.
        for group in set(self.processes().values()) - {0}:
            for number in numbers:
                _signal_group(group, number)

    def processes(self) -> dict[int, int]:
        """Returns the process group of each descendant that is visible, by process id."""
        if self._table is None:
            return {self.pid: self.pid}
        children: dict[int, dict[int, int]] = {}
        for name in filter(str.isdigit, os.listdir(self._table)):
            # A process may end meanwhile.
            with contextlib.suppress(OSError, ValueError), open(f"{self._table}/{name}/stat", "rb") as file:
                _state, parent, group, *_ = file.read().rpartition(b")")[2].split()
                children.setdefault(int(parent), {})[int(name)] = int(group)
        found: dict[int, int] = {}
        parents = [os.getpid()]
        while parents:
            found |= (own := children.pop(parents.pop(), {}))
            parents += own
        return found


class _Worker:
    """The socket to the worker. `is_gone` is set once the worker has closed it, or has died."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        self.is_gone = False
        self._unread = b""
        os.set_blocking(descriptor, False)

    def receive(self) -> dict[str, Any]:
        """Returns the latest value of each key in the messages that have arrived."""
        while not self.is_gone and (chunk := _read(self.descriptor)) is not None:
            self._unread += chunk
            self.is_gone = not chunk
        *lines, self._unread = self._unread.split(b"\n")
        return {key: value for line in lines for key, value in json.loads(line).items()}

    def send(self, **message: object) -> None:
        # All messages together are smaller than the socket's buffer, so a frozen worker blocks nothing.
        with contextlib.suppress(ConnectionError):
            os.write(self.descriptor, json.dumps(message).encode() + b"\n")


class _Supervisor:
    """Supervises one command.

    Invariant: the session's record stays locked while the shell runs, and after a stop until all descendants are gone.
    """

    def __init__(self, worker: int, output: int, record: int, *stderr: int) -> None:
        self._worker = _Worker(worker)
        # The pipes that still have a writer. The worker reads them for as long as it listens.
        self._outputs = [output, *stderr]
        self._record = None if record < 0 else record
        # The latest value of each key that the worker has sent.
        self._orders: dict[str, Any] = {}
        self._wakeup, write_end = os.pipe()
        os.set_blocking(self._wakeup, False)
        os.set_blocking(write_end, False)
        signal.set_wakeup_fd(write_end, warn_on_full_buffer=False)
        # A stop signal that reaches the worker's helpers too must not end the supervision. Commands would inherit
        # SIG_IGN, but they do not inherit a handler.
        for number in (signal.SIGCHLD, *(one for one in _STOP_SIGNALS if signal.getsignal(one) != signal.SIG_IGN)):
            signal.signal(number, lambda _number, _frame: None)

    def run(self) -> None:
        while "start" not in self._orders and not self._worker.is_gone:
            self._wait(math.inf)
        if self._worker.is_gone:
            return
        tree = self._start()
        null = os.open(os.devnull, os.O_RDWR)
        for descriptor in range(3):
            os.dup2(null, descriptor)
        if tree and (reason := self._watch(tree)):
            self._stop(tree)
            self._note_running(tree.pid, False)
            self._worker.send(stopped=reason)
        if self._record is not None:
            os.close(self._record)
        # A daemon that the command has left behind would get SIGPIPE if nobody read its output.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        while self._outputs:
            self._wait(math.inf)
            if tree:
                tree.reap()

    def _start(self) -> _Tree | None:
        if reason := self._reason_to_stop(self._wait(-math.inf)):
            self._worker.send(stopped=reason)
            return None
        try:
            tree = _Tree(self._orders["start"])
        except (OSError, ValueError) as error:
            self._worker.send(failed=str(error)[:1_000])
            return None
        self._worker.send(started=tree.pid)
        self._note_running(tree.pid, True)
        return tree

    def _watch(self, tree: _Tree) -> str:
        """Returns why the command must be stopped, or "" if it has ended by itself and the worker has left."""
        now_s = -math.inf
        while tree.status is None:
            if reason := self._reason_to_stop(now_s):
                return reason
            now_s = self._wait(min(self._lease_end_s(), self._orders["start"]["timeout_at_s"]))
            tree.reap()
        self._note_running(tree.pid, False)
        self._worker.send(exited=tree.status)
        # The worker still waits for the rest of the output, and may be cancelled meanwhile.
        while "kill_in_s" not in self._orders:
            if self._worker.is_gone:
                return ""
            self._wait(math.inf)
        return self._reason_to_stop(now_s)

    def _reason_to_stop(self, now_s: float) -> str:
        if "kill_in_s" in self._orders:
            return "the worker asked for it"
        if now_s >= self._lease_end_s():
            return "its lease was not renewed in time"
        return "it exceeded its run timeout" if now_s >= self._orders["start"]["timeout_at_s"] else ""

    def _lease_end_s(self) -> float:
        """Returns when the lease calls for SIGTERM. A dead worker cannot renew it, so SIGTERM then comes early."""
        return float(self._orders["stop_by_s"] - (self._orders["start"]["grace_s"] if self._worker.is_gone else 0))

    def _stop(self, tree: _Tree) -> None:
        """Returns when no process of the command is left, however long that takes."""
        # A suspended process handles SIGTERM only once it continues.
        tree.signal(signal.SIGTERM, signal.SIGCONT)
        began_s, pause_s, has_reported = time.monotonic(), _FIRST_POLL_S, False
        while tree.reap():
            grace_s = self._orders.get("kill_in_s", self._orders["start"]["grace_s"])
            if time.monotonic() >= min(began_s + grace_s, self._orders["stop_by_s"] + _LAST_GRACE_S):
                if pause_s == _LAST_POLL_S and not has_reported:
                    self._worker.send(surviving=sorted(tree.processes())[:100])
                    has_reported = True
                tree.signal(signal.SIGKILL)
                pause_s = min(2 * pause_s, _LAST_POLL_S)
                # Each death wakes this process, but calls for no further search of the process table.
                again_s = time.monotonic() + pause_s
                while tree.reap() and self._wait(again_s) < again_s:
                    pass
            else:
                self._wait(time.monotonic() + _FIRST_POLL_S)

    def _wait(self, until_s: float) -> float:
        """Waits for a message, a signal, output to discard, or `until_s`.

        Returns the time up to which all orders have been read, so that a delay of this process ends no lease.
        """
        poll = select.poll()
        poll.register(self._wakeup, select.POLLIN)
        for source in self._outputs if self._worker.is_gone else [self._worker.descriptor]:
            poll.register(source, select.POLLIN)
        poll.poll(math.ceil(1000 * min(max(until_s - time.monotonic(), 0), 3_600)))
        now_s = time.monotonic()
        _read(self._wakeup)
        self._orders |= self._worker.receive()
        if self._worker.is_gone:
            self._outputs = [pipe for pipe in self._outputs if _read(pipe) != b""]
        return now_s

    def _note_running(self, group: int, is_running: bool) -> None:
        """Adds the command to the session's record, or removes it. The entry matters only if this process is killed."""
        if self._record is None:
            return
        name = f"{self._orders['start']['boot']}.{group}"
        # A full disk must not end the supervision.
        with contextlib.suppress(OSError):
            if is_running:
                os.close(os.open(name, os.O_CREAT | os.O_WRONLY, 0o600, dir_fd=self._record))
            else:
                os.unlink(name, dir_fd=self._record)


def _start_shell(
    process: dict[str, Any], limits: dict[str, list[int | None]], priority: int | None
) -> "subprocess.Popen[bytes]":
    """Starts the shell in its home and with its limits; see `ResourceLimits` in pam_files.py. Raises OSError."""
    directory = process.pop("cwd")
    # The shell inherits this directory if its user cannot enter HOME.
    has_fallback = _succeeds(os.chdir, directory)
    # Only root can raise a hard limit or the priority, so that is done before the switch of user. They are lowered
    # after it, so that they do not hamper this process.
    settings = {int(number): _make_room(int(number), *wanted) for number, wanted in limits.items()}
    if priority is not None and priority < os.getpriority(os.PRIO_PROCESS, 0):
        _succeeds(os.setpriority, os.PRIO_PROCESS, 0, priority)

    def prepare_as_user() -> None:
        # On NFS, the user may be able to enter a home that root cannot.
        if not _succeeds(os.chdir, os.path.join("/", process["env"]["HOME"])) and not has_fallback:
            os.chdir(directory)
        if priority is not None:
            _succeeds(os.setpriority, os.PRIO_PROCESS, 0, priority)
        for number, pair in settings.items():
            _succeeds(resource.setrlimit, number, pair)

    try:
        return subprocess.Popen(**process, preexec_fn=prepare_as_user, start_new_session=True)
    except subprocess.SubprocessError:
        raise OSError(f"its user cannot enter the directory {directory}") from None
    finally:
        os.chdir("/")


def _make_room(number: int, soft: int | None, hard: int | None) -> tuple[int, int]:
    """Raises this process's hard limit to `hard`, if it may. Returns the nearest limits that a child can set."""

    def size(limit: int) -> float:
        return math.inf if limit == resource.RLIM_INFINITY else limit

    own_soft, own_hard = resource.getrlimit(number)
    if hard is None or (size(hard) > size(own_hard) and not _succeeds(resource.setrlimit, number, (own_soft, hard))):
        hard = own_hard
    return min(own_soft if soft is None else soft, hard, key=size), hard


def _succeeds(call: Callable[..., object], *arguments: object) -> bool:
    try:
        call(*arguments)
    except (OSError, ValueError, OverflowError):
        return False
    return True


def _become_subreaper() -> bool:
    try:
        import ctypes
    except ImportError:
        return False
    return bool(ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0))) == 0)


def _signal_group(group: int, number: int) -> bool:
    """Returns whether the signal reached any process."""
    try:
        os.kill(-group, number)
    except (ProcessLookupError, PermissionError):
        return False
    return True


def _read(descriptor: int) -> bytes | None:
    """Reads without blocking. Returns b"" at the end, and None if nothing has arrived."""
    try:
        return os.read(descriptor, _CHUNK_BYTES)
    except BlockingIOError:
        return None
    except ConnectionError:
        return b""


if __name__ == "__main__":
    _Supervisor(*map(int, sys.argv[1:])).run()
