"""The cost of a scrape on a real node with many jobs, and many queues that each have a ready execution.

python -m bench.scrape [--jobs 1000000] [--queues 10000]
"""

import argparse
import json
import tempfile
import time
import urllib.request
from contextlib import closing
from pathlib import Path
from statistics import median

from bench.support.fill import Registry, give_state
from raftsched.client import JobSpec, SyncClient
from tests.cluster.harness import Cluster
from tests.cluster.processes import now_ms

SCRAPES = 30


def loop_ms(pid: int) -> float:
    """The CPU time of a node's main thread, which runs its event loop."""
    return int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) / 1e6


def measure(cluster: Cluster) -> dict[str, float]:
    url, pid = f"{cluster.http_url(1)}/metrics", cluster.nodes[1].pid
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    of_loop_ms, whole_ms = [], []
    for _ in range(SCRAPES):
        before_ms, began_s = loop_ms(pid), time.perf_counter()
        with opener.open(url) as answer:
            lines = answer.read().splitlines()
        whole_ms.append((time.perf_counter() - began_s) * 1000)
        of_loop_ms.append(loop_ms(pid) - before_ms)
    return {
        "series": sum(not line.startswith(b"#") for line in lines),
        "event_loop_ms_p50": round(median(of_loop_ms), 2),
        "event_loop_ms_max": round(max(of_loop_ms), 2),
        "answer_ms_p50": round(median(whole_ms), 2),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=1_000_000)
    parser.add_argument("--queues", type=int, default=10_000)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, closing(Cluster(Path(directory) / "cluster", nodes=1)) as cluster:
        with closing(Registry(Path(directory) / "registry")) as registry:
            registry.add(arguments.jobs, later_ms=now_ms() + 86_400_000)
        give_state(registry.directory, {1: cluster.data_dir(1)})
        cluster.start()
        with SyncClient([cluster.addresses[1]]) as client:
            client.create_many(JobSpec("noop", queue=f"queue-{number}") for number in range(arguments.queues))
        cluster.write_states()
        cluster.wait_caught_up()
        print(json.dumps({**vars(arguments), **measure(cluster)}, indent=2))


if __name__ == "__main__":
    main()
