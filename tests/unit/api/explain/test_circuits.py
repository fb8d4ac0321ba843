"""Circuit breakers through the client: setting them, and seeing that they are open."""

from pathlib import Path

import pytest

from raftsched.api.metrics import job_families
from raftsched.client import InvalidField, JobSpec, LimitScope, LimitSpec, NodeTooOld
from raftsched.client.async_client import Client
from raftsched.model import levels
from tests.unit.api.support import Api, running_api


async def test_limits_why_and_metrics_show_an_open_breaker(api: Api) -> None:
    async with Client([api.address]) as client:
        assert (await client.put_limit(LimitScope.HANDLER, "*", circuit_breaker=True)).circuit_breaker
        await client.create_many([JobSpec("h", delay=0, tenant="acme")] * 12)
        api.core.fire()
        api.core.fail(api.core.lease(api.core.open_session(), limit=11), permanent=False)
        assert [one.open_circuits async for one in client.limits()] == [1]
        assert "snoozed by an open circuit breaker after a failure (no such host)" in (await client.explain(11)).summary
        assert "breaker of the handler h for the tenant acme has been open" in (await client.explain(12)).summary
        assert (await client.explain_queue("default")).reason == "CIRCUIT_OPEN"
        opened, _ = job_families.circuits(api.core.machine.view(), api.core.machine.queues.limits)
        assert [(one.labels, one.value) for one in opened.samples] == [({"kind": "handler", "name": "h"}, 1)]
        await client.delete_limit(LimitScope.HANDLER, "*")
        assert (await client.explain(12)).reason == "WORKERS_BUSY"


async def test_why_names_the_pace(api: Api) -> None:
    async with Client([api.address]) as client:
        await client.create_many([JobSpec("h", delay=0)] * 101)
        api.core.fire()
        leased = api.core.lease(api.core.open_session(), limit=100)
        api.core.now_ms += 5
        api.core.fail(leased, permanent=False)
        assert (await client.explain(101)).reason == "HANDLER_PACED"
        assert "handler h fail, so it is paced at 100.0 starts a second" in (await client.explain(101)).summary


async def test_ensure_compares_the_option(api: Api) -> None:
    async with Client([api.address]) as client:
        await client.put_limit(LimitScope.QUEUE, "q", concurrency=1)
        spec = LimitSpec(LimitScope.QUEUE, "q", concurrency=1, circuit_breaker=True)
        assert [one.field for one in (await client.ensure_limit(spec)).differences] == ["circuit_breaker"]
        assert not (await client.ensure_limit(spec)).differences


@pytest.mark.parametrize(("scope", "field"), [(LimitScope.HANDLER, "name"), (LimitScope.TENANT, "circuit_breaker")])
async def test_wildcards_take_only_their_own_options(api: Api, scope: LimitScope, field: str) -> None:
    async with Client([api.address]) as client:
        with pytest.raises(InvalidField, match=f"limit.{field}"):
            await client.put_limit(scope, "*", concurrency=1, circuit_breaker=True)


async def test_a_breaker_needs_its_level(tmp_path: Path) -> None:
    async with running_api(tmp_path, level=levels.CIRCUITS - 1) as api, Client([api.address]) as client:
        with pytest.raises(NodeTooOld):
            await client.put_limit(LimitScope.HANDLER, "*", circuit_breaker=True)
        with pytest.raises(NodeTooOld):
            await client.ensure_limit(LimitSpec(LimitScope.HANDLER, "*", circuit_breaker=True))
