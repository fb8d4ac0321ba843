"""A throttled tenant with a large backlog does not delay another tenant that has an occasional job."""

import statistics
import uuid

from raftsched.v1 import limit_pb2, limit_pb2_grpc
from tests.checker import Run
from tests.cluster.harness import Cluster
from tests.cluster.ledger import recorded_job, timestamp
from tests.cluster.processes import now_ms
from tests.waiting import TIMEOUT_SCALE, until

# This is more than the fire loop makes ready ahead of the workers' demand.
BACKLOG = 20_000
BATCH = 10_000
PROBES = 5
STARTS_WITHIN_MS = 1_000


def put_limit(cluster: Cluster, **fields: object) -> None:
    limit = limit_pb2.Limit(**fields)  # type: ignore[arg-type]
    request = limit_pb2.PutLimitRequest(limit=limit, request_id=uuid.uuid4().hex)
    cluster.api.call(lambda node: limit_pb2_grpc.LimitServiceStub(node.channel).PutLimit(request, timeout=10))


def create(cluster: Cluster, tenant: str, keys: list[str], sleep_ms: int) -> int:
    """Creates one-offs that are due at once, and returns the time of the request."""
    jobs = []
    for key in keys:
        job = recorded_job(key, sleep_ms=sleep_ms)
        job.tenant = tenant
        job.run_at.CopyFrom(timestamp(1))
        jobs.append(job)
    requested_ms = now_ms()
    cluster.api.create_batch(jobs)
    return requested_ms


def started_ms(cluster: Cluster, key: str) -> int:
    """Waits until the job has started, and returns its start time."""
    runs = until(lambda: [run for run in cluster.runs() if run.key == key], f"{key} has started")
    return runs[0].started_ms


def peak_concurrency(runs: list[Run]) -> int:
    """Returns the largest number of these runs that overlapped, by the workers' logs."""
    moments = [(run.started_ms, 1) for run in runs] + [(run.ended_ms, -1) for run in runs if run.ended_ms is not None]
    running = most = 0
    for _, change in sorted(moments):
        running += change
        most = max(most, running)
    return most


def test_a_tenants_job_starts_within_a_second_despite_another_tenants_backlog(cluster: Cluster) -> None:
    for name in ("worker-1", "worker-2"):
        cluster.start_worker(name, "--concurrency=8")
    put_limit(cluster, scope=limit_pb2.LIMIT_SCOPE_TENANT, name="noisy", concurrency=1)
    for first in range(0, BACKLOG, BATCH):
        create(cluster, "noisy", [f"noisy-{number}" for number in range(first, first + BATCH)], sleep_ms=50)

    delays_ms = []
    for probe in range(PROBES):
        requested_ms = create(cluster, "quiet", [f"quiet-{probe}"], sleep_ms=0)
        delays_ms.append(started_ms(cluster, f"quiet-{probe}") - requested_ms)
    # The median tolerates a busy machine during a few probes.
    assert statistics.median(delays_ms) <= STARTS_WITHIN_MS * TIMEOUT_SCALE, delays_ms

    runs = cluster.runs()
    noisy = [run for run in runs if run.key.startswith("noisy")]
    assert 1 <= len(noisy) < BACKLOG
    assert peak_concurrency(noisy) == 1
