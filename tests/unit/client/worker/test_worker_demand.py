"""A worker requests only executions that it has handlers for and can start soon."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from raftsched.client import Context, Worker
from raftsched.client.worker import stalls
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

    @property
    def stall_checks(self) -> int:
        """The number of consecutive checks that found the worker stalled."""
        return self.worker._link._stalls._checks

    async def burst(self) -> None:
        entries = self.cluster.add("short", 200)
        await self.cluster.until(lambda: self.cluster.states(entries) == {"SUCCEEDED"})


@pytest.fixture
async def setup(monkeypatch: pytest.MonkeyPatch, clock: WorkerClock) -> AsyncIterator[Setup]:  # noqa: ARG001
    monkeypatch.setattr(stalls, "_CHECK_INTERVAL_S", 0.005)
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


async def test_the_credit_of_a_burst_is_withdrawn_afterwards(setup: Setup) -> None:
    await setup.burst()
    await setup.cluster.until(lambda: any(credit.withdraw for credit in setup.cluster.all_messages("credit")))
    await setup.cluster.until(lambda: 1 <= setup.unused_credit <= 2)


async def test_prefetched_work_is_kept_through_a_stall_of_the_usual_length(setup: Setup, clock: WorkerClock) -> None:
    cluster = setup.cluster
    cluster.nodes[0].idle = True
    first, second, third = cluster.add("long", 3)
    cluster.lease_to(cluster.connections[0], [first, second])
    await cluster.until(lambda: cluster.released)
    clock.now_s += 0.1
    setup.may_end.release()
    await cluster.until(lambda: first.state == "SUCCEEDED")
    cluster.lease_to(cluster.connections[0], [second, third])
    await cluster.until(lambda: setup.stall_checks >= 20 or len(cluster.released) > 1)
    assert cluster.released == [second.id]
    await cluster.until(lambda: clock.advance() and cluster.released == [second.id, third.id])


async def test_hello_names_the_handlers_also_those_registered_later(setup: Setup) -> None:
    setup.worker.handler("late")(setup.short)
    await setup.cluster.until(lambda: len(setup.cluster.all_messages("hello")) == 2)
    named = [(hello.session, list(hello.handlers)) for hello in setup.cluster.all_messages("hello")]
    assert named == [(0, ["long", "short"]), (1, ["late", "long", "short"])]
