"""All clients and workers that an application creates connect to the open LocalCluster, and to nothing else."""

import asyncio
import os
import threading
from pathlib import Path

import pytest

from raftsched.client import (
    Client,
    InvalidField,
    JobNotFound,
    JobSpec,
    SyncClient,
    WaitTimeout,
    Worker,
    current_context,
)
from raftsched.testing import LocalCluster
from raftsched.testing import cluster as cluster_module
from tests.unit.api.support import running_api
from tests.waiting import EXPIRING_S


async def test_any_client_gets_the_real_nodes_responses_and_errors(cluster: LocalCluster) -> None:
    with SyncClient() as blocking:
        job = blocking.create("mail", namespace="shop")
    async with Client(["scheduler.invalid:7101"]) as client:
        assert (await client.get(job.id)).create_time == cluster.now
        with pytest.raises(InvalidField) as raised:
            await client.create("mail", cron="61 * * * *")
        assert raised.value.field.startswith("job.cron")
        await client.create_many([JobSpec("mail")] * 300)
    assert len(cluster.jobs("mail")) == 301


@pytest.mark.parametrize(
    ("named", "sent_to", "served"),
    [
        ("default", "default", {"default"}),
        ("staging", "staging", {"staging"}),
        ("*", "default", {"default", "staging", "production"}),
    ],
)
def test_a_worker_runs_only_the_jobs_of_its_namespace(
    cluster: LocalCluster, named: str, sent_to: str, served: set[str]
) -> None:
    app, ran = Worker(namespace=named), set()
    mail = app.task(name="mail")(lambda: ran.add(current_context().namespace))
    cluster.add_worker(app)
    for namespace in ("default", "staging", "production"):
        cluster.client.create("mail", namespace=namespace)
    cluster.run_until_idle()
    assert (ran, cluster.client.get(mail.send().job_id).namespace) == (served, sent_to)


def test_a_client_that_outlives_a_test_finds_the_next_cluster_empty() -> None:
    with SyncClient(timeout_s=5) as client:
        with LocalCluster():
            ids = [client.create("mail").id for _ in range(10)]
        with LocalCluster():
            assert [*client.list()] == []
            with pytest.raises(JobNotFound):
                client.get(ids[0])


async def test_a_connected_client_leaves_its_node_alone_while_a_cluster_is_open(tmp_path: Path) -> None:
    async with running_api(tmp_path) as api, Client([api.address]) as client:
        await client.create("real")
        with LocalCluster() as cluster:
            await client.create("tested")
            assert [job.handler for job in cluster.jobs()] == ["tested"]
        assert [job.handler async for job in client.list()] == ["real"]


def test_a_closed_cluster_leaves_no_thread_or_file() -> None:
    def open_resources() -> tuple[set[threading.Thread], set[str]]:
        return set(threading.enumerate()), set(os.listdir("/proc/self/fd"))

    threads, files = open_resources()
    with LocalCluster() as cluster:
        cluster.client.create("mail")
        assert len(cluster.jobs()) == 1
    assert open_resources()[0] <= threads
    assert open_resources()[1] <= files


def test_a_wait_for_a_job_that_nobody_runs_ends_with_advice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_module, "LONGEST_WAIT_S", EXPIRING_S)
    with LocalCluster() as cluster, pytest.raises(WaitTimeout, match="run_until_idle"):
        cluster.client.wait_result(cluster.client.create("mail"))


@pytest.mark.usefixtures("cluster")
async def test_a_worker_started_by_the_application_runs_awaited_jobs(app: Worker) -> None:
    @app.task
    async def double(number: int) -> int:
        return 2 * number

    served = asyncio.create_task(app.serve())
    assert await (await double.asend(21)).aresult() == 42
    app.stop()
    await served


async def test_events_are_streamed(app: Worker, cluster: LocalCluster) -> None:
    app.handler("mail")(lambda _context: None)
    cluster.add_worker(app)
    job = cluster.client.create("mail")
    await cluster.arun_until_idle()
    async with Client() as client:
        events = client.watch(from_oldest=True)
        await anext(events)
        assert {event.job_id for event in await anext(events)} == {job.id}
        await events.aclose()
