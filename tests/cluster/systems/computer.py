"""A developer's computer with another system, and a copy of the application in project/."""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.cluster.processes import ROOT, Process
from tests.programs import require_program
from tests.released.releases import output_of
from tests.waiting import DEADLINE_S

_HERE = Path(__file__).parent


@dataclass
class Computer:
    """`python` is the command of its interpreter, and `variables` are added to the environment of each program."""

    directory: Path
    python: list[str]
    variables: dict[str, str]

    def __post_init__(self) -> None:
        shutil.copytree(_HERE / "project", self.directory, dirs_exist_ok=True)

    @classmethod
    def imitating(cls, platform: str, directory: Path) -> "Computer":
        shutil.copy(_HERE / "imitation.py", directory / "sitecustomize.py")
        return cls(directory, [sys.executable], {"IMITATED_SYSTEM": platform, "PYTHONPATH": str(directory)})

    @classmethod
    def under_wine(cls, directory: Path) -> "Computer":
        require_program("wine", "on Debian: apt install wine wine64 binutils-mingw-w64-x86-64")
        require_program("micromamba", "it installs Python for Windows")
        return cls(directory, [output_of(ROOT / ".ci" / "wine", sys.executable).strip()], {})

    def run(self, *arguments: str, exit_code: int = 0) -> str:
        """Runs Python with these arguments, and returns its output and errors."""
        done = subprocess.run(
            [*self.python, *arguments],
            cwd=self.directory,
            env=os.environ | self.variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=4 * DEADLINE_S,
            check=False,
        )
        output = done.stdout.decode(errors="replace")
        assert done.returncode == exit_code, output
        return output

    @contextlib.contextmanager
    def running(self, *arguments: str) -> Iterator[Process]:
        """Runs Python with these arguments in the background. A failure of the block shows its output."""
        command = ["env", f"--chdir={self.directory}", *self.python, *arguments]
        process = Process("program", command, self.directory / "program.log", self.variables)
        process.start()
        try:
            yield process
        except Exception as error:
            error.add_note(process.tail())
            raise
        finally:
            process.kill()
