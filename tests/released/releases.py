"""Finds the earlier releases that have fixtures here, and builds and installs each on demand from its commit."""

import fcntl
import json
import lzma
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path
from typing import Any

import pytest
from packaging.requirements import Requirement

from raftsched.model.levels import LOWEST, RELEASE_OF_LEVEL
from tests.programs import require_program
from tests.released.golden import Log

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
# For each release, the positions in golden.jsonl.xz of the logs that CI replays.
COVERING = HERE / "covering.json"


@dataclass(frozen=True)
class Released:
    """One release and its directory; README.md lists the files."""

    directory: Path

    def __str__(self) -> str:
        return self.directory.name

    @property
    def commit(self) -> str:
        return (self.directory / "commit").read_text().strip()

    @property
    def level(self) -> int:
        """The highest level that this release runs."""
        return max(level for level, first in RELEASE_OF_LEVEL.items() if self.has(first))

    def has(self, version: str) -> bool:
        """Whether this release is that version or a later one."""
        return _numbers(str(self)) >= _numbers(version)

    def unpacked(self, name: str) -> bytes:
        return lzma.decompress((self.directory / f"{name}.xz").read_bytes())

    def extract(self, name: str, into: Path) -> Path:
        """Unpacks an archive, and returns the directory that it contains."""
        with tarfile.open(self.directory / f"{name}.tar.xz") as archive:
            # Python has filters from 3.11.4 on, and warns without one from 3.12 on.
            archive.extraction_filter = getattr(tarfile, "data_filter", None)
            archive.extractall(into)
        return into / name

    def document(self, name: str) -> Any:
        return json.loads(self.unpacked(f"{name}.json"))

    def golden_logs(self) -> Iterator[Log]:
        return map(Log.of_line, self.unpacked("golden.jsonl").decode().splitlines())

    @cached_property
    def wheel(self) -> Path:
        """The release's wheel, built from its commit. Skips the test if git's history lacks that commit."""

        def build(into: Path) -> None:
            found = subprocess.run([require_program("git"), "cat-file", "-e", self.commit], cwd=ROOT, check=False)
            if found.returncode:
                pytest.skip("the earlier releases are built from git's history, which is missing or shallow")
            with tempfile.TemporaryDirectory() as source:
                output_of("git", "archive", f"--output={source}/source.tar", self.commit)
                output_of("tar", "--extract", "--file=source.tar", cwd=Path(source))
                constraints = shutil.copy(Path(source, ".ci", "constraints.txt"), into)
                options = "--wheel", "--out-dir", into, "--build-constraints", constraints
                output_of(sys.executable, "-m", "uv", "build", "--python", sys.executable, *options, source)

        return self._made_once("wheel", build) / f"raftsched-{self}-py3-none-any.whl"

    @cached_property
    def python(self) -> str:
        """An interpreter with this release and the dependencies that it was tested with."""
        wanted = self.wheel, "--constraint", self.wheel.with_name("constraints.txt")
        return str(self._made_once("venv", lambda into: install(into, *wanted)) / "bin" / "python")

    def _made_once(self, name: str, make: Callable[[Path], None]) -> Path:
        """Returns a directory below the tests' environment, which only one of several parallel processes fills."""
        made = Path(sys.prefix) / "releases" / f"{self}-{self.commit[:9]}" / name
        made.mkdir(parents=True, exist_ok=True)
        with made.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not made.with_suffix(".done").exists():
                make(made)
                made.with_suffix(".done").touch()
        return made

    def run(self, *arguments: object, given: str = "") -> str:
        """Runs this release's interpreter in the repository and returns its output."""
        return output_of(self.python, *arguments, given=given)


def install(venv: Path, *wanted: object) -> None:
    """Creates a virtual environment without pip, and installs `wanted` into it. Modules are compiled on first use."""
    output_of(sys.executable, "-m", "venv", "--clear", "--without-pip", venv)
    output_of(sys.executable, "-m", "uv", "pip", "install", "--python", venv, *wanted)


def lowest(requirement: str) -> str:
    """Pins a requirement to its floor."""
    wanted = Requirement(requirement)
    (version,) = (bound.version for bound in wanted.specifier if bound.operator in (">=", "=="))
    return f"{wanted.name}=={version}"


def pip_of(venv: Path) -> tuple[object, ...]:
    return sys.executable, "-m", "pip", "--disable-pip-version-check", "--python", venv


def output_of(*command: object, given: str = "", cwd: Path = ROOT) -> str:
    """Runs a command. Raises AssertionError with all its output if it fails."""
    words = list(map(str, command))
    done = subprocess.run(words, input=given, cwd=cwd, capture_output=True, text=True, timeout=1_800, check=False)
    assert done.returncode == 0, f"{' '.join(words)}\n{done.stdout[-5_000:]}{done.stderr[-5_000:]}"
    return done.stdout


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))


# The releases are sorted oldest first.
RELEASES = sorted(map(Released, HERE.glob("[0-9]*")), key=lambda release: _numbers(str(release)))
FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH, EIGHTH, PREVIOUS = *RELEASES[:8], RELEASES[-1]
# The releases whose state machine the archive has. The live code converts their data, or continues it at once.
SEALED_RELEASES = [release for release in RELEASES if release.level <= LOWEST]


def scenario_logs(release: Released) -> dict[int, Log]:
    """Returns the logs of simulations and of fuzzing, the first log of each scenario, and those with a further table.

    The keys are positions in the release's file. In a release whose level the live code runs, a scenario is a test case
    at one level, apart from the numbers in its name: seeds, sizes and examples. In an older release, it is a test
    function.
    """
    logs, seen = {}, set()
    for position, log in enumerate(release.golden_logs()):
        function = re.split(r"[\[ ]", log.name)[0]
        case = (re.sub(r"\b\d+\b", "", log.name), log.level) if release.level >= LOWEST else ()
        used = {(function, case, name) for name in log.tables}
        if used - seen or log.is_simulation or "no_command_stops" in function:
            logs[position] = log
        seen |= used
    return logs


@cache
def covering_logs(release: Released) -> list[Log]:
    """Returns the logs that covering.py has chosen."""
    positions = json.loads(COVERING.read_text()).get(str(release))
    assert positions, f"no golden logs of {release} are chosen; run python -m tests.released.covering"
    lines = release.unpacked("golden.jsonl").splitlines()
    return [Log.of_line(lines[position].decode()) for position in positions]
