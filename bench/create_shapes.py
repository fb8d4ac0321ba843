"""Four ways to create jobs, in 0.1.0 and in this version by turns. Every aim is a ratio of their medians.

python -m bench.create_shapes [SHAPE ...] [--rounds 3] [--scale 1]
"""

import argparse
import json
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import psutil

from bench.machine import describe_machine
from bench.measure import take_snapshot, used_between
from tests.cluster.harness import Cluster
from tests.released.releases import RELEASES, output_of


class Shape(NamedTuple):
    """A load of bench.create_loads. `aim` is the ratio to 0.1.0: a time stays below it, and a rate above."""

    jobs: int
    unit: str
    aim: float


SHAPES = {
    "one_client": Shape(500, "ms", 0.75),
    "connections": Shape(4_000, "jobs/s", 2.5),
    "batches": Shape(90_000, "jobs/s", 1.75),
    "create_many": Shape(100_000, "jobs/s", 4.0),
}


class Run(NamedTuple):
    """The CPU times are per job. `node_mib` is the largest own memory of a node at the end."""

    figure: float
    client_cpu_us: int
    nodes_cpu_us: int
    node_mib: int


def measure(cluster: Cluster, python: str, name: str, jobs: int) -> Run:
    leader = cluster.addresses[cluster.leader()]
    followers = [address for address in cluster.addresses.values() if address != leader]
    before = take_snapshot(cluster)
    figure, client_s = map(float, output_of(python, "-m", "bench.create_loads", name, jobs, leader, *followers).split())
    cluster.wait_equal_digests()
    used = used_between(before, take_snapshot(cluster)).values()
    memories = [psutil.Process(reading.pid).memory_info() for reading in used]
    return Run(
        figure=round(figure, 2),
        client_cpu_us=round(client_s / jobs * 1e6),
        nodes_cpu_us=round(sum(reading.cpu_s for reading in used) / jobs * 1e6),
        node_mib=max(memory.rss - memory.shared for memory in memories) >> 20,
    )


def one_round(python: str, sizes: Mapping[str, int]) -> dict[str, Run]:
    """Runs the shapes on one new cluster. The interpreter serves both nodes and callers."""
    with tempfile.TemporaryDirectory(prefix="raftsched-create-") as folder:
        cluster = Cluster(Path(folder))
        for node in cluster.nodes.values():
            node.command[0] = python
        try:
            cluster.start()
            return {name: measure(cluster, python, name, jobs) for name, jobs in sizes.items()}
        finally:
            cluster.close()


def summary(shape: Shape, old: Sequence[Run], new: Sequence[Run]) -> dict[str, Any]:
    ratio = median(run.figure for run in new) / median(run.figure for run in old)
    return {
        "unit": shape.unit,
        "old": [run._asdict() for run in old],
        "new": [run._asdict() for run in new],
        "of_old": round(ratio, 2),
        "aim": shape.aim,
        "aim_met": ratio <= shape.aim if shape.unit == "ms" else ratio >= shape.aim,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("shapes", nargs="*", metavar="SHAPE", help=f"some of {', '.join(SHAPES)} (all)")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the jobs; 10 gives create_many a million")
    parser.add_argument("--out", type=Path, default=Path(__file__).parent / "results" / "create_shapes.json")
    arguments = parser.parse_args()
    if unknown := set(arguments.shapes) - set(SHAPES):
        parser.error(f"there is no shape {min(unknown)}; choose from {', '.join(SHAPES)}")
    sizes = {name: max(1, round(SHAPES[name].jobs * arguments.scale)) for name in arguments.shapes or SHAPES}
    runs: dict[str, dict[str, list[Run]]] = {name: {"old": [], "new": []} for name in sizes}
    for _ in range(arguments.rounds):
        for version, python in (("old", RELEASES[0].python), ("new", sys.executable)):
            for name, run in one_round(python, sizes).items():
                print(version, name, run, file=sys.stderr)
                runs[name][version].append(run)
    shapes = {name: {"jobs": jobs, **summary(SHAPES[name], **runs[name])} for name, jobs in sizes.items()}
    document = {"benchmark": "create_shapes", **describe_machine(None), "shapes": shapes}
    arguments.out.write_text(json.dumps(document, indent=2) + "\n")
    for name, shape in shapes.items():
        old, new = (median(run.figure for run in of_version) for of_version in runs[name].values())
        verdict = f"{shape['of_old']} of old, aim {shape['aim']}: {'met' if shape['aim_met'] else 'missed'}"
        print(f"{name:12}{old:11,.2f} ->{new:11,.2f} {shape['unit']:7} {verdict}")


if __name__ == "__main__":
    main()
