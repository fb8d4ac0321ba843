"""Runs one shell command the way cron does: as a given user, in that user's home, with cron's environment.

A supervisor process (supervisor.py) starts the command, so that it can be stopped together with everything it started,
even without the worker.
"""

import asyncio
import contextlib
import json
import logging
import math
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Self

from raftsched.cli.worker import pam_files
from raftsched.cli.worker.terminal_text import plain_text
from raftsched.client.attempt.attempt_output import CONTINUATION_BYTES
from raftsched.client.messages.results import MAX_SMALL_RESULT_BYTES
from raftsched.common import masking, system
from raftsched.common.system import Account
from raftsched.model.error_patterns import COUNTED_LINES, last_of_each_pattern

log = logging.getLogger("raftsched.cli.shell_command")

# Errors and logs include only the tail of the output, which usually explains a failure. An error may be at most 4 KiB.
OUTPUT_TAIL_BYTES = 3_500
# The error of a longer output is taken from this much of its end, without most of any similar lines.
_EXCERPTED_BYTES = 16 * 1024
# How much of a command's output its attempt keeps (rule W56 of docs/worker-protocol.md).
KEPT_HEAD_BYTES, KEPT_TAIL_BYTES = 256 * 1024, 768 * 1024
# The time between SIGTERM and SIGKILL when a command must stop.
STOP_GRACE_S = 5.0
# How long to wait for more output after the shell has exited. A daemon that it started may keep the pipe open forever.
_OUTPUT_GRACE_S = 1.0

# The bounds of the interval at which the supervisor is told when the lease ends. Near that end, it is told more often.
_MIN_RENEWAL_S, _MAX_RENEWAL_S = 0.02, 1.0
# A worker cancels a handler at most twice while it serves. A further cancellation means that it is exiting.
_CANCELS_AT_EXIT = 3
_SUPERVISOR = str(Path(__file__).with_name("supervisor.py"))

_CHUNK_BYTES = 65_536
# Reads are joined up to this size, so that single bytes do not each take an object.
_SMALL_CHUNK_BYTES = 4_096
# After masking, the worker only collects a command's output for this many times as long as the masking took.
_MASKING_PAUSE_FACTOR = 10
# If masking falls further behind than this, output is skipped. The margin is for what is left out after a gap.
_MAX_UNMASKED_BYTES = KEPT_TAIL_BYTES + 2 * masking.LONGEST_SECRET
# How much of the end of a separate standard error is kept for a warning.
_STDERR_TAIL_BYTES = 16 * 1024
# The numbers of a command's output streams. Unless standard error is separate, all output is in the first.
_STDOUT, _STDERR = range(2)

_DEFAULT_SHELL = "/bin/sh"
# The PATH of a systemd service. It includes the /usr/bin:/bin that Debian's cron gives to commands.
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class UserRefused(Exception):
    """The requested user does not exist, or this process is not allowed to switch to it."""


class CommandStopped(Exception):
    """The command was stopped, although its caller was not cancelled. The message says why."""


@dataclass(frozen=True)
class Limits:
    """The times of `time.monotonic` at which the supervisor stops a command by itself.

    `stop_by_s` returns the current end of the lease. `record` is the descriptor of the session's record
    (client/worker/session_records.py), which the supervisor keeps locked while the command runs.
    """

    stop_by_s: Callable[[], float] = lambda: math.inf
    timeout_at_s: float = math.inf
    record: int | None = None


_NO_LIMITS = Limits()


@dataclass(frozen=True)
class CommandResult:
    """The result of a command.

    `status` is the exit status, or the negated number of the signal that killed it. `kept_output` is the last
    MAX_SMALL_RESULT_BYTES of the output, and `output_bytes` is its full length. `stderr_tail` is the masked end of
    a separate standard error, or None if the command wrote nothing but whitespace there.
    """

    status: int
    kept_output: bytes
    output_bytes: int
    stderr_tail: bytes | None = None

    @property
    def output_tail(self) -> bytes:
        """The end of the masked output as plain text, short enough for an error or a log line."""
        return self._plain_output()[-OUTPUT_TAIL_BYTES:]

    def _plain_output(self) -> bytes:
        masked = masking.mask(plain_text(self.kept_output.decode(errors="surrogateescape")), everywhere=True)
        return masked.encode(errors="surrogateescape")

    def _excerpt(self) -> bytes:
        """Like `output_tail`, but many similar lines do not push out an earlier error."""
        output = self._plain_output()
        if len(output) > OUTPUT_TAIL_BYTES:
            lines = [*filter(None, output[-_EXCERPTED_BYTES:].decode(errors="surrogateescape").split("\n"))]
            if len(output) > _EXCERPTED_BYTES or self.output_bytes > len(self.kept_output):
                # The first line may have lost its beginning.
                del lines[:1]
            if len(kept := last_of_each_pattern(lines, COUNTED_LINES)) < len(lines):
                output = "\n".join(["… (similar lines are left out)", *kept]).encode(errors="surrogateescape")
        return output[-OUTPUT_TAIL_BYTES:]

    def result(self) -> bytes:
        """Returns the masked output as an execution's result.

        If it is too long, returns its tail below a line that says so.
        """
        output = masking.mask_data(self.kept_output.decode(errors="surrogateescape")).encode(errors="surrogateescape")
        if self.output_bytes == len(self.kept_output) and len(output) <= MAX_SMALL_RESULT_BYTES:
            return output
        heading = f"[the end of {self.output_bytes:,} bytes of output]\n".encode()
        # The start of the kept output is cut off to make space for the heading. That cut may fall inside a character,
        # so leading UTF-8 continuation bytes are dropped too.
        return heading + output[max(len(output) - MAX_SMALL_RESULT_BYTES, 0) + len(heading) :].lstrip(
            CONTINUATION_BYTES
        )

    def describe(self) -> str:
        """Returns an error message with the exit status and up to OUTPUT_TAIL_BYTES of output."""
        text = f"killed by {_signal_name(-self.status)}" if self.status < 0 else f"exit status {self.status}"
        output = self._excerpt().decode(errors="replace").strip()
        if not output:
            return f"{text}, no output"
        cut = "the end of its output" if self.output_bytes > OUTPUT_TAIL_BYTES else "output"
        return f"{text}, {cut}:\n{output}"


def account_for(user: str | None) -> Account:
    """Returns the account of `user`, or this process's own account for None.

    Raises UserRefused if the user is unknown, or if it is another user and this process is not root.
    """
    own = system.own_account()
    if user is None or user == own.name:
        return own
    if own.uid != 0:
        raise UserRefused(
            f"the job is for user {user}, but this shell worker runs as {own.name}; "
            f"run a worker as {user} or as root, on a queue of its own"
        )
    if (account := system.find_account(user)) is None:
        raise UserRefused(f"there is no user {user} on this machine")
    return account


def is_known_user(name: str) -> bool:
    """Whether this machine has a user of that name."""
    return system.find_account(name) is not None


async def run_command(
    command: str,
    *,
    account: Account,
    stdin: str = "",
    environment: Mapping[str, str] | None = None,
    on_output: Callable[[bytes], None] = lambda _chunk: None,
    on_gap: Callable[[int], None] = lambda _size_bytes: None,
    secrets: Sequence[bytes] = (),
    separates_stderr: bool = False,
    limits: Limits = _NO_LIMITS,
) -> CommandResult:
    """Runs `command` with `$SHELL -c`, and waits for it to exit. Raises OSError if it cannot be started.

    `environment` is added to cron's defaults. It may override SHELL, PATH and HOME, but not LOGNAME and USER.
    `on_output` is called with chunks of output, and with b"" at the end. Of a flood, it is sure to get only both
    ends, and `on_gap` is called with the size of each part that is skipped. `secrets` are masked in all output. With
    `separates_stderr`, standard error has its own pipe, so the order between the two streams is not exact.

    If the calling task is cancelled, all the command's descendants get SIGTERM, and SIGKILL after STOP_GRACE_S or at a
    second cancellation. The call ends only when they are gone. Raises CommandStopped at one of the `limits`.
    """
    variables, resources = await asyncio.to_thread(lambda: (pam_files.variables(), pam_files.resource_limits(account)))
    variables |= {"SHELL": _DEFAULT_SHELL, "PATH": _search_path(variables.get("PATH", "")), "HOME": account.home}
    variables.update(environment or {})
    variables.update(LOGNAME=account.name, USER=account.name)
    home = variables["HOME"]
    has_home = await asyncio.to_thread(os.path.isdir, home)
    place = contextlib.nullcontext(home) if has_home else _empty_directory(account)
    with place as directory, _Output(on_output, on_gap, secrets, separates_stderr) as output:
        process = {"args": [variables["SHELL"], "-c", command], "env": variables, "cwd": directory}
        with _input_file(stdin) as given:
            channel = _start_supervisor(given, output, limits.record)
        supervision = _Supervision(output, limits)
        running = asyncio.create_task(supervision.run(channel, process | system.switch_to(account), resources))
        cancels = 0
        while not running.done():
            try:
                await asyncio.wait([running])
            except asyncio.CancelledError:
                cancels += 1
                supervision.stop(STOP_GRACE_S if cancels == 1 else 0)
                if cancels == _CANCELS_AT_EXIT:
                    running.cancel()
                    raise
        if cancels:
            if not running.cancelled():
                # How the command has ended no longer matters.
                running.exception()
            raise asyncio.CancelledError
        status = running.result()
    return CommandResult(status, bytes(output.tail), output.seen, output.stderr_tail())


def _search_path(of_system: str) -> str:
    """Returns the PATH of /etc/environment, which Ubuntu's cron passes on, followed by the defaults that it lacks.

    Debian's cron ignores that PATH, so there it may well be unusable alone, like "$PATH:/opt/bin", which is not
    expanded. Relative and empty entries are dropped, since they would depend on the working directory.
    """
    return ":".join(dict.fromkeys(filter(os.path.isabs, f"{of_system}:{DEFAULT_PATH}".split(":"))))


def _start_supervisor(given: IO[bytes], output: "_Output", record: int | None) -> socket.socket:
    """Starts a supervisor, and returns the socket to it. The command travels there, since arguments are public."""
    ours, theirs = socket.socketpair()
    descriptors = [theirs.fileno(), output.read_ends[0], -1 if record is None else record, *output.read_ends[1:]]
    with theirs, contextlib.ExitStack() as on_error:
        on_error.enter_context(ours)
        supervisor = subprocess.Popen(
            [sys.executable, "-I", "-S", f"-Xutf8={sys.flags.utf8_mode}", _SUPERVISOR, *map(str, descriptors)],
            stdin=given,
            stdout=output.write_ends[0],
            stderr=output.write_ends[-1],
            pass_fds=[one for one in descriptors if one >= 0],
            cwd="/",
            start_new_session=True,
        )
        # asyncio's subprocesses are killed when their transport closes, but a supervisor may outlive the worker.
        threading.Thread(target=supervisor.wait, name="raftsched-supervisor", daemon=True).start()
        on_error.pop_all()
    output.close_write_ends()
    return ours


class _Supervision:
    """The worker's side of the dialogue with one supervisor. supervisor.py lists the messages."""

    def __init__(self, output: "_Output", limits: Limits) -> None:
        self._output = output
        self._limits = limits
        self._writer: asyncio.StreamWriter | None = None
        self._renewal: asyncio.TimerHandle | None = None
        # The order to stop; empty until `stop` is called.
        self._stop: dict[str, float] = {}

    def stop(self, kill_in_s: float) -> None:
        self._stop = {"kill_in_s": kill_in_s}
        self._send()

    async def run(self, channel: socket.socket, process: dict[str, Any], resources: pam_files.ResourceLimits) -> int:
        """Returns the shell's exit status. Raises OSError and CommandStopped, as `run_command` does."""
        reader, self._writer = await asyncio.open_connection(sock=channel)
        start = {
            "process": process,
            "resources": resources,
            "process_table": system.process_table(),
            "boot": system.boot_id(),
            "grace_s": STOP_GRACE_S,
            "timeout_at_s": self._limits.timeout_at_s,
        }
        try:
            self._send(start=start)
            return await self._follow(reader)
        finally:
            if self._renewal is not None:
                self._renewal.cancel()
            self._writer.close()

    async def _follow(self, reader: asyncio.StreamReader) -> int:
        group = None
        while message := await _receive(reader):
            match message:
                case {"started": int(pid)}:
                    group = pid
                case {"failed": str(why)}:
                    raise OSError(why)
                case {"exited": int(status)}:
                    await self._output.wait_for_end()
                    if not self._stop:
                        return status
                case {"surviving": list(processes)}:
                    log.error(
                        "a stopped command survives SIGKILL, and its run keeps its place until these processes end;"
                        " under sudo, only root can kill them",
                        extra={"processes": processes},
                    )
                case {"stopped": str(why)}:
                    await self._output.wait_for_end()
                    raise CommandStopped(why)
        if group is None:
            await self._output.wait_for_end()
            raise OSError(f"its supervisor process ended: {self._output.tail.decode(errors='replace')[-1_000:]}")
        system.kill_group(group)
        raise CommandStopped("its supervisor process was killed")

    def _send(self, **message: object) -> None:
        """Sends a message with the current orders, and repeats the orders from then on."""
        if self._writer is None or self._writer.is_closing():
            return
        stop_by_s = self._limits.stop_by_s()
        self._writer.write(json.dumps({**message, **self._stop, "stop_by_s": stop_by_s}).encode() + b"\n")
        if self._renewal is not None:
            self._renewal.cancel()
        left_s = stop_by_s - time.monotonic()
        pause_s = min(max(left_s / 8, _MIN_RENEWAL_S), _MAX_RENEWAL_S) if left_s > 0 else _MAX_RENEWAL_S
        self._renewal = asyncio.get_running_loop().call_later(pause_s, self._send)


async def _receive(reader: asyncio.StreamReader) -> Any:
    """Returns the supervisor's next message, or None if the supervisor has ended."""
    try:
        return json.loads(await reader.readline() or b"null")
    except ConnectionError:
        return None


class _Output:
    """The pipes that collect a command's masked output: one for both streams, or one for each.

    `tail` keeps the last MAX_SMALL_RESULT_BYTES of the output; `seen` counts all. The supervisor shares the read ends,
    and discards what a daemon writes after the worker has stopped listening.

    Masking is slow with many secrets. So that it slows neither the command nor the event loop, it takes one chunk at a
    time, pauses, and skips output that the attempt would not keep. Each stream has its own mask, so a secret is found
    even if the other stream interrupts it.

    Invariant: the output that awaits masking is `_head`, then the `_dropped` bytes of each stream, then `_unmasked`.
    Both queues have pairs of a stream's number and a chunk, in the order of arrival.
    """

    def __init__(
        self,
        on_output: Callable[[bytes], None],
        on_gap: Callable[[int], None],
        secrets: Sequence[bytes],
        separates_stderr: bool,
    ) -> None:
        self._on_output = on_output
        self._on_gap = on_gap
        self._secrets = secrets
        streams = (_STDOUT, _STDERR) if separates_stderr else (_STDOUT,)
        self._masks = [masking.StreamMask(secrets) for _ in streams]
        self._longest = self._masks[0].longest
        self._head: deque[tuple[int, bytes]] = deque()
        # How many more bytes go to `_head`, from which nothing is dropped.
        self._head_room = KEPT_HEAD_BYTES + self._longest + masking.LONGEST_SECRET
        self._unmasked: deque[tuple[int, bytes]] = deque()
        self._unmasked_bytes = 0
        self._dropped: Counter[int] = Counter()
        # Set during a pause in masking.
        self._pause: asyncio.TimerHandle | None = None
        pipes = [os.pipe() for _ in streams]
        self.read_ends, self.write_ends = [pipe[0] for pipe in pipes], [pipe[1] for pipe in pipes]
        self.tail = bytearray()
        self.seen = 0
        # The unmasked end of a separate standard error, which no flood of standard output displaces; the size of all
        # of it; and whether any of it was more than whitespace.
        self._stderr, self._stderr_bytes, self._has_stderr = b"", 0, False
        # The streams that have not reached EOF. `_ended` is set when the last one does.
        self._open = set(streams)
        self._ended = asyncio.Event()

    def __enter__(self) -> Self:
        self._loop = asyncio.get_running_loop()
        for stream, read_end in enumerate(self.read_ends):
            system.set_nonblocking(read_end)
            self._loop.add_reader(read_end, self._on_readable, stream)
        return self

    def __exit__(self, *_: object) -> None:
        self.close_write_ends()
        for read_end in self.read_ends:
            self._loop.remove_reader(read_end)
            os.close(read_end)
        if self._pause is not None:
            self._pause.cancel()
        while self._head or self._unmasked:
            self._mask_chunk()
        for mask in self._masks:
            self._add(mask.feed(b"", is_last=True))
        self._on_output(b"")

    def close_write_ends(self) -> None:
        """Closes this process's copies, so that EOF arrives once the command's processes have closed theirs."""
        while self.write_ends:
            os.close(self.write_ends.pop())

    async def wait_for_end(self) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._ended.wait(), _OUTPUT_GRACE_S)
        # Catch up here, because `__exit__` cannot yield to the event loop.
        for _ in range(len(self._head) + len(self._unmasked)):
            self._mask_chunk()
            await asyncio.sleep(0)

    def stderr_tail(self) -> bytes | None:
        if not self._has_stderr:
            return None
        mask = masking.StreamMask(self._secrets)
        if self._stderr_bytes > len(self._stderr):
            mask.skip()
        return mask.feed(self._stderr, is_last=True)

    def _on_readable(self, stream: int) -> None:
        try:
            chunk = os.read(self.read_ends[stream], _CHUNK_BYTES)
        except BlockingIOError:
            return
        if not chunk:
            self._loop.remove_reader(self.read_ends[stream])
            self._open.remove(stream)
            if not self._open:
                self._ended.set()
            return
        if stream == _STDERR:
            self._stderr = (self._stderr + chunk)[-_STDERR_TAIL_BYTES - self._longest :]
            self._stderr_bytes += len(chunk)
            self._has_stderr |= not chunk.isspace()
        room, self._head_room = self._head_room, max(self._head_room - len(chunk), 0)
        if room:
            _append(self._head, stream, chunk[:room])
        if len(chunk) > room:
            self._collect(stream, chunk[room:])
        if self._pause is None:
            self._mask_and_pause()

    def _collect(self, stream: int, chunk: bytes) -> None:
        """Appends to `_unmasked`, and drops its surplus. A flood passes through here without being copied."""
        self._unmasked_bytes += len(chunk)
        _append(self._unmasked, stream, chunk)
        while self._unmasked_bytes - len(self._unmasked[0][1]) >= _MAX_UNMASKED_BYTES + 2 * self._longest:
            stream, dropped = self._unmasked.popleft()
            self._unmasked_bytes -= len(dropped)
            self._dropped[stream] += len(dropped)

    def _mask_and_pause(self) -> None:
        self._pause = None
        if self._head or self._unmasked:
            began_s = time.thread_time()
            self._mask_chunk()
            pause_s = (time.thread_time() - began_s) * _MASKING_PAUSE_FACTOR
            self._pause = self._loop.call_later(pause_s, self._mask_and_pause)

    def _mask_chunk(self) -> None:
        if not (queue := self._head or self._unmasked):
            return
        stream, chunk = queue.popleft()
        while queue and queue[0][0] == stream and len(chunk) < _CHUNK_BYTES:
            chunk += queue.popleft()[1]
        if queue is self._unmasked:
            self._unmasked_bytes -= len(chunk)
            if self._dropped:
                # The rest of a character belongs to the gap.
                whole = chunk[:3].lstrip(CONTINUATION_BYTES) + chunk[3:]
                gaps = [size + self._masks[one].skip() for one, size in self._dropped.items()]
                self._skip(sum(gaps) + len(chunk) - len(whole))
                self._dropped.clear()
                chunk = whole
        self._add(self._masks[stream].feed(chunk))

    def _skip(self, gap_bytes: int) -> None:
        self.seen += gap_bytes
        self.tail.clear()
        self._on_gap(gap_bytes)

    def _add(self, chunk: bytes) -> None:
        if chunk:
            self._on_output(chunk)
            self.seen += len(chunk)
            self.tail += chunk
            del self.tail[:-MAX_SMALL_RESULT_BYTES]


def _append(queue: deque[tuple[int, bytes]], stream: int, chunk: bytes) -> None:
    if queue and queue[-1][0] == stream and len(queue[-1][1]) < _SMALL_CHUNK_BYTES:
        chunk = queue.pop()[1] + chunk
    queue.append((stream, chunk))


@contextlib.contextmanager
def _input_file(text: str) -> Iterator[IO[bytes]]:
    # A file is used instead of a pipe, so that writing the input never blocks on a command that does not read it.
    with tempfile.TemporaryFile() as file:
        file.write(text.encode())
        file.seek(0)
        yield file


@contextlib.contextmanager
def _empty_directory(account: Account) -> Iterator[str]:
    """Yields a temporary working directory for a user without a home, since Debian's cron runs such jobs too.

    Running in / instead would make relative paths dangerous. The directory is removed afterwards if it is empty.
    """
    directory = tempfile.mkdtemp(prefix="raftsched-shell-")
    try:
        system.give_to(account, directory)
        yield directory
    finally:
        try:
            os.rmdir(directory)
        except OSError as error:
            log.warning(
                "could not remove a command's temporary working directory",
                extra={"folder": directory, "why": error.strerror},
            )


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"
