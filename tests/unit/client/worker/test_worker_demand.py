"""A worker requests only executions that it has handlers for and can start soon."""

import asyncio
import time
from collections.abc import AsyncIterator

import pytest

from raftsched.client import Context, Worker
from raftsched.client.worker import credit, stalls
from tests.unit.client.conftest import WorkerClock
from tests.unit.client.scripted_cluster import ScriptedCluster, serving


class Setup:
    """A worker with one slot. Its handler "long" returns when a test releases `may_end`."""

    def __init__(self, cluster: ScriptedCluster) -> None:
        self.cluster = cluster
        self.worker = Worker(cluster.addresses, concurrency=1)
        self.may_end = asyncio.Semaphore(0)
        self.worker.handler("short")(self.short)
        self.worker.handler("long")(self.long)

    async def short(self, _context: Context, _payload: bytes) -> None: ...

    async def long(self, _context: Context, _payload: bytes) -> None:
        await self.may_end.acquire()

    @property
    def unused_credit(self) -> int:
        return sum(max(0, connection.credit - connection.sent) for connection in self.cluster.connections)

    async def burst(self) -> None:
        entries = self.cluster.add("short", 200)
        await self.cluster.until(lambda: self.cluster.states(entries) == {"SUCCEEDED"})


@pytest.fixture
async def setup(monkeypatch: pytest.MonkeyPatch, clock: WorkerClock) -> AsyncIterator[Setup]:  # noqa: ARG001
    monkeypatch.setattr(stalls, "_MIN_CHECK_INTERVAL_S", 0.005)
    async with ScriptedCluster() as cluster:
        setup = Setup(cluster)
        async with serving(setup.worker):
            await cluster.until(lambda: setup.unused_credit)
            yield setup
            setup.worker.stop()


async def test_a_stalled_worker_withdraws_its_credit_and_releases_waiting_executions(setup: Setup) -> None:
    cluster = setup.cluster
    await setup.burst()
    cluster.nodes[0].idle = True
    long, short = *cluster.add("long"), *cluster.add("short")
    cluster.lease_to(cluster.connections[0], [long, short])
    cluster.nodes[0].idle = False
    await cluster.until(lambda: cluster.released)
    assert (cluster.released, short.state, setup.unused_credit) == ([short.id], "PENDING", 0)
    setup.may_end.release()
    await cluster.until(lambda: short.state == "SUCCEEDED")


async def test_the_credit_of_a_burst_is_withdrawn_afterwards(setup: Setup, monkeypatch: pytest.MonkeyPatch) -> None:
    await setup.burst()
    monkeypatch.setattr(credit, "_BURST_OVER_S", 0.0)
    await setup.cluster.until(lambda: any(grant.withdraw for grant in setup.cluster.all_messages("credit")))
    await setup.cluster.until(lambda: 1 <= setup.unused_credit <= 2)


async def test_prefetched_work_is_kept_for_three_mean_handler_times(setup: Setup, clock: WorkerClock) -> None:
    cluster = setup.cluster
    cluster.nodes[0].idle = True
    first, second, third = cluster.add("long", 3)
    cluster.lease_to(cluster.connections[0], [first, second])
    await cluster.until(lambda: cluster.released)
    clock.now_s += 0.1
    setup.may_end.release()
    await cluster.until(lambda: first.state == "SUCCEEDED")
    began_s = time.monotonic()
    cluster.lease_to(cluster.connections[0], [second, third])
    await cluster.until(lambda: cluster.released == [second.id, third.id])
    assert time.monotonic() - began_s > 0.29


async def test_hello_names_the_handlers_also_those_registered_later(setup: Setup) -> None:
    setup.worker.handler("late")(setup.short)
    await setup.cluster.until(lambda: len(setup.cluster.all_messages("hello")) == 2)
    named = [(hello.session, list(hello.handlers)) for hello in setup.cluster.all_messages("hello")]
    assert named == [(0, ["long", "short"]), (1, ["late", "long", "short"])]
