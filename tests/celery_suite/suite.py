"""Installs Celery's suite in the cache, and builds the pytest commands that list and run its tests."""

import os
import subprocess
import tomllib
from collections.abc import Sequence

from bench.compare.packages import python_packages, python_source
from tests.cluster.processes import ROOT

# The other files test particular backends, or start their own brokers. Earlier releases lack some of these.
FILES = tuple(f"t/integration/test_{name}.py" for name in ("tasks", "canvas", "group_chains", "inspect"))


class CannotRun(Exception):
    """pytest found no tests, or could not load them. The message quotes its output."""


class Suite:
    """The suite of one release of Celery. The constructor installs it on first use, and raises CannotInstall."""

    def __init__(self, version: str) -> None:
        sdk = tomllib.loads((ROOT / "clients" / "python" / "pyproject.toml").read_text())["project"]["dependencies"]
        # Without pytest-timeout and pytest-rerunfailures, the suite's marks have no effect. shard.py replaces both.
        self._programs = python_packages(
            f"celery-suite-{version}", [f"celery[redis]=={version}", "pytest>=9,<10", *sdk]
        )
        self._source = python_source("celery", version)

    def command(self, *arguments: str) -> list[str]:
        # The environment lacks raftsched, so that every checkout can share it and still test its own source.
        python_path = os.pathsep.join(map(str, (ROOT / "src", ROOT)))
        pytest = [
            str(self._programs / "python"),
            "-m",
            "pytest",
            "-p",
            "celery.contrib.pytest",
            "-p",
            "no:cacheprovider",
        ]
        return ["env", f"--chdir={self._source}", f"PYTHONPATH={python_path}", *pytest, *arguments]

    def tests(self, selection: Sequence[str], keywords: str) -> list[str]:
        """Returns the ids of the tests that pytest selects, in the suite's order. Raises CannotRun."""
        files = [name for name in FILES if (self._source / name).exists()]
        command = self.command("--collect-only", "--quiet", "-k", keywords, *(selection or files))
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        if done.returncode:
            raise CannotRun(f"no tests were collected:\n{done.stdout}")
        # An empty line separates the ids from the warnings and the summary.
        return done.stdout.partition("\n\n")[0].splitlines()
