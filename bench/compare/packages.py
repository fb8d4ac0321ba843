"""Installs the software that the compared systems need into a cache directory outside the repository.

It installs pinned PyPI, conda-forge and Go packages, and unpacks Debian's build of Redis. Nothing is installed
system-wide, so root is not required.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

CACHE_VARIABLE = "RAFTSCHED_BENCH_CACHE"
# A package registry that hangs must not block the measurement of the other systems.
INSTALL_TIMEOUT_S = 600.0


class CannotInstall(Exception):
    """A required package could not be installed. The message names it, and quotes the end of the tool's output."""


@dataclass(frozen=True, slots=True)
class Programs:
    """The directory of a server's executables, and the environment variables that they need."""

    directory: Path
    environment: Mapping[str, str]

    def path(self, name: str) -> str:
        return str(self.directory / name)


def cache_directory() -> Path:
    """Returns the cache directory, and creates it if necessary."""
    given = os.environ.get(CACHE_VARIABLE)
    home = Path("/var/cache") if os.geteuid() == 0 else Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache"))
    directory = Path(given) if given else home / "raftsched-bench"
    directory.mkdir(parents=True, exist_ok=True)
    return directory.resolve()


def run_tool(command: Sequence[str], cwd: Path | None = None) -> None:
    """Runs an installer command. Raises CannotInstall if it fails or times out."""
    try:
        done = subprocess.run(
            command,
            cwd=cwd,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=INSTALL_TIMEOUT_S,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise CannotInstall(f"{' '.join(command)}: {error}") from error
    if done.returncode:
        last = "\n".join((done.stdout + done.stderr).strip().splitlines()[-5:])
        raise CannotInstall(f"{' '.join(command)}: {last}")


def _prepare_install(directory: Path, wanted: Sequence[str]) -> bool:
    """Returns False if `wanted` is already installed in `directory`.

    Otherwise empties the directory and returns True; the caller then installs, and calls `_record_installed`.
    """
    marker = directory / "installed.txt"
    if marker.exists() and marker.read_text().split() == list(wanted):
        return False
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return True


def _record_installed(directory: Path, wanted: Sequence[str]) -> None:
    (directory / "installed.txt").write_text("\n".join(wanted) + "\n")


def python_packages(peer: str, wanted: Sequence[str]) -> Path:
    """Installs PyPI packages into a separate virtual environment. Returns its bin directory. Raises CannotInstall."""
    directory = cache_directory() / f"pip-{peer}"
    if _prepare_install(directory, wanted):
        run_tool([sys.executable, "-m", "venv", str(directory)])
        run_tool([str(directory / "bin" / "python"), "-m", "pip", "install", "--quiet", *wanted])
        _record_installed(directory, wanted)
    return directory / "bin"


def python_source(name: str, version: str) -> Path:
    """Downloads and unpacks the sdist of a PyPI package. Returns its top directory. Raises CannotInstall."""
    directory, wanted = cache_directory() / f"sdist-{name}-{version}", [f"{name}=={version}"]
    if _prepare_install(directory, wanted):
        run_tool([sys.executable, "-m", "pip", "download", "--no-deps", f"--no-binary={name}", *wanted], directory)
        (archive,) = directory.glob("*.tar.gz")
        run_tool(["tar", "--extract", "--no-same-owner", "--strip-components=1", f"--file={archive}"], directory)
        _record_installed(directory, wanted)
    return directory


def conda_package(peer: str, wanted: str) -> Programs:
    """Installs a package of conda-forge, given as name=version, with micromamba. Raises CannotInstall."""
    directory = cache_directory() / f"conda-{peer}"
    prefix = directory / "prefix"
    if _prepare_install(directory, [wanted]):
        channel = ["--override-channels", "--channel=conda-forge"]
        run_tool(["micromamba", "create", "--yes", "--quiet", f"--prefix={prefix}", *channel, wanted])
        _record_installed(directory, [wanted])
    return Programs(prefix / "bin", {})


def go_module(peer: str, wanted: Sequence[str]) -> Path:
    """Returns the directory of a Go module that requires packages, given as path@version. Raises CannotInstall."""
    directory = cache_directory() / f"go-{peer}"
    if _prepare_install(directory, wanted):
        run_tool(["go", "mod", "init", peer], directory)
        run_tool(["go", "get", *wanted], directory)
        _record_installed(directory, wanted)
    return directory


def nats() -> Programs:
    """Builds the NATS server. Raises CannotInstall."""
    directory, wanted = cache_directory() / "go-nats", ["github.com/nats-io/nats-server/v2@v2.15.3"]
    if _prepare_install(directory, wanted):
        run_tool(["env", f"GOBIN={directory}", "go", "install", *wanted], directory)
        _record_installed(directory, wanted)
    return Programs(directory, {})


def redis() -> Programs:
    """Returns the system's Redis, or else unpacks Debian's. Raises CannotInstall."""
    installed = shutil.which("redis-server")
    if installed:
        return Programs(Path(installed).parent, {})
    packages = ("redis-server", "redis-tools", "libjemalloc2", "liblzf1", "libatomic1")
    return unpacked("redis", packages, "usr/bin")


def unpacked(name: str, packages: Sequence[str], programs: str) -> Programs:
    """Downloads Debian packages and unpacks them in the cache.

    `programs` is the relative path of their executables. Raises CannotInstall.
    """
    directory = cache_directory() / f"debian-{name}"
    if _prepare_install(directory, packages):
        for tool in ("apt-get", "dpkg-deb"):
            if shutil.which(tool) is None:
                raise CannotInstall(f"{name} is missing, and {tool} is not available to fetch it: install {name}")
        try:
            run_tool(["apt-get", "download", "--quiet", *packages], directory)
        except CannotInstall:
            if os.geteuid() != 0:
                raise
            # apt's package lists may be missing or outdated.
            run_tool(["apt-get", "update", "--quiet"])
            run_tool(["apt-get", "download", "--quiet", *packages], directory)
        for archive in sorted(directory.glob("*.deb")):
            run_tool(["dpkg-deb", "--extract", str(archive), str(directory)])
            archive.unlink()
        _record_installed(directory, packages)
    libraries = [*directory.glob("usr/lib/*-linux-gnu"), *directory.glob("lib/*-linux-gnu")]
    return Programs(directory / programs, {"LD_LIBRARY_PATH": ":".join(str(path) for path in libraries)})
