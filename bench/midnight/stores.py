"""Fills a store with the jobs of a load, directly through the state machine, and keeps it for later runs.

Each checkout fills its own store, so this file also runs in another checkout's environment.
"""

import gc
import itertools
import os
import pickle
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import numpy as np

from bench.apply_hot_path import START_MS, Bench
from bench.midnight.columns import Templates, batches, draw
from bench.midnight.load import (
    DEFAULT_CONCURRENCY,
    DEFAULT_RATE_PER_S,
    DEFAULT_TRAITS,
    LATER_MINUTES,
    TENANT_LIMITS,
    ZONES,
    Load,
    hourly,
)
from bench.support.progress import Progress
from raftsched import __version__
from raftsched.api.jobs.creation import convert_request
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.api.workflows.convert import create_workflow_command
from raftsched.client import JobSpec
from raftsched.client.messages.batches import Batcher
from raftsched.client.messages.convert import node_message
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.results import Rejected
from raftsched.v1 import job_pb2, limit_pb2

# The due time in every store. The store's replicated clock stands at START_MS.
DUE_MS = START_MS + 60_000


def _requests(specs: Iterable[JobSpec]) -> Iterator[job_pb2.BatchCreateJobsRequest]:
    batcher = Batcher("default")
    yield from filter(None, map(batcher.add, specs))
    if batcher.batch.jobs:
        yield batcher.batch


def _apply(bench: Bench, command: command_pb2.Command, jobs: int = 1) -> None:
    result = bench.apply("create", command, jobs)
    assert not isinstance(result, Rejected), result


def create_jobs(bench: Bench, specs: Iterable[JobSpec]) -> None:
    now_ms = bench.now_ms
    for request in _requests(specs):
        _apply(bench, convert_request(request, now_ms, no_calendar), len(request.jobs))


def register(bench: Bench, load: Load) -> None:
    due_time, apply = datetime.fromtimestamp(DUE_MS / 1_000, UTC), partial(_apply, bench)
    create_jobs(bench, load.jobs(due_time))
    for number, nodes in enumerate(load.workflows(due_time)):
        apply(create_workflow_command([node_message(node, "default") for node in nodes], f"flow-{number}", START_MS))
    for tenant, (concurrency, weight) in TENANT_LIMITS.items() if "limits" in load.traits else ():
        limit = {"scope": limit_pb2.LIMIT_SCOPE_TENANT, "name": tenant, "concurrency": concurrency, "weight": weight}
        apply(command_pb2.Command(put_limit=limit))
    if "default-limit" in load.traits:
        limit = {"scope": limit_pb2.LIMIT_SCOPE_TENANT, "name": "*", "concurrency": DEFAULT_CONCURRENCY}
        apply(command_pb2.Command(put_limit=limit | {"rate": DEFAULT_RATE_PER_S * 1_000}))
    bench.commit()


def create_columns(bench: Bench, commands: Iterable[command_pb2.Command], count: int) -> None:
    """Applies commands that create `count` jobs in all, and commits."""
    progress = Progress("jobs created", count)
    for command in commands:
        _apply(bench, command, jobs := len(command.create_jobs.packed.profiles))
        progress.add(jobs)
    bench.commit()


def register_columns(bench: Bench, load: Load) -> None:
    """Like `register` for a load with the default traits, but several times as fast. Its random choices differ."""
    rng, due_time = np.random.default_rng(load.seed), datetime.fromtimestamp(DUE_MS / 1_000, UTC)
    times = itertools.product((0, *LATER_MINUTES), range(load.spread_s), ZONES)
    schedules = [
        hourly(due_time + timedelta(minutes=minutes, seconds=seconds), zone) for minutes, seconds, zone in times
    ]
    templates = Templates(schedules, bench.now_ms)

    def commands() -> Iterator[command_pb2.Command]:
        for numbers, is_due in batches(rng, load.registered, load.due):
            minute = np.where(is_due, 0, 1 + rng.integers(len(LATER_MINUTES), size=len(numbers)))
            second, zone = numbers % load.spread_s, rng.integers(len(ZONES), size=len(numbers))
            yield templates.command(draw(rng, numbers, (minute * load.spread_s + second) * len(ZONES) + zone))

    create_columns(bench, commands(), load.registered)


@contextmanager
def filling(store: Path) -> Iterator[Bench]:
    """Opens a state machine whose commits do not wait for the disk, and flushes its store at the end."""
    bench = Bench(store, 500_000, durable=False)
    with closing(bench.machine):
        yield bench
    with (store / "data.mdb").open("rb") as file:
        os.fsync(file.fileno())


def cached(store: Path, fill: Callable[[Path], object]) -> Path:
    """Returns `store`. If it is missing, `fill` creates it under another name, so that it never exists half filled."""
    if not store.exists():
        store.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=store.parent) as scratch:
            fill(Path(scratch) / "store")
            (Path(scratch) / "store").rename(store)
    return store


def filled_store(load: Load, cache: Path) -> Path:
    """Returns the directory in `cache` with this release's store for the load. Fills the store if it is missing."""

    def fill(store: Path) -> None:
        with filling(store) as bench:
            (register_columns if load.traits == set(DEFAULT_TRAITS) else register)(bench, load)

    parts = (__version__, levels.HIGHEST, load.due, load.registered, load.spread_s, load.seed, *sorted(load.traits))
    return cached(cache / "_".join(map(str, parts)), fill)


def filled_store_of(python: str, load: Load, cache: Path) -> Path:
    """Like `filled_store`, for the release that is installed in the interpreter `python`."""
    command = [python, "-m", "bench.midnight.stores", str(cache)]
    return Path(subprocess.check_output(command, input=pickle.dumps(load)).decode().strip())


if __name__ == "__main__":
    # Nodes run with this threshold too.
    gc.set_threshold(20_000)
    print(filled_store(pickle.load(sys.stdin.buffer), Path(sys.argv[1])))
