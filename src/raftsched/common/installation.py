"""Finds out what is installed, and says what to install for a feature whose dependencies are missing.

The distributions `raftsched` and `raftsched-client` have the same files. The first always installs the server's
dependencies, and the second only with its extra `server`. An environment should have just one of them, because
uninstalling either deletes the files of both.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from importlib.util import find_spec

SERVER = "raftsched"
CLIENT = "raftsched-client"

# The top-level modules that the extra `server` adds to the dependencies of the SDK.
SERVER_MODULES = (
    "aiohttp",
    "cryptography",
    "dateutil",
    "grpc_health",
    "grpc_reflection",
    "grpc_status",
    "icalendar",
    "lmdb",
    "numpy",
    "prometheus_client",
    "pysyncobj",
    "rich",
    "uvloop",
    "watchfiles",
    "xxhash",
    "yaml",
    "yarl",
)
# Most commands only call a cluster and print its response, and these modules suffice for them.
OPERATOR_MODULES = ("rich",)

_KEEP_ONE = (
    f"keep only one: run pip uninstall {SERVER} {CLIENT}, and install either {SERVER} or {CLIENT}[server]. In a uv "
    f"project, depend on {CLIENT}[server] instead of {SERVER}, and run uv sync --reinstall-package {CLIENT}"
)


class NotInstalled(ImportError):
    """A feature cannot run in this installation. The message says what to install."""


@cache
def version_of(distribution: str) -> str | None:
    """Returns None if the distribution is not installed."""
    # The import is lazy, so that importing the SDK does not pay for it.
    from importlib import metadata

    try:
        return metadata.version(distribution)
    except metadata.PackageNotFoundError:
        return None


def warning_about_both() -> str:
    """Says what to do if both distributions are installed; empty otherwise."""
    if (client := version_of(CLIENT)) and (server := version_of(SERVER)):
        return (
            f"{SERVER} {server} and {CLIENT} {client} are both installed. They own the same files, so removing either "
            f"breaks the other; {_KEEP_ONE}"
        )
    return ""


def require_server(feature: str) -> None:
    """Raises NotInstalled unless the server's code can run here. Call it before importing any of that code."""
    if obstacle := obstacle_to_server():
        raise NotInstalled(f"{feature} {obstacle}")


def obstacle_to_server(modules: Sequence[str] = SERVER_MODULES) -> str:
    """Returns why code that imports these modules of the server cannot run, as the end of a sentence; empty if it can.

    None of the modules is imported.
    """
    # The import is lazy, because it loads asyncio, and every run of pytest imports this module.
    from raftsched.common import system

    if system.IS_WINDOWS:
        return f"needs the server, which does not run on Windows: install {SERVER} in WSL or in a container"
    server, client = version_of(SERVER), version_of(CLIENT)
    if server and client and server != client:
        return (
            f"cannot run, because {SERVER} {server} and {CLIENT} {client} have overwritten each other's files; "
            f"{_KEEP_ONE}"
        )
    if not server and (missing := [name for name in modules if find_spec(name) is None]):
        return _needs(" and ".join(missing) if len(missing) <= 2 else "the server's dependencies", "server")
    return ""


@contextmanager
def needing_extra(feature: str, extra: str) -> Iterator[None]:
    """Surrounds the imports of an optional dependency. Raises NotInstalled if one is missing."""
    try:
        yield
    except ModuleNotFoundError as error:
        raise NotInstalled(f"{feature} {_needs(str(error.name), extra)}") from None


def _needs(missing: str, extra: str) -> str:
    project = "/path/to/the/clone" if version_of(SERVER) else "/path/to/the/clone/clients/python"
    return f"needs {missing}: install the extra {extra}, as in pip install '{project}[{extra}]'"
