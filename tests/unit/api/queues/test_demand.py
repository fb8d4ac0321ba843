"""The demand of queues: what workers run, plus what more workers could lease, or what they have run recently."""

import random
from datetime import timedelta
from pathlib import Path

import pytest

from raftsched.client import Client, InvalidField, JobSpec, LimitScope
from raftsched.state.queries import demand
from tests.soak import seeds
from tests.unit.api.harness import Harness
from tests.unit.api.queues.support import timings_loop
from tests.unit.api.support import running_api

QUEUES = ("default", "mail")


async def test_demand_counts_due_ready_and_running_work(harness: Harness) -> None:
    client, core = harness.client, harness.core
    assert await client.demand("unknown") == 0
    await client.create_many([JobSpec("h")] * 5 + [JobSpec("h", queue="mail"), JobSpec("h", delay=timedelta(hours=1))])
    assert await client.demand("default") == 5
    core.fire()
    leased = core.lease(core.open_session(), limit=2)
    assert await client.demand("default", "mail", "default", "unknown") == 6
    await client.pause_queue("default")
    assert await client.demand("default") == 2
    core.fail(leased, permanent=False)
    assert await client.demand("default") == 0
    await client.resume_queue("default")
    assert await client.demand("default") == 3


@pytest.mark.parametrize("scope", [LimitScope.QUEUE, LimitScope.TENANT, LimitScope.HANDLER, "key"])
@pytest.mark.parametrize("seed", seeds(1, 3))
async def test_demand_is_what_an_unbounded_worker_gets(harness: Harness, scope: LimitScope | str, seed: int) -> None:
    client, core, rng = harness.client, harness.core, random.Random(seed)

    def job() -> JobSpec:
        key = {"concurrency_key": rng.choice("abc"), "concurrency_limit": 2} if scope == "key" else {}
        handler, queue, tenant = rng.choices(QUEUES, k=3)
        return JobSpec(handler, queue=queue, tenant=tenant, priority=rng.randrange(2), **key)

    if isinstance(scope, LimitScope):
        await client.put_limit(scope, "default", concurrency=rng.randint(1, 9))
        await client.put_limit(scope, "mail", rate_per_s=1, burst=rng.randint(1, 9))
    session = core.open_session(queues=QUEUES)
    for _ in range(4):
        await client.create_many([job() for _ in range(rng.randint(1, 20))])
        harness.advance(seconds=rng.randrange(3))
        expected = await client.demand(*QUEUES)
        core.fire()
        assert await client.demand(*QUEUES) == expected
        core.lease(session, QUEUES)
        assert sum([queue.running async for queue in client.queues()]) == expected == await client.demand(*QUEUES)


async def run_jobs(harness: Harness, count: int = 1, run_s: int = 0) -> None:
    await harness.client.create_many([JobSpec("h")] * count)
    leased, started_ms = harness.lease_after(seconds=0), harness.core.now_ms
    harness.advance(seconds=run_s)
    harness.core.succeed(leased, started_ms=started_ms)


@pytest.mark.parametrize("gap_s", [1, 90, 299])
async def test_a_trickle_has_a_demand_until_it_ends(harness: Harness, gap_s: int) -> None:
    for _ in range(8):
        await run_jobs(harness)
        harness.advance(seconds=gap_s)
        assert await harness.client.demand(*QUEUES) == 1
        assert await harness.client.demand("mail") == 0
    harness.advance(seconds=305 - gap_s)
    assert await harness.client.demand(*QUEUES) == 0


async def test_a_busy_queue_keeps_its_mean_between_bursts_unless_it_is_paused(harness: Harness) -> None:
    loop = timings_loop(harness.core)
    for minute in range(17):
        await run_jobs(harness, 100, run_s=6)
        loop.poll(60 * minute, is_draining=False)
        harness.advance(seconds=54)
        assert minute < 5 or await harness.client.demand("default") == 10
    await harness.client.pause_queue("default")
    assert await harness.client.demand("default") == 0


async def test_the_end_of_long_jobs_does_not_raise_the_demand(harness: Harness) -> None:
    await run_jobs(harness, 4, run_s=7_200)
    timings_loop(harness.core).poll(0, is_draining=False)
    assert await harness.client.demand("default") == 4


async def test_failing_jobs_are_work(tmp_path: Path) -> None:
    async with running_api(tmp_path) as api, Client([api.address]) as client:
        await client.create("h")
        api.core.fire()
        api.core.fail(api.core.lease(api.core.open_session()))
        assert await client.demand("default") == 1


async def test_a_restarted_node_knows_the_demand(tmp_path: Path) -> None:
    async with running_api(tmp_path) as api, Client([api.address]) as client:
        await client.create("h")
        api.core.fire()
        api.core.succeed(api.core.lease(api.core.open_session()))
        api.core.machine.commit()
    async with running_api(tmp_path) as api, Client([api.address]) as client:
        assert await client.demand("default") == 1
        api.core.now_ms += 15 * 60_000
        assert await client.demand("default") == 0


async def test_counting_stops_at_its_bound(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(demand, "MAX_LEASABLE", 3)
    await harness.client.create_many([JobSpec("h")] * 5)
    assert await harness.client.demand("default") == 3


@pytest.mark.parametrize("queues", [(), ("a,b",), ("q",) * 65, (["mail"],)])
async def test_invalid_queues_are_refused(harness: Harness, queues: tuple[str, ...]) -> None:
    with pytest.raises(InvalidField) as refusal:
        await harness.client.demand(*queues)
    assert refusal.value.field.removesuffix("[0]") == "queues"
