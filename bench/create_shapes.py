"""Four ways to create jobs, in 0.1.0 and in this version by turns. Every aim is a ratio of their medians.

python -m bench.create_shapes [SHAPE ...] [--rounds 3] [--scale 1]
"""

import argparse
import json
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import psutil

from bench.support.empty_server import empty_server
from bench.support.machine import describe_run
from tests.cluster.harness import Cluster
from tests.released.releases import RELEASES, output_of


class Shape(NamedTuple):
    """A load of bench.support.create_loads. `aim` is the ratio to 0.1.0: a time stays below it, and a rate above."""

    jobs: int
    unit: str
    aim: float
    is_single: bool = False


SHAPES = {
    "one_client": Shape(1_000, "ms", 0.75, is_single=True),
    "connections": Shape(4_000, "jobs/s", 2.5, is_single=True),
    "batches": Shape(150_000, "jobs/s", 1.75),
    "create_many": Shape(1_000_000, "jobs/s", 4.0),
}


class Run(NamedTuple):
    """The CPU times are per job. `node_mib` is the largest own memory of a node at the end."""

    figure: float
    client_cpu_us: int
    nodes_cpu_us: int
    node_mib: int


class Servers(NamedTuple):
    """Three processes by id with their addresses, the leader first. `settle` waits until all have done their work."""

    python: str
    addresses: Mapping[int, str]
    settle: Callable[[], object] = lambda: None


def measure(servers: Servers, name: str, jobs: int) -> Run:
    processes = [psutil.Process(pid) for pid in servers.addresses]
    before_s = _cpu_s(processes)
    output = output_of(servers.python, "-m", "bench.support.create_loads", name, jobs, *servers.addresses.values())
    figure, client_s = map(float, output.split())
    servers.settle()
    memories = [process.memory_info() for process in processes]
    return Run(
        figure=round(figure, 2),
        client_cpu_us=round(client_s / jobs * 1e6),
        nodes_cpu_us=round((_cpu_s(processes) - before_s) / jobs * 1e6),
        node_mib=max(memory.rss - memory.shared for memory in memories) >> 20,
    )


def _cpu_s(processes: Sequence[psutil.Process]) -> float:
    return sum(times.user + times.system for times in map(psutil.Process.cpu_times, processes))


@contextmanager
def new_cluster(python: str) -> Iterator[Servers]:
    """The interpreter serves both nodes and callers."""
    with (
        tempfile.TemporaryDirectory(prefix="raftsched-create-") as directory,
        closing(Cluster(Path(directory))) as cluster,
    ):
        for node in cluster.nodes.values():
            node.command[0] = python
        numbers = (cluster.start().leader(), *cluster.nodes)
        yield Servers(
            python, {cluster.nodes[at].pid: cluster.addresses[at] for at in numbers}, cluster.wait_equal_digests
        )


def one_round(sizes: Mapping[str, int]) -> Iterator[tuple[str, str, Run]]:
    """Yields shape, version and result. All versions are up at once, so a shape's runs follow each other closely."""
    with ExitStack() as stack:
        old, new = (stack.enter_context(new_cluster(python)) for python in (RELEASES[0].python, sys.executable))
        empty = Servers(sys.executable, dict(stack.enter_context(empty_server()) for _ in new.addresses))
        for name, jobs in sizes.items():
            yield name, "old", measure(old, name, jobs)
            yield name, "new", measure(new, name, jobs)
            if SHAPES[name].is_single:
                yield name, "empty", measure(empty, name, jobs)


def summary(shape: Shape, old: Sequence[Run], new: Sequence[Run], empty: Sequence[Run] = ()) -> dict[str, Any]:
    ratio = median(run.figure for run in new) / median(run.figure for run in old)
    return {
        "unit": shape.unit,
        "old": [run._asdict() for run in old],
        "new": [run._asdict() for run in new],
        "empty_server": [run._asdict() for run in empty],
        "of_old": round(ratio, 2),
        "aim": shape.aim,
        "aim_met": ratio <= shape.aim if shape.unit == "ms" else ratio >= shape.aim,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("shapes", nargs="*", metavar="SHAPE", help=f"some of {', '.join(SHAPES)} (all)")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the jobs (1)")
    parser.add_argument("--out", type=Path, default=Path(__file__).parent / "results" / "create_shapes.json")
    arguments = parser.parse_args()
    if unknown := set(arguments.shapes) - set(SHAPES):
        parser.error(f"there is no shape {min(unknown)}; choose from {', '.join(SHAPES)}")
    sizes = {name: max(1, round(SHAPES[name].jobs * arguments.scale)) for name in arguments.shapes or SHAPES}
    runs: dict[str, dict[str, list[Run]]] = {name: {} for name in sizes}
    for _ in range(arguments.rounds):
        for name, version, run in one_round(sizes):
            print(version, name, run, file=sys.stderr)
            runs[name].setdefault(version, []).append(run)
    shapes = {name: {"jobs": jobs, **summary(SHAPES[name], **runs[name])} for name, jobs in sizes.items()}
    document = {"benchmark": "create_shapes", **describe_run(None), "shapes": shapes}
    arguments.out.write_text(json.dumps(document, indent=2) + "\n")
    for name, shape in shapes.items():
        old, new, *_ = (median(run.figure for run in of_version) for of_version in runs[name].values())
        verdict = f"{shape['of_old']} of old, aim {shape['aim']}: {'met' if shape['aim_met'] else 'missed'}"
        print(f"{name:12}{old:11,.2f} ->{new:11,.2f} {shape['unit']:7} {verdict}")


if __name__ == "__main__":
    main()
