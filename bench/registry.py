"""Measures how the number of registered jobs affects one node: CPU time per execution, disk space and restart time.

    python -m bench.registry --sizes 1000000,10000000,100000000 [--due 100000] [--data DISK]

One store grows to each size in order. At each size, the real state machine runs two sets of `--due` jobs. The first set
is clustered: it makes up a tenth of some id ranges, so its density is the same at every size. The second set is
scattered at random over all newly added jobs. Then a real node starts on the store.

100 million jobs need about 25 GB of disk and half an hour or more. The exit code is 1 if a target under `aims` was
missed.

Output fields:
* cpu_us_per_execution: the CPU time by stage for the clustered jobs, as the median of five equal parts. `find` is the
  search for the next due time. `relative_fire` divides finding and firing by the time of a fixed piece of work, which
  removes changes in the machine's speed.
* cpu_us_per_scattered_execution: the same for the scattered jobs.
* find_and_fire_growth: `relative_fire` at the last size, divided by that at the first size.
* bytes_per_job: the size of the store divided by the number of jobs, before the due jobs run.
* first_s: the time of the node's first start, which creates its Raft log.
* restart_s: the time from process start until the node is the leader and serves calls, as the median of three starts
  after SIGKILL.
"""

import argparse
import json
import shutil
import struct
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Any

from bench.support.fill import QUEUE, Due, Registry, flush_and_reload, write_identity
from bench.support.machine import OUT, describe_run
from bench.support.measure import bytes_on_disk
from bench.support.memory import memory_of
from bench.support.single_machine import calibrate
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from tests.cluster.harness import Cluster, Machine
from tests.waiting import until

# The number of executions per command, which is typical of a node's background loops.
BATCH = 1_500
COMMIT_EVERY = 20
SHARDS = range(32)
DAY_MS = 86_400_000
# The fraction of jobs that are due within each clustered id range. It is the same at every size.
DUE_TOGETHER = 0.1
# The due jobs run in this many parts, and costs are medians over the parts, so that one outlier has no effect.
PARTS = 5
RESTARTS = 3

GROWTH_AIM = 1.25
BYTES_AIM = 220
RESTART_AIM_S = 5.0


class Stages:
    """Adds up this process's CPU time by stage."""

    def __init__(self) -> None:
        self.cpu_s: dict[str, float] = {}

    @contextmanager
    def timed(self, stage: str) -> Iterator[None]:
        began = time.process_time()
        yield
        self.cpu_s[stage] = self.cpu_s.get(stage, 0.0) + time.process_time() - began

    def us(self, executions: int) -> dict[str, float]:
        return {stage: cpu_s * 1e6 / executions for stage, cpu_s in self.cpu_s.items()}


def run_part(registry: Registry, session: int, count: int) -> dict[str, float]:
    """Fires, leases and acknowledges `count` due executions. Returns the microseconds per execution, by stage."""
    stages, done, rounds = Stages(), 0, 0
    while done < count:
        batch = min(BATCH, count - done)
        registry.now_ms += 1
        with stages.timed("find"):
            assert registry.machine.next_due_ms(SHARDS) is not None
        with stages.timed("fire"):
            registry.apply(command_pb2.Command(fire=command_pb2.Fire(shards=SHARDS, limit=batch)))
        lease = command_pb2.Lease(session=session, queues=[QUEUE], limit=batch, payload_bytes_limit=1 << 20)
        with stages.timed("lease"):
            leased = registry.apply(command_pb2.Command(lease=lease))
        assert isinstance(leased, Leased)
        assert leased.executions, "nothing was ready"
        with stages.timed("ack"):
            registry.apply(command_pb2.Command(ack=command_pb2.Ack(blocks=[completed(leased, registry.now_ms)])))
        done, rounds = done + len(leased.executions), rounds + 1
        if rounds % COMMIT_EVERY == 0:
            with stages.timed("commit"):
                registry.machine.commit()
    with stages.timed("commit"):
        registry.machine.commit()
    return stages.us(done)


def completed(leased: Leased, now_ms: int) -> command_pb2.CompletedBlock:
    count = len(leased.executions)
    times = struct.pack(f">{count}Q", *[now_ms] * count)
    ids = struct.pack(f">{count}Q", *leased.executions)
    return command_pb2.CompletedBlock(token=leased.token, executions=ids, started_ms=times, ended_ms=times)


def drain(registry: Registry, due: int, due_ms: int) -> dict[str, float]:
    """Runs `due` executions in PARTS parts. Returns the median microseconds per execution, by stage."""
    opened = registry.apply(
        command_pb2.Command(open_session={"worker": "bench", "queues": [QUEUE], "ttl_ms": 3_600_000})
    )
    session = opened.session  # type: ignore[union-attr]
    registry.now_ms = max(registry.now_ms, due_ms + 1_000)
    # Some machines evict pages during the fill although memory is free, and prefetching them takes CPU time.
    flush_and_reload(registry.directory / "data.mdb")
    parts, relative = [], []
    for _ in range(PARTS):
        parts.append(part := run_part(registry, session, due // PARTS))
        relative.append((part["find"] + part["fire"]) / (calibrate(registry.directory.parent) * 1e6))
    registry.apply(command_pb2.Command(close_session={"session": session}))
    registry.machine.commit()
    stages = {stage: round(median(part[stage] for part in parts), 3) for stage in parts[0]}
    fire_us = median(part["find"] + part["fire"] for part in parts)
    return {**stages, "find_and_fire": round(fire_us, 3), "relative_fire": round(median(relative), 7)}


def restarts_s(directory: Path, data_dir: Path) -> dict[str, Any]:
    """Starts a node on the store in `data_dir`, and measures its first start, its restarts and its memory.

    Afterwards it deletes everything in `data_dir` except the store, so that the store can grow and be measured again.
    """
    write_identity(data_dir, 1)
    cluster = Cluster(directory, nodes=1, session_ttl_ms=10_000, machines={1: Machine(data_dir=data_dir)})
    try:
        first_s = seconds_to_serve(cluster)
        again_s = []
        for _ in range(RESTARTS):
            cluster.nodes[1].kill()
            again_s.append(seconds_to_serve(cluster))
        memory = memory_of(cluster.nodes[1].pid)
    finally:
        cluster.close()
    for path in data_dir.iterdir():
        if path.name != "state":
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    (data_dir / "state" / "lock.mdb").unlink(missing_ok=True)
    return {"first_s": round(first_s, 2), "restart_s": round(median(again_s), 2), "memory_mib": memory}


def seconds_to_serve(cluster: Cluster) -> float:
    began = time.monotonic()
    cluster.nodes[1].start()

    def serving() -> bool:
        cluster.nodes[1].require_alive()
        status = cluster.status(1)
        return status is not None and status.leader == 1 and status.has_quorum

    until(serving, "the node serves", 600.0, every_s=0.01)
    return time.monotonic() - began


def measure(directory: Path, data_dir: Path, size: int, due: int) -> dict[str, Any]:
    """Adds jobs until the store has `size` of them, and returns the measurements for that size."""
    began = time.monotonic()
    registry = Registry(data_dir / "state")
    before = registry.jobs
    first_ms = registry.now_ms + 1_000
    scattered_ms = first_ms + DAY_MS
    registry.add(
        size - before,
        [Due(first_ms, due, DUE_TOGETHER), Due(scattered_ms, due)],
        later_ms=scattered_ms + DAY_MS,
    )
    load_s = time.monotonic() - began
    size_bytes = bytes_on_disk(registry.directory)
    costs = drain(registry, due, first_ms)
    scattered = drain(registry, due, scattered_ms)
    registry.close()
    return {
        "jobs": size,
        "loaded_per_s": round((size - before) / load_s),
        "bytes_per_job": round(size_bytes / size, 1),
        "cpu_us_per_execution": costs,
        "cpu_us_per_scattered_execution": scattered,
        **restarts_s(directory / f"cluster-{size}", data_dir),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sizes", default="1000000,10000000", help="job counts, ascending (1000000,10000000)")
    parser.add_argument("--due", type=int, default=100_000, help="jobs that come due at each size (100,000)")
    parser.add_argument("--data", type=Path, help="parent directory for the store (a temporary directory)")
    parser.add_argument("--out", type=Path, default=OUT, help="directory for the JSON result (build/bench)")
    arguments = parser.parse_args()
    sizes = [int(size) for size in arguments.sizes.split(",")]
    if sizes != sorted(sizes) or sizes[0] * DUE_TOGETHER < arguments.due:
        parser.error(f"--sizes must ascend, and the first must be at least {1 / DUE_TOGETHER:g} times --due")
    results: list[dict[str, Any]] = []
    with tempfile.TemporaryDirectory(prefix="raftsched-registry-", dir=arguments.data) as directory:
        for size in sizes:
            results.append(measure(Path(directory), Path(directory) / "node", size, arguments.due))
            print(json.dumps(results[-1]), file=sys.stderr, flush=True)
    fire = [result["cpu_us_per_execution"]["relative_fire"] for result in results]
    document = {
        "benchmark": "registry",
        **describe_run(arguments.data),
        "sizes": results,
        "find_and_fire_growth": round(fire[-1] / fire[0], 2),
        "aims": {"find_and_fire_growth": GROWTH_AIM, "bytes_per_job": BYTES_AIM, "restart_s": RESTART_AIM_S},
    }
    document["aims_met"] = (
        document["find_and_fire_growth"] <= GROWTH_AIM
        and max(result["bytes_per_job"] for result in results) <= BYTES_AIM
        and max(result["restart_s"] for result in results) <= RESTART_AIM_S
    )
    arguments.out.mkdir(parents=True, exist_ok=True)
    text = json.dumps(document, indent=2)
    (arguments.out / "registry.json").write_text(text + "\n")
    print(text)
    return 0 if document["aims_met"] else 1


if __name__ == "__main__":
    sys.exit(main())
