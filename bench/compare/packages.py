"""Gets what a peer needs into a cache directory outside the repository: packages of npm and PyPI in pinned versions,
and Debian's builds of database servers. Nothing is installed into the system, so that no one needs to be root.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

CACHE_VARIABLE = "RAFTSCHED_BENCH_CACHE"
# A registry that hangs must not hold up the other peers.
INSTALL_TIMEOUT_S = 600.0


class CannotInstall(Exception):
    """Something that a peer needs is not to be had here; the text says what, and the tool's own last words."""


@dataclass(frozen=True, slots=True)
class Programs:
    """Server programs by name, and what their environment needs."""

    directory: Path
    environment: Mapping[str, str]

    def path(self, name: str) -> str:
        return str(self.directory / name)


def cache_directory() -> Path:
    """Made when it is not there; a user that servers run as may read it."""
    given = os.environ.get(CACHE_VARIABLE)
    # The home of root is closed to the user as whom PostgreSQL has to run.
    home = Path("/var/cache") if os.geteuid() == 0 else Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache"))
    directory = Path(given) if given else home / "raftsched-bench"
    directory.mkdir(parents=True, exist_ok=True)
    return directory.resolve()


def run_tool(command: Sequence[str], cwd: Path | None = None) -> None:
    """Raises CannotInstall."""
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
    """Whether these are still to be installed; if so the directory is empty. `_record_installed` says that it is done."""
    marker = directory / "installed.txt"
    if marker.exists() and marker.read_text().split() == list(wanted):
        return False
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return True


def _record_installed(directory: Path, wanted: Sequence[str]) -> None:
    (directory / "installed.txt").write_text("\n".join(wanted) + "\n")


def npm_packages(peer: str, wanted: Sequence[str]) -> Path:
    """The directory for NODE_PATH. `wanted` are names with versions. Raises CannotInstall."""
    for tool in ("node", "npm"):
        if shutil.which(tool) is None:
            raise CannotInstall(f"{tool} is not there: install Node.js 20 or newer")
    directory = cache_directory() / f"npm-{peer}"
    if _prepare_install(directory, wanted):
        (directory / "package.json").write_text('{"private": true}\n')
        run_tool(["npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--save-exact", *wanted], directory)
        _record_installed(directory, wanted)
    return directory / "node_modules"


def python_packages(peer: str, wanted: Sequence[str]) -> Path:
    """The directory with the commands of a virtual environment of the peer's own. Raises CannotInstall."""
    directory = cache_directory() / f"pip-{peer}"
    if _prepare_install(directory, wanted):
        run_tool([sys.executable, "-m", "venv", str(directory)])
        run_tool([str(directory / "bin" / "python"), "-m", "pip", "install", "--quiet", *wanted])
        _record_installed(directory, wanted)
    return directory / "bin"


def postgresql() -> Programs:
    """PostgreSQL 15: this machine's own, else Debian's. Raises CannotInstall."""
    installed = Path("/usr/lib/postgresql/15/bin")
    if (installed / "postgres").exists() and (installed / "psql").exists():
        return Programs(installed, {})
    packages = ("postgresql-15", "postgresql-client-15", "libpq5", "libldap-2.5-0", "libicu72", "libxml2")
    return unpacked("postgresql", packages, "usr/lib/postgresql/15/bin")


def redis() -> Programs:
    """Redis: this machine's own, else Debian's. Raises CannotInstall."""
    installed = shutil.which("redis-server")
    if installed:
        return Programs(Path(installed).parent, {})
    packages = ("redis-server", "redis-tools", "libjemalloc2", "liblzf1", "libatomic1")
    return unpacked("redis", packages, "usr/bin")


def unpacked(name: str, packages: Sequence[str], programs: str) -> Programs:
    """Debian packages, downloaded and unpacked below the cache directory. Raises CannotInstall."""
    directory = cache_directory() / f"debian-{name}"
    if _prepare_install(directory, packages):
        for tool in ("apt-get", "dpkg-deb"):
            if shutil.which(tool) is None:
                raise CannotInstall(f"{name} is not there, and this is no Debian to get it from: install it")
        try:
            run_tool(["apt-get", "download", "--quiet", *packages], directory)
        except CannotInstall:
            if os.geteuid() != 0:
                raise
            # The lists may be missing or old.
            run_tool(["apt-get", "update", "--quiet"])
            run_tool(["apt-get", "download", "--quiet", *packages], directory)
        for archive in sorted(directory.glob("*.deb")):
            run_tool(["dpkg-deb", "--extract", str(archive), str(directory)])
            archive.unlink()
        _record_installed(directory, packages)
    libraries = [*directory.glob("usr/lib/*-linux-gnu"), *directory.glob("lib/*-linux-gnu")]
    return Programs(directory / programs, {"LD_LIBRARY_PATH": ":".join(str(path) for path in libraries)})
