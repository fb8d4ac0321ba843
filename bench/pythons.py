"""Compares the speed of a node in several builds of Python.

    python -m bench.pythons PYTHON... [--rounds N] [--out FILE]

Each interpreter must have this checkout installed. It runs one node, and so does this program's own interpreter, to
which the others are compared. All nodes run throughout, and take short turns, because a machine's speed drifts by more
than the builds differ. A turn has two loads, whose sender and worker run in this process:

* send: one sender makes 100 calls, one after another.
* burst: 10,000 jobs are created in batches, and one worker then runs them.

Each row has the medians of a load's elapsed time and node CPU time for one job. `ratios` has their quartiles as
multiples of the first node's in the same round.
"""

import argparse
import asyncio
import json
import sys
import tempfile
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from statistics import quantiles
from typing import Any

from bench.support.machine import OUT, describe_run
from bench.support.meter import Meter, medians, one_node
from raftsched.client import JobSpec, SyncClient, Worker
from tests.released.releases import output_of

SENDS, BURST_JOBS = 100, 10_000
PAYLOAD = bytes(range(200))

Costs = dict[str, float]


async def run_burst(client: SyncClient, addresses: tuple[str]) -> None:
    worker, left = Worker(addresses, concurrency=1_000), BURST_JOBS

    @worker.handler("now")
    async def now(_: object) -> None:
        nonlocal left
        if not (left := left - 1):
            worker.stop()

    await asyncio.to_thread(client.create_many, [JobSpec("now", payload=PAYLOAD)] * BURST_JOBS)
    await worker.serve()


def take_turn(meter: Meter) -> dict[str, Costs]:
    with SyncClient(meter.addresses) as client:
        client.status()
        return {
            "send": meter.of_each(lambda _: client.create("later", payload=PAYLOAD, delay=86_400), range(SENDS)),
            "burst": meter.of(BURST_JOBS, lambda: asyncio.run(run_burst(client, meter.addresses))),
        }


def summary(turns: list[Costs], first: list[Costs]) -> dict[str, Any]:
    ratios = {name: [own[name] / its[name] for own, its in zip(turns, first, strict=True)] for name in turns[0]}
    return {
        "cost": medians(turns),
        "ratios": {name: [round(one, 3) for one in quantiles(each)] for name, each in ratios.items()},
    }


def measure(directory: Path, pythons: list[str], rounds: int) -> list[dict[str, Any]]:
    turns: dict[tuple[str, str], list[Costs]] = defaultdict(list)
    with ExitStack() as stack:
        meters = [(one, stack.enter_context(one_node(directory / str(at), one))) for at, one in enumerate(pythons)]
        # A node's first turn fills its caches.
        for _, meter in meters:
            take_turn(meter)
        for number in range(rounds):
            for python, meter in reversed(meters) if number % 2 else meters:
                for load, costs in take_turn(meter).items():
                    turns[python, load].append(costs)
    return [
        {"python": output_of(python, "--version").split()[1], "load": load, **summary(own, turns[pythons[0], load])}
        for (python, load), own in turns.items()
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pythons", nargs="+", metavar="PYTHON")
    parser.add_argument("--rounds", type=int, default=30, help="at least 2 (30)")
    parser.add_argument("--out", type=Path, default=OUT / "pythons.json", help="(build/bench/pythons.json)")
    arguments, header = parser.parse_args(), describe_run()
    if arguments.rounds < 2:
        parser.error("--rounds must be at least 2")
    with tempfile.TemporaryDirectory(prefix="raftsched-pythons-") as directory:
        rows = measure(Path(directory), [sys.executable, *arguments.pythons], arguments.rounds)
    print(*map(json.dumps, rows), sep="\n")
    result = {"benchmark": "pythons", **header, "rounds": arguments.rounds, "rows": rows}
    arguments.out.parent.mkdir(parents=True, exist_ok=True)
    arguments.out.write_text(json.dumps(result, indent=2) + "\n")


if __name__ == "__main__":
    main()
