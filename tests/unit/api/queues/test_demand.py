"""The demand of queues: what workers run, plus what more workers could lease."""

import random
from datetime import timedelta

import pytest

from raftsched.client import InvalidField, JobSpec, LimitScope
from raftsched.state.queries import demand
from tests.soak import seeds
from tests.unit.api.harness import Harness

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


async def test_counting_stops_at_its_bound(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(demand, "MAX_LEASABLE", 3)
    await harness.client.create_many([JobSpec("h")] * 5)
    assert await harness.client.demand("default") == 3


@pytest.mark.parametrize("queues", [(), ("a,b",), ("q",) * 65, (["mail"],)])
async def test_invalid_queues_are_refused(harness: Harness, queues: tuple[str, ...]) -> None:
    with pytest.raises(InvalidField) as refusal:
        await harness.client.demand(*queues)
    assert refusal.value.field.removesuffix("[0]") == "queues"
