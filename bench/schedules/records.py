"""The two files through which an application reports: one about its registration, and one with its handlers' starts.

The variable BENCH_DIRECTORY names their directory, and BENCH_PLAN has the plan as JSON.
"""

import json
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import NamedTuple

from bench.schedules.timeline import Plan

_REGISTRATION, _STARTS = "registration.json", "starts"


class Registration(NamedTuple):
    registered: int
    took_s: float
    # These two count from the epoch.
    began_s: float
    due_s: int


@contextmanager
def registering() -> Iterator[tuple[str, Iterator[int]]]:
    """Times a block that registers schedules. Yields a daily cron expression in UTC, and the numbers of the users.

    The users end early if the time is up. The block must register a schedule for every user that it takes.
    """
    plan, began_s, taken = Plan(*json.loads(os.environ["BENCH_PLAN"])), time.time(), 0
    due_s, stop_s = plan.due_s(began_s), plan.stop_s(began_s)

    def users() -> Iterator[int]:
        nonlocal taken
        while taken < plan.schedules and time.time() < stop_s:
            taken += 1
            yield taken - 1

    due = time.gmtime(due_s)
    yield f"{due.tm_min} {due.tm_hour} * * *", users()
    draft = Path(os.environ["BENCH_DIRECTORY"], "draft.json")
    draft.write_text(json.dumps(Registration(taken, time.time() - began_s, began_s, due_s)))
    draft.replace(draft.with_name(_REGISTRATION))


def read_registration(directory: Path) -> Registration | None:
    """Returns None until the application has finished registering."""
    path = directory / _REGISTRATION
    return Registration(*json.loads(path.read_text())) if path.exists() else None


def record_start(user: int) -> None:
    """The whole work of every system's handler."""
    os.write(_starts_descriptor(), f"{user} {time.time()}\n".encode())


@cache
def _starts_descriptor() -> int:
    return os.open(Path(os.environ["BENCH_DIRECTORY"], _STARTS), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)


class Starts:
    """Follows the file of starts. `read` adds new lines to `first_s`, which has the first start of each user."""

    def __init__(self, directory: Path) -> None:
        self.first_s: dict[int, float] = {}
        self._path = directory / _STARTS
        self._path.touch()
        # Always the end of a whole line.
        self._read_bytes = 0

    def read(self) -> None:
        with self._path.open("rb") as file:
            file.seek(self._read_bytes)
            *lines, _partial_line = file.read().split(b"\n")
        for line in lines:
            self._read_bytes += len(line) + 1
            user, start_s = line.split()
            self.first_s.setdefault(int(user), float(start_s))
