"""The workers' log in `raftsched demo`: a file to which every handler appends one JSON line per run.

The log is independent of the cluster, so the demo can check the cluster's records against it.
"""

import json
import os
from dataclasses import asdict, dataclass
from pathlib import Path

# The environment variable through which the demo passes the log's path to its workers.
RECORD_VARIABLE = "RAFTSCHED_DEMO_RECORD"


@dataclass(frozen=True)
class Run:
    """One call of a handler."""

    handler: str
    job_id: int
    execution_id: int
    scheduled_for_ms: int
    attempt: int
    token: int
    pid: int


def append(path: Path, run: Run) -> None:
    """Appends one line. It uses a single O_APPEND write, so that lines from several processes never interleave."""
    line = json.dumps(asdict(run)).encode() + b"\n"
    descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    try:
        os.write(descriptor, line)
    finally:
        os.close(descriptor)


def read(path: Path) -> list[Run]:
    """Returns all runs so far, in the order in which they were written."""
    if not path.exists():
        return []
    return [Run(**json.loads(line)) for line in path.read_text().splitlines()]
