"""Services share a queue, are deployed under load, and get jobs that kill workers. No other job loses an attempt."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import pytest

from raftsched.client import JobSpec, RetryPolicy, SyncClient
from raftsched.model.levels import HIGHEST
from raftsched.v1 import execution_pb2
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process
from tests.cluster.services import HANDLERS_VARIABLE
from tests.waiting import until

# The handlers of each service's old and new release: one is added, one is renamed.
RELEASES = {"mail": ("mail.send", "mail.send mail.digest"), "shop": ("shop.bill shop.ship", "shop.bill shop.deliver")}


@pytest.fixture
def cluster(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    ttl_ms = getattr(request, "param", 10_000)
    with closing(Cluster(tmp_path / "cluster", session_ttl_ms=ttl_ms, worker_app="tests.cluster.services:app")) as made:
        made.start()
        until(lambda: {status.level for status in made.statuses().values()} == {HIGHEST}, "the level has risen")
        yield made
        made.wait_equal_digests()


@pytest.fixture
def client(cluster: Cluster) -> Iterator[SyncClient]:
    with SyncClient(list(cluster.addresses.values())) as made:
        yield made


def start(cluster: Cluster, name: str, handlers: str) -> Process:
    return cluster.start_worker(name, environment={HANDLERS_VARIABLE: handlers})


def once(handler: str, payload: bytes = b"") -> JobSpec:
    return JobSpec(handler, run_at=datetime.now(UTC), payload=payload, retry=RetryPolicy(max_attempts=1))


def outcomes(client: SyncClient, job_id: int) -> tuple[str, ...]:
    execution_id = client.get(job_id, linearizable=True).last_execution_id
    return tuple(attempt.outcome for attempt in client.get_execution(execution_id).attempts) if execution_id else ()


@pytest.mark.parametrize("workers", [2, pytest.param(20, marks=pytest.mark.soak)])
def test_a_rolling_deployment_under_load_uses_up_no_attempt(cluster: Cluster, client: SyncClient, workers: int) -> None:
    fleet = [(f"{service}-{number}", RELEASES[service]) for number in range(workers // 2) for service in RELEASES]
    for name, (old, _) in fleet:
        start(cluster, f"{name}-old", old)
    (early,) = jobs = client.create_many([once("mail.digest")])
    reason = "no worker of the queue default has the handler mail.digest"
    until(lambda: client.get(early).wait_reason == reason, "the job says why it waits")
    deployed = threading.Event()

    def load() -> None:
        while not deployed.wait(0.1):
            jobs.extend(client.create_many([once(name) for _, new in RELEASES.values() for name in new.split()]))

    with ThreadPoolExecutor(1) as pool:
        loading = pool.submit(load)
        try:
            for name, (_, new) in fleet:
                (last,) = client.create_many([once("shop.ship")])
                jobs.append(last)
                start(cluster, f"{name}-new", new)
                until(lambda last=last: outcomes(client, last) == ("SUCCEEDED",), "the old name's last job has run")
                assert cluster.workers[f"{name}-old"].terminate() == 0
        finally:
            deployed.set()
        loading.result()
    cluster.wait_drained()
    ends = {(one.state, one.attempt) for job in jobs for one in cluster.api.executions(job)}
    assert ends == {(execution_pb2.EXECUTION_STATE_SUCCEEDED, 1)}
    assert outcomes(client, early) == ("SUCCEEDED",)
    shown = {worker.name: set(worker.handlers) for worker in client.status().workers if worker.name.endswith("new")}
    assert shown == {f"{name}-new": set(new.split()) for name, (_, new) in fleet}


@pytest.mark.soak
@pytest.mark.parametrize("cluster", [2_000], indirect=True)
def test_only_the_jobs_that_kill_their_workers_become_dead_letters(cluster: Cluster, client: SyncClient) -> None:
    workers = [start(cluster, name, "work") for name in ("one", "two")]
    payloads = [payload for death in (b"killed", b"exit", b"segfault", b"gil") for payload in (death, *[b""] * 50)]
    jobs = client.create_many([once("work", payload) for payload in payloads])

    def supervise() -> bool:
        for worker in workers:
            if not worker.alive:
                worker.start()
        return client.status().dead_letters >= 4

    until(supervise, "four jobs are given up", 200.0, 0.3)
    supervise()
    cluster.wait_drained()
    assert [client.get(job).state for job in jobs] == ["DEAD_LETTER" if death else "SUCCEEDED" for death in payloads]
    assert max(len(outcomes(client, job)) for job, death in zip(jobs, payloads, strict=True) if death) <= 6
