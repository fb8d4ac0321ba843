"""Records a worker's session on its host, so that another worker there can end it once the first one is dead.

Otherwise its runs would keep their leases for their whole grace time after a crash or a reboot. Shell workers and
Celery workers keep records, through recording.py.

A *record* is a directory named SCOPE-SESSION-RANDOM. The scope is a hash of the host, the cluster and the kind of
worker, so workers leave alone the records of another host in a shared home. All processes of a worker share a lock on
the record, which the kernel releases when the last of them ends. A shell command's supervisor can be killed without its
command, so the record also has an empty file, BOOT.GROUP, for each running command's process group.

A record begins as a *blank* one, named blank-RANDOM. A Celery worker forks its pool before it has a session, and those
processes inherit the lock on its blank record.
"""

import contextlib
import hashlib
import os
import re
import secrets
import shutil
import socket
import stat
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from raftsched.common import system

_BLANK = "blank"
# A blank record is not locked yet just after its creation, so only an older one can count as abandoned.
_BLANK_AGE_S = 60.0


@dataclass(frozen=True)
class Record:
    """A record that this process has locked, through `descriptor`. The `session` of a blank one is 0."""

    path: Path
    session: int
    descriptor: int

    def unlock(self) -> None:
        os.close(self.descriptor)

    def has_commands(self) -> bool:
        """Whether a listed process group still exists. Raises OSError."""
        entries = (name.rpartition(".") for name in os.listdir(self.descriptor))
        groups = (int(group) for boot, _, group in entries if boot == system.boot_id() and group.isdecimal())
        return any(system.signal_group(group, 0) for group in groups)

    def remove(self) -> None:
        """Raises OSError."""
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(self.path)


def default_directory() -> Path:
    """Returns the state directory that systemd has made for this service, or else the user's own."""
    if of_service := os.environ.get("STATE_DIRECTORY"):
        return Path(of_service.partition(":")[0])
    of_user = os.environ.get("XDG_STATE_HOME", "")
    return Path(of_user if os.path.isabs(of_user) else os.path.expanduser("~/.local/state"), "raftsched")


def create_blank(directory: Path) -> Record:
    """Raises OSError."""
    (records := directory / "sessions").mkdir(mode=0o700, parents=True, exist_ok=True)
    (path := records / f"{_BLANK}-{secrets.token_hex(8)}").mkdir(mode=0o700)
    with contextlib.ExitStack() as on_error:
        on_error.callback(path.rmdir)
        descriptor = os.open(path, os.O_RDONLY)
        on_error.callback(os.close, descriptor)
        system.try_lock(descriptor)
        on_error.pop_all()
    return Record(path, 0, descriptor)


def create_blank_anywhere() -> Record:
    """Uses the default directory or, without a writable home, one among the temporary files. Raises OSError."""
    if (directory := default_directory()).is_absolute():
        with contextlib.suppress(OSError):
            return create_blank(directory)
    (directory := Path(tempfile.gettempdir(), f"raftsched-{system.user_id()}")).mkdir(mode=0o700, exist_ok=True)
    found = directory.lstat()
    if not stat.S_ISDIR(found.st_mode) or str(found.st_uid) != system.user_id() or found.st_mode & 0o022:
        raise PermissionError(f"other users can write to {directory}")
    return create_blank(directory)


class SessionRecords:
    """The records of one cluster's workers on this host that have the same `kind`. Methods raise OSError."""

    def __init__(self, directory: Path, cluster_id: str, addresses: Sequence[str], kind: Sequence[str]) -> None:
        self._directory = directory / "sessions"
        # Two clusters may have the same id, so their addresses count too.
        scope = repr((socket.gethostname(), _machine_id(), cluster_id, sorted(addresses), sorted(kind)))
        self._scope = hashlib.sha256(scope.encode()).hexdigest()[:16]

    def create(self, session: int) -> Record:
        """Creates a record that survives a power loss."""
        blank = create_blank(self._directory.parent)
        with contextlib.ExitStack() as on_error:
            on_error.callback(blank.unlock)
            record = self.assign(blank, session)
            on_error.pop_all()
        return record

    def assign(self, record: Record, session: int) -> Record:
        """Makes a record that of this session, whatever another process of the worker has renamed it to."""
        random = record.path.name.rpartition("-")[2]
        path = self._directory / f"{self._scope}-{session}-{random}"
        next(self._directory.glob(f"*-{random}"), record.path).rename(path)
        for parent in path.parents[:2]:
            # The record also serves without this, except after a power loss.
            with contextlib.suppress(OSError), contextlib.ExitStack() as opened:
                opened.callback(os.close, directory := os.open(parent, os.O_RDONLY))
                system.sync_file(directory)
        return Record(path, session, record.descriptor)

    def take_abandoned(self) -> Record | None:
        """Locks and returns a record whose worker and commands are all gone, if there is one."""
        for path in self._directory.glob("*-*"):
            if not (name := re.fullmatch(rf"(?:{_BLANK}|{self._scope}-([0-9]{{1,19}}))-\w+", path.name)):
                continue
            # Another worker may remove the record meanwhile.
            with contextlib.suppress(FileNotFoundError), contextlib.ExitStack() as unless_taken:
                if not name[1] and time.time() - path.stat().st_mtime < _BLANK_AGE_S:
                    continue
                record = Record(path, int(name[1] or 0), os.open(path, os.O_RDONLY))
                unless_taken.callback(record.unlock)
                if system.try_lock(record.descriptor) and not record.has_commands():
                    unless_taken.pop_all()
                    return record
        return None


def _machine_id() -> bytes:
    try:
        return Path("/etc/machine-id").read_bytes()
    except OSError:
        return b""
