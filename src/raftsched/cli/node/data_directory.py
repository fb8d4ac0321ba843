"""Guards a node's data directory: only one process may use it at a time, and always as the same node of one cluster.

A lock file enforces the first rule, and an identity file with the node id and cluster id enforces the second. Other
users must not read the data, which includes the jobs' payloads.
"""

import fcntl
import json
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from pathlib import Path

from raftsched.cli.printing.exit_codes import Failure
from raftsched.node import identity
from raftsched.node.identity import RESTORING, Identity
from raftsched.store.files.durable import make_directory

_LOCK_FILE = "lock"
_GROUP_AND_OTHERS = stat.S_IRWXG | stat.S_IRWXO


@contextmanager
def claimed(directory: Path, node_id: int, cluster_id: str) -> Iterator[None]:
    """Creates the directory if necessary, locks it for the duration of the block, and checks or writes its identity.

    The data is made private, and so is whatever this process creates during the block. Raises Failure if the directory
    is in use, belongs to another node, contains an interrupted restore, or has data that stays readable by all.
    """
    try:
        make_directory(directory)
        descriptor = os.open(directory / _LOCK_FILE, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise Failure(f"the data directory {directory} cannot be used: {error.strerror}") from error
    umask = os.umask(_GROUP_AND_OTHERS)
    try:
        _lock(descriptor, directory)
        _check_identity(directory, node_id, cluster_id)
        _make_private(directory)
        yield
    finally:
        os.umask(umask)
        os.close(descriptor)


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Locks an existing directory without checking its identity, for the commands that work on a stopped node.

    Raises Failure if the directory is in use.
    """
    try:
        descriptor = os.open(directory / _LOCK_FILE, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise Failure(f"the data directory {directory} cannot be used: {error.strerror}") from error
    try:
        _lock(descriptor, directory)
        yield
    finally:
        os.close(descriptor)


def _lock(descriptor: int, directory: Path) -> None:
    try:
        # The kernel releases a flock when the process exits, even after a crash.
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise Failure(
            f"another process uses the data directory {directory}",
            advice="stop that process, or give this node a directory of its own",
        ) from None


def _make_private(directory: Path) -> None:
    """Closes the directory, and its subdirectories with data, to the group and to others. Either would suffice.

    Only an owner can change a mode. The root of a Kubernetes volume belongs to root, so the node can close only its
    subdirectories. A directory that other programs share, such as /tmp or /srv, also keeps its mode.
    """
    # Imported here so that client commands start without loading the storage layer.
    from raftsched.node.conversion.machine import STAND_IN
    from raftsched.node.repair import LOG, SET_ASIDE_PREFIX, SNAPSHOTS, STATE

    inner = [one for one in directory.iterdir() if os.path.isdir(one) and one.name != "lost+found"]
    own = [
        one for one in inner if one.name in (LOG, STATE, SNAPSHOTS, STAND_IN) or one.name.startswith(SET_ASIDE_PREFIX)
    ]
    is_shared = own != inner or directory.stat().st_mode & stat.S_ISVTX
    if not is_shared:
        with suppress(PermissionError):
            _close(directory)
    for one in own:
        try:
            _close(one)
        except PermissionError:
            # Access for the group is accepted, since this process can reach another user's data only that way.
            if directory.stat().st_mode & one.stat().st_mode & stat.S_IXOTH:
                raise Failure(
                    f"every user of this machine can read {one}, and only its owner can change that",
                    advice=f"give it to the node's user: chown -R {os.geteuid()} {one}",
                ) from None


def _close(directory: Path) -> None:
    if (mode := stat.S_IMODE(directory.stat().st_mode)) & _GROUP_AND_OTHERS:
        directory.chmod(mode & ~_GROUP_AND_OTHERS)


def _check_identity(directory: Path, node_id: int, cluster_id: str) -> None:
    if (directory / RESTORING).exists():
        raise Failure(
            f"a restore into the data directory {directory} was interrupted",
            advice="repeat raftsched restore, or empty the directory",
        )
    file = directory / identity.NAME
    own = Identity(cluster_id, node_id)
    if not file.exists():
        if existing := [name for name in ("log", "state") if (directory / name).exists()]:
            raise _unknown_owner(
                f"the data directory {directory} holds a {existing[0]}, but no {identity.NAME} that names its node", own
            )
        identity.write(directory, own)
        return
    try:
        found = json.loads(file.read_text())
    except ValueError:
        found = None
    if not isinstance(found, dict):
        raise _unknown_owner(f"{file} is corrupt", own)
    if found != asdict(own):
        raise Failure(
            f"the data directory {directory} belongs to node {found.get('node_id')} "
            f"of cluster {found.get('cluster_id')!r}, "
            f"this is node {node_id} of cluster {cluster_id!r}",
            # Never advise taking the directory over. The node would run on another node's votes and log, which breaks
            # Raft's safety.
            advice="correct the node's settings, or give it an empty directory, so that it catches up from the others",
        )


def _unknown_owner(problem: str, own: Identity) -> Failure:
    """Returns the failure for a directory whose identity file is missing or corrupt.

    The identity is never guessed, because the directory may contain another node's votes and log.
    """
    return Failure(
        problem,
        advice="give the node an empty directory, so that it catches up from the others. "
        "If you are sure that the directory belongs to "
        f"this node, write into {identity.NAME}: {json.dumps(asdict(own))}",
    )
