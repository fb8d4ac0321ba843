"""Finds out which distribution is installed, and says what to install for a feature that is missing.

`raftsched` has all files of this package. `raftsched-client`, which clients/python builds, has those that an
application needs. If both are installed, the later installation has overwritten the files that they share.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from importlib.util import find_spec

from raftsched.common import system

SERVER = "raftsched"
CLIENT = "raftsched-client"


class NotInstalled(ImportError):
    """A feature cannot run in this installation. The message says what to install."""


@cache
def version_of(distribution: str) -> str | None:
    """Returns None if the distribution is not installed."""
    # The import is lazy, so that a worker starts without it.
    from importlib import metadata

    try:
        return metadata.version(distribution)
    except metadata.PackageNotFoundError:
        return None


def require_server(feature: str) -> None:
    """Raises NotInstalled unless the server's code can run here. Call it before importing any of that code."""
    if obstacle := obstacle_to_server():
        raise NotInstalled(f"{feature} {obstacle}")


def obstacle_to_server() -> str:
    """Returns why the server's code cannot run here, as the end of a sentence; empty if it can."""
    server, client = version_of(SERVER), version_of(CLIENT)
    if system.IS_WINDOWS:
        return f"needs the server, which does not run on Windows: install {SERVER} in WSL or in a container"
    # A frozen or copied installation has no metadata, so only its files tell.
    if not server and (client or find_spec("raftsched.node") is None):
        wanted = f"{SERVER} {client}" if client else SERVER
        return (
            f"needs the server, and only {CLIENT} is installed: install {wanted} too, as in "
            "pip install /path/to/the/clone"
        )
    if client and client != server:
        return (
            f"cannot run, because {SERVER} {server} and {CLIENT} {client} have overwritten each other's files: "
            "install the same version of both"
        )
    return ""


@contextmanager
def needing_extra(feature: str, extra: str) -> Iterator[None]:
    """Surrounds the imports of an optional dependency. Raises NotInstalled if one is missing."""
    try:
        yield
    except ModuleNotFoundError as error:
        project = "/path/to/the/clone" if version_of(SERVER) else "/path/to/the/clone/clients/python"
        raise NotInstalled(
            f"{feature} needs {error.name}: install the extra {extra}, as in pip install '{project}[{extra}]'"
        ) from error
