"""Runs one shell command the way cron does: as a given user, in that user's home, with cron's small environment.

The command gets a session of its own, so that it can be killed together with everything it started.
"""

import asyncio
import contextlib
import logging
import os
import pwd
import signal
import tempfile
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import IO, Self

from raftsched.client.messages.results import MAX_RESULT_BYTES

log = logging.getLogger("raftsched.cli.shell_command")

# Errors and logs keep the end of the output, which usually gives the reason for a failure. An error holds 4 KiB.
OUTPUT_TAIL_BYTES = 3_500
# The time between SIGTERM and SIGKILL when a command must stop.
STOP_GRACE_S = 5.0
# How long output is waited for after the shell has ended: a daemon it left behind may hold the pipe open for ever.
_OUTPUT_GRACE_S = 1.0

# The interval between checks whether the signalled processes have ended.
_LOOK_EVERY_S = 0.05

_CHUNK_BYTES = 65_536

_DEFAULT_SHELL = "/bin/sh"
# Debian's cron passes this PATH on from systemd.
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class UserRefused(Exception):
    """This process may not or cannot run commands as that user."""


@dataclass(frozen=True)
class Account:
    """A user of this machine."""

    name: str
    uid: int
    gid: int
    home: str


@dataclass(frozen=True)
class CommandEnd:
    """How a command ended: its exit status, or minus the number of the signal that killed it."""

    status: int
    kept_output: bytes
    output_bytes: int

    @property
    def output_tail(self) -> bytes:
        """The end of the output, short enough for an error or a log line."""
        return self.kept_output[-OUTPUT_TAIL_BYTES:]

    def result(self) -> bytes:
        """Returns the output; if it is too long for a result, its end below a line that says so."""
        if self.output_bytes == len(self.kept_output):
            return self.kept_output
        heading = f"[the end of {self.output_bytes:,} bytes of output]\n".encode()
        # The cut may fall within a character: UTF-8's continuation bytes go too.
        return heading + self.kept_output[len(heading) :].lstrip(bytes(range(0x80, 0xC0)))

    def describe(self) -> str:
        """In words, with the end of the output; up to about OUTPUT_TAIL_BYTES long."""
        text = f"killed by {_signal_name(-self.status)}" if self.status < 0 else f"exit status {self.status}"
        output = self.output_tail.decode(errors="replace").strip()
        if not output:
            return f"{text}, no output"
        cut = "the end of its output" if self.output_bytes > len(self.output_tail) else "output"
        return f"{text}, {cut}:\n{output}"


def own_account() -> Account:
    """The user this process runs as."""
    uid = os.geteuid()
    try:
        return _account(pwd.getpwuid(uid))
    except KeyError:
        return Account(str(uid), uid, os.getegid(), os.environ.get("HOME", "/"))


def account_for(user: str | None) -> Account:
    """The account a job asks for; None: the one this process runs as.

    Only root can run commands as somebody else. Raises UserRefused, for other users and for unknown ones.
    """
    own = own_account()
    if user is None or user == own.name:
        return own
    if own.uid != 0:
        raise UserRefused(
            f"the job is for user {user}, but this shell worker runs as {own.name}; "
            f"run a worker as {user} or as root, on a queue of its own"
        )
    try:
        return _account(pwd.getpwnam(user))
    except KeyError:
        raise UserRefused(f"there is no user {user} on this machine") from None


def is_known_user(name: str) -> bool:
    """Whether this machine has a user of that name."""
    try:
        pwd.getpwnam(name)
    except KeyError:
        return False
    return True


async def run_command(
    command: str,
    *,
    account: Account,
    stdin: str = "",
    environment: Mapping[str, str] | None = None,
    on_output: Callable[[bytes], None] = lambda _chunk: None,
) -> CommandEnd:
    """Runs `command` with `$SHELL -c` and waits for its end.

    `environment` is laid over cron's own: SHELL, PATH, HOME may be changed, LOGNAME and USER may not. When the
    calling task is cancelled the command's whole process group gets SIGTERM, then after STOP_GRACE_S SIGKILL.
    `on_output` gets the output as it comes, and b"" at its end. Raises OSError when the command cannot be started.
    """
    variables = {"SHELL": _DEFAULT_SHELL, "PATH": DEFAULT_PATH, "HOME": account.home}
    variables.update(environment or {})
    variables.update(LOGNAME=account.name, USER=account.name)
    home = variables["HOME"]
    has_home = await asyncio.to_thread(os.path.isdir, home)
    place = contextlib.nullcontext(home) if has_home else _empty_directory(account)
    switch = account.uid != os.geteuid()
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
            user=account.uid if switch else None,
            group=account.gid if switch else None,
            extra_groups=os.getgrouplist(account.name, account.gid) if switch else None,
        )
        starting = asyncio.create_task(start)
        try:
            # A cancelled start would kill only the shell, which may have started other processes by then.
            process = await asyncio.shield(starting)
            output.begin()
            status = await process.wait()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(output.ended.wait(), _OUTPUT_GRACE_S)
        except asyncio.CancelledError:
            await _stop_group(await starting)
            raise
    return CommandEnd(status, bytes(output.tail), output.seen)


class _Output:
    """A pipe that processes write to, and the last MAX_RESULT_BYTES of what came through it.

    Not asyncio's own pipe: with that, Process.wait returns only when the last writer, maybe a daemon, has closed it.
    """

    def __init__(self, on_output: Callable[[bytes], None]) -> None:
        self._on_output = on_output
        self._read_end, self.write_end = os.pipe()
        self.tail = bytearray()
        self.seen = 0
        self.ended = asyncio.Event()

    def __enter__(self) -> Self:
        os.set_blocking(self._read_end, False)
        asyncio.get_running_loop().add_reader(self._read_end, self._take)
        return self

    def __exit__(self, *_: object) -> None:
        # The other end is read to its end, whoever writes: a daemon left behind would be killed by its next line.
        self.begin()

    def begin(self) -> None:
        """The processes have their copies of the writing end: closes this one."""
        if self.write_end >= 0:
            os.close(self.write_end)
            self.write_end = -1

    def _take(self) -> None:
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
        del self.tail[:-MAX_RESULT_BYTES]


@contextlib.contextmanager
def _input_file(text: str) -> Iterator[IO[bytes]]:
    # A file and not a pipe: nobody needs to wait until the command has read it.
    with tempfile.TemporaryFile() as file:
        file.write(text.encode())
        file.seek(0)
        yield file


@contextlib.contextmanager
def _empty_directory(account: Account) -> Iterator[str]:
    """Stands in for a missing home, as Debian's cron runs such jobs too. In /, relative paths could do harm."""
    directory = tempfile.mkdtemp(prefix="raftsched-shell-")
    try:
        os.chown(directory, account.uid, -1)
        yield directory
    finally:
        try:
            os.rmdir(directory)
        except OSError as error:
            log.warning(
                "the directory of a command without a home stays", extra={"folder": directory, "why": error.strerror}
            )


async def _stop_group(process: asyncio.subprocess.Process) -> None:
    # The group is named after its leader, and a group outlives its leader as long as any member lives.
    try:
        with contextlib.suppress(ProcessLookupError, TimeoutError):
            os.killpg(process.pid, signal.SIGTERM)
            # A shell dies at once; its children may have to clean up.
            await asyncio.wait_for(_group_ended(process), STOP_GRACE_S)
    finally:
        # Also when cancelled again: a worker that ends does not wait for so long.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    await process.wait()


async def _group_ended(process: asyncio.subprocess.Process) -> None:
    """Waits until the process group has no members. Raises ProcessLookupError then."""
    while True:
        if process.returncode is not None:
            _reap(process.pid)
        os.killpg(process.pid, 0)
        await asyncio.sleep(_LOOK_EVERY_S)


def _reap(group: int) -> None:
    # In a container this may be the first process, which inherits the shell's children. Dead children stay in the group
    # until they are waited for.
    with contextlib.suppress(ChildProcessError):
        while os.waitid(os.P_PGID, group, os.WEXITED | os.WNOHANG):
            pass


def _account(entry: pwd.struct_passwd) -> Account:
    return Account(entry.pw_name, entry.pw_uid, entry.pw_gid, entry.pw_dir)


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"
