"""The log in which a test worker records each handler call, as input for tests/checker.py.

Each process has one file. It appends one line before a call and one line after it, each in a single write, so the log
survives kill -9.
"""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.checker import Run

DIRECTORY_VARIABLE = "RAFTSCHED_TEST_RUNS"


class RunLog:
    """The run log of this process, in the directory that DIRECTORY_VARIABLE names."""

    def __init__(self, directory: Path) -> None:
        self._file = os.open(directory / f"{os.getpid()}.runs", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        self._calls = 0

    @classmethod
    def from_environment(cls) -> "RunLog":
        return cls(Path(os.environ[DIRECTORY_VARIABLE]))

    def started(self, **fields: Any) -> int:
        """Logs the start of a handler call, and returns a number to pass to `ended`."""
        self._calls += 1
        self._write(call=self._calls, process=os.getpid(), **fields)
        return self._calls

    def ended(self, call: int, ended_ms: int, succeeded: bool) -> None:
        self._write(call=call, ended_ms=ended_ms, succeeded=succeeded)

    def _write(self, **line: Any) -> None:
        # The file is in the page cache once write returns: only a crash of the machine could lose it.
        os.write(self._file, json.dumps(line).encode() + b"\n")


def read_runs(directory: Path) -> Iterator[Run]:
    """Yields every run that is logged in the directory, including the runs that never ended."""
    for path in sorted(directory.glob("*.runs")):
        calls: dict[int, dict[str, Any]] = {}
        # Text after the last newline is ignored, because a reader may see half of an append that is in progress.
        lines = path.read_text().split("\n")[:-1]
        for fields in json.loads(f"[{','.join(lines)}]"):
            calls.setdefault(fields.pop("call"), {"ended_ms": None, "succeeded": False}).update(fields)
        for fields in calls.values():
            yield Run(**fields)
