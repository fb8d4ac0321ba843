"""The log in which a test worker records each handler call, as input for tests/checker.py.

Each process has one file. It appends one line before a call and one line after it, each in a single write, so the log
survives kill -9.
"""

import json
import os
import threading
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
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


class RunReader:
    """Reads the run logs of a directory. Tests poll it, so it parses each line only once."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._lock = threading.Lock()
        # For each file: the length that has been parsed, and the runs by their call numbers.
        self._parsed_bytes: dict[Path, int] = defaultdict(int)
        self._runs: dict[Path, dict[int, Run]] = defaultdict(dict)

    def read(self) -> list[Run]:
        """Returns every run that is logged, including the runs that never ended."""
        with self._lock:
            return [run for path in sorted(self._directory.glob("*.runs")) for run in self._read_file(path)]

    def _read_file(self, path: Path) -> Iterable[Run]:
        with path.open("rb") as file:
            file.seek(self._parsed_bytes[path])
            # Text after the last newline is left for later, because a reader may see half of an append.
            lines = file.read().split(b"\n")[:-1]
        self._parsed_bytes[path] += sum(map(len, lines)) + len(lines)
        runs = self._runs[path]
        for fields in json.loads(b"[%s]" % b",".join(lines)):
            if run := runs.get(call := fields.pop("call")):
                runs[call] = replace(run, **fields)
            else:
                runs[call] = Run(**{"ended_ms": None, "succeeded": False, **fields})
        return runs.values()
