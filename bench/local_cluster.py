"""Measures raftsched.testing: its import, the start and end of a cluster, single jobs, and a year of a daily job.

python bench/local_cluster.py
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta

from raftsched.client import Worker

STARTS = 20
JOBS = 200

app = Worker()


@app.task
def nothing() -> None:
    pass


@contextmanager
def measured(name: str, count: int = 1) -> Iterator[None]:
    began_s, began_cpu_s = time.perf_counter(), time.process_time()
    yield
    cpu_ms, wall_ms = (time.process_time() - began_cpu_s) * 1000, (time.perf_counter() - began_s) * 1000
    print(f"{name:<34}{cpu_ms / count:>9.1f} ms of CPU{wall_ms / count:>9.1f} ms")


def main() -> None:
    with measured("import, beside the client"):
        from raftsched.testing import LocalCluster
    with measured("first start and end"):
        LocalCluster(app).close()
    with measured("each further start and end", STARTS):
        for _ in range(STARTS):
            LocalCluster(app).close()
    with LocalCluster(app) as cluster, measured("sending a job and running it", JOBS):
        for _ in range(JOBS):
            nothing.send()
            assert cluster.run_one()
    with LocalCluster(app) as cluster:
        cluster.client.create(nothing.name, payload={}, cron="0 3 * * *")
        with measured("a year of a daily job"):
            assert len(cluster.advance(timedelta(days=365))) == 365


if __name__ == "__main__":
    main()
