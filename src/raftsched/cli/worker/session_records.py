"""Records a shell worker's session on its host, so that another worker there can end it once the first one is dead.

Otherwise a run that starts at most once would keep its place for its whole grace time after a crash or a reboot.

A *record* is a directory named SCOPE-SESSION-RANDOM. The scope is a hash of the host, the cluster and the queues, so
workers leave alone the records of another host in a shared home. The worker and its supervisors share a lock on the
record, which the kernel releases when the last of them ends. A supervisor can be killed without its command, so the
record also has an empty file, BOOT.GROUP, for each running command's process group.
"""

import contextlib
import hashlib
import os
import re
import secrets
import shutil
import socket
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from raftsched import system


@dataclass(frozen=True)
class Record:
    """A record that this process has locked, through `descriptor`."""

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


class SessionRecords:
    """The records of the workers that serve the same queues of one cluster on this host. Methods raise OSError."""

    def __init__(self, directory: Path, cluster_id: str, addresses: Sequence[str], queues: Sequence[str]) -> None:
        self._directory = directory / "sessions"
        # Two clusters may have the same id, so their addresses count too.
        scope = repr((socket.gethostname(), _machine_id(), cluster_id, sorted(addresses), sorted(queues)))
        self._scope = hashlib.sha256(scope.encode()).hexdigest()[:16]

    def create(self, session: int) -> Record:
        """Creates a record that survives a power loss."""
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        path = self._directory / f"{self._scope}-{session}-{secrets.token_hex(4)}"
        # The record gets its name only once it is locked. Before that, other workers would take it for abandoned.
        (draft := path.with_suffix(".new")).mkdir(mode=0o700)
        with contextlib.ExitStack() as on_error:
            on_error.callback(draft.rmdir)
            descriptor = os.open(draft, os.O_RDONLY)
            on_error.callback(os.close, descriptor)
            system.try_lock(descriptor)
            draft.rename(path)
            on_error.pop_all()
        for parent in path.parents[:2]:
            # The record also serves without this, except after a power loss.
            with contextlib.suppress(OSError), contextlib.ExitStack() as opened:
                opened.callback(os.close, directory := os.open(parent, os.O_RDONLY))
                system.sync_file(directory)
        return Record(path, session, descriptor)

    def take_abandoned(self) -> Record | None:
        """Locks and returns a record whose worker and commands are all gone, if there is one."""
        for path in self._directory.glob(f"{self._scope}-*"):
            if not (name := re.fullmatch(r"\w+-([0-9]{1,19})-\w+", path.name)):
                continue
            # Another worker may remove the record meanwhile.
            with contextlib.suppress(FileNotFoundError), contextlib.ExitStack() as unless_taken:
                record = Record(path, int(name[1]), os.open(path, os.O_RDONLY))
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
