"""Keeps a node's data directory to one process at a time, and always to the same member of the same cluster."""

import fcntl
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path

from raftsched.cli.printing.exit_codes import Failure
from raftsched.node import identity
from raftsched.node.identity import RESTORING, Identity
from raftsched.store.files.durable import make_directory

_LOCK_FILE = "lock"


@contextmanager
def claimed(directory: Path, node_id: int, cluster_id: str) -> Iterator[None]:
    """Makes the directory if need be and holds it. Raises Failure when it is in use, belongs to another node
    or was left half restored."""
    try:
        make_directory(directory)
        descriptor = os.open(directory / _LOCK_FILE, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise Failure(f"the data directory {directory} cannot be used: {error.strerror}") from error
    try:
        _lock(descriptor, directory)
        _check_identity(directory, node_id, cluster_id)
        yield
    finally:
        os.close(descriptor)


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Holds an existing directory, whichever node owns it. Raises Failure when it is in use."""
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
        # The kernel lets go of it however this process ends.
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise Failure(
            f"another process uses the data directory {directory}",
            advice="stop that process, or give this node a directory of its own",
        ) from None


def _check_identity(directory: Path, node_id: int, cluster_id: str) -> None:
    if (directory / RESTORING).exists():
        raise Failure(
            f"a restore into the data directory {directory} was cut off",
            advice="repeat raftsched restore, or empty the directory",
        )
    file = directory / identity.NAME
    own = Identity(cluster_id, node_id)
    if not file.exists():
        if held := [name for name in ("log", "state") if (directory / name).exists()]:
            raise _nobodys(
                f"the data directory {directory} holds a {held[0]}, but no {identity.NAME} that names its node", own
            )
        identity.write(directory, own)
        return
    try:
        found = json.loads(file.read_text())
    except ValueError:
        found = None
    if not isinstance(found, dict):
        raise _nobodys(f"{file} is damaged", own)
    if found != asdict(own):
        raise Failure(
            f"the data directory {directory} belongs to node {found.get('node_id')} "
            f"of cluster {found.get('cluster_id')!r}, "
            f"this is node {node_id} of cluster {cluster_id!r}",
            # Never advise taking the directory over: the node would have forgotten its promises to the others.
            advice="correct the node's settings, or give it an empty directory, which the other nodes fill",
        )


def _nobodys(problem: str, own: Identity) -> Failure:
    """Only the operator can know whose the directory is: another node's log holds other votes and promises."""
    return Failure(
        problem,
        advice="give the node an empty directory, which the other nodes fill. "
        "If you are sure that the directory belongs to "
        f"this node, write into {identity.NAME}: {json.dumps(asdict(own))}",
    )
