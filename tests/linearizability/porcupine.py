"""Builds and runs the Go program in checker/, which checks a history with Porcupine, a linearizability checker."""

import json
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.linearizability.history import Call, write_history
from tests.waiting import TIMEOUT_SCALE

SOURCE = Path(__file__).with_name("checker")
PART_LIMIT_S = 10 * TIMEOUT_SCALE
HISTORY_LIMIT_S = 300 * TIMEOUT_SCALE


@dataclass(frozen=True, slots=True)
class Verdict:
    """Porcupine's results for the parts of a history. A part is named "job NAME" or "id NUMBER"."""

    accepted: int
    rejected: list[str]
    # The part at which Porcupine ran out of time, if any.
    undecided: str
    # The visualisation of the first rejected part, if any.
    picture: Path

    @property
    def is_linearizable(self) -> bool:
        return self.accepted > 0 and not self.rejected and not self.undecided


class Porcupine:
    """The Go program, compiled into `directory`. The first build downloads Porcupine."""

    def __init__(self, go: str, directory: Path) -> None:
        self._program = directory.resolve() / "checker"
        subprocess.run([go, "build", "-buildvcs=false", "-o", self._program, "."], cwd=SOURCE, check=True)

    def check(self, calls: Sequence[Call], path: Path, part_limit_s: float = PART_LIMIT_S) -> Verdict:
        """Writes the history to `path`, checks that file, and returns the verdict."""
        write_history(calls, path)
        picture = path.with_suffix(".html")
        command = [self._program, f"-limit={part_limit_s}s", path, picture]
        done = subprocess.run(command, stdout=subprocess.PIPE, check=True, timeout=HISTORY_LIMIT_S)
        return Verdict(**json.loads(done.stdout), picture=picture)
