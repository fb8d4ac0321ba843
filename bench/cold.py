"""Measures lists, searches, deletes, leases and retention with a cold page cache, in turns with release 0.3.0.

    python -m bench.cold [--jobs 20000] [--rounds 3] [--data DISK]

Each release has one node, with finished and ready jobs whose payloads and results have mixed sizes. Before each case,
the node restarts, and its state is evicted from the page cache. The exit code is 1 if a case takes more than twice as
long as on 0.3.0.

Output fields of a case, as medians over the rounds, for `this` release and for the `other` one:
* seconds: the time that the client has waited.
* cpu_s, read_mb, major_faults: the node's CPU time, its reads from the disk, and how often it waited for a page.
* of_release: the median ratio of `seconds`.
"""

import argparse
import json
import os
import random
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median
from typing import Any

from bench.support.machine import describe_run
from bench.support.measure import read_process
from raftsched.client import BulkKind, JobSpec, RunOutcome, SyncClient
from tests.cluster.harness import Cluster, Machine
from tests.released.releases import THIRD
from tests.waiting import until

AIM = 2.0
# The percentage of jobs with each payload size. The largest is near the limit of 0.3.0.
SIZES = {100: 70, 3_000: 20, 30_000: 8, 200_000: 2}
# The finished jobs are dealt into this many parts, by a label. There are as many ready jobs as a part has jobs.
PARTS = 5
BATCH = 500
SINGLE_DELETES = 100
DEADLINE_S = 600.0

Figures = dict[str, float]


class Subject:
    """One release's node, with its worker and its jobs."""

    def __init__(self, directory: Path, python: str, jobs: int) -> None:
        machines = {1: Machine(python=python)}
        app = "bench.support.handlers:app"
        self.cluster = Cluster(directory, nodes=1, session_ttl_ms=10_000, worker_app=app, machines=machines)
        self.jobs, self.part = jobs, jobs // PARTS

    def fill(self) -> None:
        self.cluster.start()
        worker, chance = self.cluster.start_worker("filling", "--concurrency=100"), random.Random(0)
        with self._client() as client:
            _create(client, chance, self.jobs)
            self.cluster.wait_drained(DEADLINE_S)
            worker.terminate()
            client.pause_queue("default")
            _create(client, chance, self.part, has_labels=False)
            self.cluster.wait_caught_up()
        self.cluster.nodes[1].terminate()

    def measure(self, case: "Case") -> Figures:
        node = self.cluster.nodes[1]
        if case is retention:
            with (self.cluster.directory / "node-1.toml").open("a") as config:
                config.write('[retention]\nmax_age = "1s"\n')
        self._evict()
        self.cluster.start()
        with ExitStack() as stack, self._client() as client:
            if case is lease:
                stack.callback(self.cluster.start_worker("leasing", "--concurrency=100").terminate)
            client.status()
            # A node checks a small file at its start, which reads all of it.
            self._evict()
            before = _counters(node.pid)
            case(self, client)
            figures = {name: value - before[name] for name, value in _counters(node.pid).items()}
        # Deletes leave work in the background, which must not slow the other release.
        node.terminate()
        return figures

    def _client(self) -> SyncClient:
        return SyncClient(list(self.cluster.addresses.values()))

    def _evict(self) -> None:
        """Evicts those pages of the state that no process has mapped."""
        with (self.cluster.data_dir(1) / "state" / "data.mdb").open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _create(client: SyncClient, chance: random.Random, count: int, *, has_labels: bool = True) -> None:
    labels = [{"part": str(part)} if has_labels else {} for part in range(PARTS)]
    for first in range(0, count, BATCH):
        sizes = enumerate(chance.choices([*SIZES], [*SIZES.values()], k=min(BATCH, count - first)), first)
        client.create_many([JobSpec("echo", payload=chance.randbytes(n), labels=labels[at % PARTS]) for at, n in sizes])


def _counters(pid: int) -> Figures:
    reading = read_process(pid)
    # The twelfth field, and the tenth after the process's name.
    faults = int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[9])
    read_mb = reading.read_bytes / 1e6
    return {"seconds": time.monotonic(), "cpu_s": reading.cpu_s, "read_mb": read_mb, "major_faults": faults}


def _count(items: Iterable[object]) -> int:
    return sum(1 for _ in items)


def list_jobs(subject: Subject, client: SyncClient) -> None:
    assert _count(client.list(page_size=1_000)) == subject.jobs + subject.part


def list_executions(subject: Subject, client: SyncClient) -> None:
    assert _count(client.find_executions(page_size=1_000)) == subject.jobs + subject.part


def search_jobs(_subject: Subject, client: SyncClient) -> None:
    assert not _count(client.list(last_outcome=RunOutcome.DEAD_LETTER))


def search_executions(_subject: Subject, client: SyncClient) -> None:
    assert not _count(client.find_executions(labels={"part": "none"}))


def delete(subject: Subject, client: SyncClient) -> None:
    for job in random.Random(0).sample(range(1, subject.jobs + 1, PARTS), SINGLE_DELETES):
        client.delete(job)


def bulk_delete(subject: Subject, client: SyncClient) -> None:
    action = client.create_bulk_action(BulkKind.DELETE_JOBS, labels={"part": "1"})
    _wait(lambda: client.get_bulk_action(action.id).changed == subject.part, "the jobs are deleted")


def lease(subject: Subject, client: SyncClient) -> None:
    client.resume_queue("default")
    subject.cluster.wait_drained(DEADLINE_S)


def retention(_subject: Subject, client: SyncClient) -> None:
    _wait(lambda: not client.status().jobs, "retention has removed all jobs")


def _wait(condition: Callable[[], bool], what: str) -> None:
    until(condition, what, DEADLINE_S, every_s=0.02)


Case = Callable[[Subject, SyncClient], None]
# Each case finds the store as the one before has left it.
CASES = (list_jobs, list_executions, search_jobs, search_executions, delete, bulk_delete, lease, retention)


def run_round(pythons: dict[str, str], jobs: int, data: Path | None) -> dict[str, dict[str, Figures]]:
    """Returns the figures by case and release."""
    with tempfile.TemporaryDirectory(prefix="raftsched-cold-", dir=data) as directory, ExitStack() as stack:
        subjects = {name: Subject(Path(directory) / name, python, jobs) for name, python in pythons.items()}
        for subject in subjects.values():
            stack.enter_context(closing(subject.cluster))
            subject.fill()
        found = {case.__name__: {name: one.measure(case) for name, one in subjects.items()} for case in CASES}
    if not all(figures["read_mb"] for figures in found["list_jobs"].values()):
        raise SystemExit(f"nothing was read from the disk of {directory}; choose a real disk with --data")
    return found


def summary(rounds: list[dict[str, Figures]]) -> dict[str, Any]:
    medians = {
        name: {field: round(median(one[name][field] for one in rounds), 3) for field in figures}
        for name, figures in rounds[0].items()
    }
    ratio = median(one["this"]["seconds"] / one["other"]["seconds"] for one in rounds)
    return {**medians, "of_release": round(ratio, 2)}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=20_000, help="finished jobs, of about 12 KB on average (20,000)")
    parser.add_argument("--rounds", type=int, default=3, help="each round fills new stores (3)")
    parser.add_argument("--data", type=Path, help="parent directory for the stores (a temporary directory)")
    arguments = parser.parse_args()
    if arguments.jobs <= 0 or arguments.jobs % BATCH or arguments.rounds < 1:
        parser.error(f"--jobs must be a positive multiple of {BATCH}, and --rounds at least 1")
    pythons = [("this", sys.executable), ("other", str(THIRD.python))]
    orders = (pythons[::-1] if number % 2 else pythons for number in range(arguments.rounds))
    rounds = [run_round(dict(order), arguments.jobs, arguments.data) for order in orders]
    cases = {name: summary([one[name] for one in rounds]) for name in rounds[0]}
    is_met = all(case["of_release"] <= AIM for case in cases.values())
    head = {"benchmark": "cold", **describe_run(arguments.data), "jobs": arguments.jobs}
    print(json.dumps({**head, "cases": cases, "aims": {"of_release": AIM}, "aims_met": is_met}, indent=2))
    return int(not is_met)


if __name__ == "__main__":
    sys.exit(main())
