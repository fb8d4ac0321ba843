"""A history: the calls that clients made, with their times and responses."""

import json
import random
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Literal, NamedTuple

Kind = Literal["create", "cancel", "read"]
Outcome = Literal["absent", "scheduled", "cancelled", "unknown"]

# A read is fresh if it begins at most this long after another node confirmed a write of its job.
FRESH_NS = 1_000_000_000


class Call(NamedTuple):
    """One call to one node. `outcome` and `id` describe the job after the call; `id` is 0 if the response has none."""

    client: int
    node: int
    kind: Kind
    job: str
    call_ns: int
    return_ns: int
    outcome: Outcome
    id: int = 0


class Stopwatch:
    """The clock for all timestamps of a run: this process's monotonic clock, starting at zero."""

    def __init__(self) -> None:
        self._zero_ns = time.monotonic_ns()

    def now_ns(self) -> int:
        return time.monotonic_ns() - self._zero_ns

    def now_s(self) -> float:
        return self.now_ns() / 1e9


def write_history(calls: Iterable[Call], path: Path) -> None:
    with path.open("w") as file:
        file.writelines(json.dumps(call._asdict()) + "\n" for call in calls)


def fresh_reads(calls: Sequence[Call]) -> list[tuple[int, Call]]:
    """Returns the position of each successful fresh read (see FRESH_NS), with the write that the read must reflect."""
    writes: dict[str, list[Call]] = {}
    for call in calls:
        if call.kind != "read" and call.outcome != "unknown":
            writes.setdefault(call.job, []).append(call)
    return [
        (position, write)
        for position, call in enumerate(calls)
        if call.kind == "read" and call.outcome != "unknown"
        for write in writes.get(call.job, ())
        if write.node != call.node and 0 < call.call_ns - write.return_ns <= FRESH_NS
    ]


def with_stale_read(calls: Sequence[Call], rng: random.Random) -> tuple[list[Call], Call]:
    """Returns a copy of the history in which one fresh read shows the state before its write, and that stale read."""
    position, write = rng.choice(fresh_reads(calls))
    read = calls[position]
    stale = read._replace(outcome="absent", id=0) if write.kind == "create" else read._replace(outcome="scheduled")
    return [*calls[:position], stale, *calls[position + 1 :]], stale
