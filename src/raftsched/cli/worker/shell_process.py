"""Runs one shell command the way cron does: as a given user, in that user's home, with cron's minimal environment.

The command gets its own session and process group, so that it can be killed together with everything it started.
"""

import asyncio
import contextlib
import logging
import os
import signal
import tempfile
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import IO, Self

from raftsched import masking, system
from raftsched.client.messages.results import MAX_SMALL_RESULT_BYTES
from raftsched.system import Account

log = logging.getLogger("raftsched.cli.shell_command")

# Errors and logs include only the tail of the output, which usually explains a failure. An error may be at most 4 KiB.
OUTPUT_TAIL_BYTES = 3_500
# The time between SIGTERM and SIGKILL when a command must stop.
STOP_GRACE_S = 5.0
# How long to wait for more output after the shell has exited. A daemon that it started may keep the pipe open forever.
_OUTPUT_GRACE_S = 1.0

# The interval between checks whether the signalled processes have ended.
_POLL_S = 0.05

_CHUNK_BYTES = 65_536

_DEFAULT_SHELL = "/bin/sh"
# The PATH that Debian's cron inherits from systemd and passes to commands.
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class UserRefused(Exception):
    """The requested user does not exist, or this process is not allowed to switch to it."""


@dataclass(frozen=True)
class CommandResult:
    """The result of a command.

    `status` is the exit status, or the negated number of the signal that killed it. `kept_output` is the last
    MAX_SMALL_RESULT_BYTES of the output, and `output_bytes` is its full length.
    """

    status: int
    kept_output: bytes
    output_bytes: int

    @property
    def output_tail(self) -> bytes:
        """The end of the masked output, short enough for an error or a log line."""
        masked = masking.mask(self.kept_output.decode(errors="surrogateescape"))
        return masked.encode(errors="surrogateescape")[-OUTPUT_TAIL_BYTES:]

    def result(self) -> bytes:
        """Returns the output as an execution's result.

        If it is too long, returns its tail below a line that says so.
        """
        if self.output_bytes == len(self.kept_output):
            return self.kept_output
        heading = f"[the end of {self.output_bytes:,} bytes of output]\n".encode()
        # The start of the kept output is cut off to make space for the heading. That cut may fall inside a character,
        # so leading UTF-8 continuation bytes are dropped too.
        return heading + self.kept_output[len(heading) :].lstrip(bytes(range(0x80, 0xC0)))

    def describe(self) -> str:
        """Returns an error message with the exit status and up to OUTPUT_TAIL_BYTES of output."""
        text = f"killed by {_signal_name(-self.status)}" if self.status < 0 else f"exit status {self.status}"
        output = self.output_tail.decode(errors="replace").strip()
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
) -> CommandResult:
    """Runs `command` with `$SHELL -c`, and waits for it to exit. Raises OSError if it cannot be started.

    `environment` is added to cron's defaults. It may override SHELL, PATH and HOME, but not LOGNAME and USER.
    `on_output` is called with each chunk of output, and with b"" at the end. If the calling task is cancelled, the
    command's process group gets SIGTERM, and SIGKILL after STOP_GRACE_S.
    """
    variables = {"SHELL": _DEFAULT_SHELL, "PATH": DEFAULT_PATH, "HOME": account.home}
    variables.update(environment or {})
    variables.update(LOGNAME=account.name, USER=account.name)
    home = variables["HOME"]
    has_home = await asyncio.to_thread(os.path.isdir, home)
    place = contextlib.nullcontext(home) if has_home else _empty_directory(account)
    with place as directory, _Output(on_output) as output, _input_file(stdin) as given:
        start = asyncio.create_subprocess_exec(
            variables["SHELL"],
            "-c",
            command,
            stdin=given,
            stdout=output.write_end,
            stderr=output.write_end,
            env=variables,
            cwd=directory,
            start_new_session=True,
            **system.switch_to(account),
        )
        starting = asyncio.create_task(start)
        try:
            # The start is shielded, because asyncio would kill only the shell on cancellation, and not the processes
            # that it has already started.
            process = await asyncio.shield(starting)
            output.close_write_end()
            status = await process.wait()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(output.ended.wait(), _OUTPUT_GRACE_S)
        except asyncio.CancelledError:
            await _stop_group(await starting)
            raise
    return CommandResult(status, bytes(output.tail), output.seen)


class _Output:
    """A pipe that collects a command's output. `tail` keeps the last MAX_SMALL_RESULT_BYTES, and `seen` counts all.

    asyncio's own pipes are not used: with them, Process.wait returns only once every writer has closed the pipe, which
    a daemon may never do.
    """

    def __init__(self, on_output: Callable[[bytes], None]) -> None:
        self._on_output = on_output
        self._read_end, self.write_end = os.pipe()
        self.tail = bytearray()
        self.seen = 0
        self.ended = asyncio.Event()

    def __enter__(self) -> Self:
        system.set_nonblocking(self._read_end)
        asyncio.get_running_loop().add_reader(self._read_end, self._on_readable)
        return self

    def __exit__(self, *_: object) -> None:
        # The read end stays open until all writers have closed it. Otherwise, a daemon that the command started would
        # get SIGPIPE at its next write.
        self.close_write_end()

    def close_write_end(self) -> None:
        """Closes this process's copy of the write end, so that EOF arrives once the command's processes have closed
        theirs.
        """
        if self.write_end >= 0:
            os.close(self.write_end)
            self.write_end = -1

    def _on_readable(self) -> None:
        try:
            chunk = os.read(self._read_end, _CHUNK_BYTES)
        except BlockingIOError:
            return
        if not chunk:
            asyncio.get_running_loop().remove_reader(self._read_end)
            os.close(self._read_end)
            self.ended.set()
        self._on_output(chunk)
        self.seen += len(chunk)
        self.tail += chunk
        del self.tail[:-MAX_SMALL_RESULT_BYTES]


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


async def _stop_group(process: asyncio.subprocess.Process) -> None:
    # The process group's id is the shell's pid. It stays valid after the shell has exited, as long as any member lives.
    try:
        with contextlib.suppress(TimeoutError):
            system.signal_group(process.pid, signal.SIGTERM)
            # The shell dies at once, but its children may need time to clean up.
            await asyncio.wait_for(_group_ended(process), STOP_GRACE_S)
    finally:
        # SIGKILL is also sent if this task is cancelled a second time, during the grace period. That happens when the
        # worker stops, and the command must not outlive it.
        system.kill_group(process.pid)
    await process.wait()


async def _group_ended(process: asyncio.subprocess.Process) -> None:
    """Polls until the process group is empty."""
    while True:
        # In a container, the worker may be PID 1 and inherit the shell's orphans. Their zombies keep the group alive
        # until they are reaped.
        while process.returncode is not None and system.reap(-process.pid):
            pass
        if not system.signal_group(process.pid, 0):
            return
        await asyncio.sleep(_POLL_S)


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"
