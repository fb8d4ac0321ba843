"""Finds the earlier releases that have fixtures here, and installs each on demand into a separate virtual
environment.
"""

import fcntl
import hashlib
import json
import lzma
import re
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path
from typing import Any

from packaging.requirements import Requirement

from raftsched.model.levels import RELEASE_OF_LEVEL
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
    def python(self) -> str:
        """An interpreter with this release and the dependencies that it was tested with."""
        (wheel,) = self.directory.glob("*.whl")
        constraints = self.directory / "constraints.txt"
        content = hashlib.sha256(wheel.read_bytes() + constraints.read_bytes()).hexdigest()[:8]
        home = Path(sys.prefix) / "releases" / f"{self}-{content}"
        home.mkdir(parents=True, exist_ok=True)
        with (home / "lock").open("w") as lock:
            # The lock ensures that only one of several parallel test processes installs the release.
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not (home / "installed").exists():
                install(home / "venv", wheel, "--constraint", constraints)
                (home / "installed").touch()
        return str(home / "venv" / "bin" / "python")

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
FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, PREVIOUS = *RELEASES[:6], RELEASES[-1]


def scenario_logs(release: Released) -> dict[int, Log]:
    """Returns the logs of simulations and of fuzzing, the first log of each scenario, and those with a further table.

    The keys are positions in the release's file. In the previous release, whose level shares the most code with the
    open level, a scenario is a test case at one level, apart from the numbers in its name: seeds, sizes and examples.
    In an older release, it is a test function.
    """
    logs, seen = {}, set()
    for position, log in enumerate(release.golden_logs()):
        function = re.split(r"[\[ ]", log.name)[0]
        case = (re.sub(r"\b\d+\b", "", log.name), log.level) if release == PREVIOUS else ()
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
