"""Fills a store with ready executions in paused queues, directly through the state machine.

Each checkout fills its own store, so this file also runs in another checkout's environment.
"""

import gc
import random
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from bench.apply_hot_path import Bench
from bench.midnight.load import HANDLERS, QUEUES
from bench.midnight.stores import create_jobs
from raftsched.client import JobSpec
from raftsched.internal.v1 import command_pb2


def jobs(count: int, due_time: datetime) -> Iterator[JobSpec]:
    rng = random.Random(1)
    for number in range(count):
        handler, tenant = rng.randrange(HANDLERS), f"t{int(1_000 ** rng.random())}"
        queue = QUEUES[handler % len(QUEUES)]
        yield JobSpec(f"h{handler}", run_at=due_time, queue=queue, tenant=tenant, payload={"customer": number})


def fill(store: Path, count: int) -> None:
    bench = Bench(store, 500_000)
    bench.now_ms = int(time.time()) * 1_000
    create_jobs(bench, jobs(count, datetime.fromtimestamp(bench.now_ms / 1_000, UTC)))
    # A node would fire the whole backlog during the first seconds, and so distort a short measurement.
    while bench.machine.next_due_ms(range(32)) is not None:
        bench.apply("fire", command_pb2.Command(fire={"shards": range(32), "limit": 5_000}), 1)
    for queue in QUEUES:
        bench.apply("pause", command_pb2.Command(pause_queue={"queue": queue}), 1)
    bench.commit()
    bench.machine.close()


if __name__ == "__main__":
    # Nodes run with this threshold too.
    gc.set_threshold(20_000)
    fill(Path(sys.argv[1]), int(sys.argv[2]))
