"""Compares a worker's CPU time for a typed task with that for a plain handler that decodes the same JSON.

    python -m bench.task_cost

This process is the worker of one real node, and alternates between batches of both kinds. `handler_us` and `task_us`
are its CPU time per execution. `ratio` is task to handler, as the median over the rounds.
"""

import argparse
import asyncio
import json
import statistics
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

from raftsched.cli.local.cluster import LocalCluster
from raftsched.cli.local.processes import free_ports
from raftsched.client import Context, JobSpec, Worker

_START_WITHIN_S = 60.0
_POLL_INTERVAL_S = 0.02


@dataclass
class Signup:
    id: UUID
    email: str
    born: date
    credit: Decimal


@dataclass
class Receipt:
    email: str
    parts: int


ADA = Signup(UUID(int=2**100), "ada@example.org", date(1815, 12, 10), Decimal("12.50"))


def numbers(x: int, y: int) -> None: ...


def numbers_by_hand(_context: Context, payload: bytes) -> None:
    json.loads(payload)


def record(user: Signup) -> Receipt:
    return Receipt(user.email, 1)


def record_by_hand(_context: Context, payload: bytes) -> dict[str, Any]:
    """Leaves the UUID, the date and the Decimal as strings, which favours the handler."""
    return {"email": json.loads(payload)["user"]["email"], "parts": 1}


def records(parts: list[Receipt]) -> None: ...


# Each case has a task function, an equivalent plain handler, and the task's arguments.
SHAPES: dict[str, tuple[Callable[..., Any], Callable[..., Any], tuple[Any, ...]]] = {
    "numbers": (numbers, numbers_by_hand, (1, 2)),
    "record": (record, record_by_hand, (ADA,)),
    "20 records": (records, numbers_by_hand, ([Receipt(ADA.email, parts) for parts in range(20)],)),
}


async def drain_us(app: Worker, spec: JobSpec, jobs: int) -> float:
    """Creates and runs `jobs` jobs. Returns this process's CPU time per execution, over all threads."""
    app.client.create_many([spec] * jobs)
    began_s = time.process_time()
    serving = asyncio.create_task(app.serve())
    await asyncio.sleep(0)
    while app.stats.confirmed < jobs:  # noqa: ASYNC110
        await asyncio.sleep(_POLL_INTERVAL_S)
    used_s = time.process_time() - began_s
    assert app.stats.succeeded == jobs, app.stats
    app.stop()
    await serving
    return used_s / jobs * 1e6


async def compare(address: str, shape: str, *, inline: bool, jobs: int, rounds: int) -> dict[str, Any]:
    function, by_hand, arguments = SHAPES[shape]
    app = Worker([address])
    app.handler("by-hand", inline=inline)(by_hand)
    typed = app.task(name="typed", inline=inline)(function).prepare(*arguments).spec
    specs = {"handler_us": replace(typed, handler="by-hand"), "task_us": typed}
    times: dict[str, list[float]] = {name: [] for name in specs}
    with app.client:
        for number in range(rounds):
            for name in sorted(specs, reverse=number % 2 == 1):
                times[name].append(await drain_us(app, specs[name], jobs))
    ratios = [task / handler for task, handler in zip(times["task_us"], times["handler_us"], strict=True)]
    medians = {name: round(statistics.median(values), 1) for name, values in times.items()}
    return {"shape": shape, "inline": inline, **medians, "ratio": round(statistics.median(ratios), 2)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=20_000, help="jobs per batch")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        LocalCluster(Path(directory), free_ports(1), "task-cost") as cluster,
    ):
        cluster.start_nodes()
        cluster.wait_for(cluster.serving, _START_WITHIN_S, "the start of the node")
        for shape in SHAPES:
            for inline in (False, True):
                result = compare(cluster.addresses[1], shape, inline=inline, jobs=options.jobs, rounds=options.rounds)
                print(json.dumps(asyncio.run(result)), flush=True)


if __name__ == "__main__":
    main()
