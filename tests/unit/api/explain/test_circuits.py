"""Paces and circuit breakers through the client: setting them, seeing that they are open, and closing them."""

from pathlib import Path

import pytest

from raftsched.api.metrics import job_families
from raftsched.client import InvalidField, LimitScope, LimitSpec
from raftsched.client.async_client import Client
from tests.unit.api.explain.support import checked, fail_all_but_one
from tests.unit.api.support import Api, running_api


async def test_limits_why_and_metrics_show_an_open_breaker(api: Api) -> None:
    async with Client([api.address]) as client:
        assert (await client.put_limit(LimitScope.HANDLER, "*", circuit_breaker=True)).circuit_breaker
        await fail_all_but_one(api, client, 26, tenant="acme")
        assert [(one.open_circuits, one.open_handlers) async for one in client.limits()] == [(1, ("h",))]
        assert "snoozed by an open circuit breaker after a failure (no such host)" in (await client.explain(26)).summary
        why = checked(await client.explain(27), "CIRCUIT_OPEN", "of the handler h for the tenant acme has been open")
        assert why.command == "raftsched circuit close handler h"
        assert (await client.explain_queue("default")).reason == "CIRCUIT_OPEN"
        opened, _ = job_families.circuits(api.core.machine.view(), api.core.machine.queues.limits)
        assert [(one.labels, one.value) for one in opened.samples] == [({"kind": "handler", "name": "h"}, 1)]
        await client.delete_limit(LimitScope.HANDLER, "*")
        assert (await client.explain(27)).reason == "WORKERS_BUSY"


async def test_why_and_health_name_a_pace(tmp_path: Path) -> None:
    async with running_api(tmp_path) as api, Client([api.address]) as client:
        await fail_all_but_one(api, client, 100)
        why = checked(await client.explain(101), "HANDLER_PACED", "the handler h is paced")
        paced = (await client.health(linearizable=True)).problems[0]
        assert (paced.kind, paced.severe, paced.handler, paced.error) == ("HANDLER_PACED", False, "h", "no such host")
        assert why.command == paced.command == "raftsched circuit close handler h"


async def test_a_pace_comes_first_with_its_namespace_unless_not_even_probes_start(api: Api) -> None:
    async with Client([api.address]) as client, Client([api.address], namespace="staging") as staging:
        await fail_all_but_one(api, staging, 100)
        await client.create("other", delay=0, priority=9)
        api.core.fire()
        checked(await client.explain_queue("default"), "HANDLER_PACED WORKERS_BUSY", "h in the namespace staging")
        await client.pause_queue("default")
        checked(await staging.explain(101), "QUEUE_PAUSED HANDLER_PACED")


async def test_closing_ends_a_pace_once_for_each_request_and_is_audited(api: Api) -> None:
    async with Client([api.address]) as client:
        await fail_all_but_one(api, client, 100)
        assert await client.close_circuits(handler="other") == 0
        assert [await client.close_circuits(handler="h", request_id="r") for _ in range(2)] == [1, None]
        assert (await client.explain(101)).reason == "WORKERS_BUSY"
        assert ("circuit.close", "h") in [(one.action, one.name) async for one in client.audit()]


@pytest.mark.parametrize(
    "names", [{}, {"handler": "h", "queue": "q"}, {"handler": "*"}, {"queue": "a b"}, {"worker": "w" * 201}]
)
async def test_closing_needs_one_valid_name(api: Api, names: dict[str, str]) -> None:
    async with Client([api.address]) as client:
        with pytest.raises(InvalidField) as refusal:
            await client.close_circuits(**names)
        assert refusal.value.field == next(iter(names), "handler")


async def test_only_a_handler_without_a_breaker_ignores_streaks(api: Api) -> None:
    async with Client([api.address]) as client:
        for scope, has_breaker in ((LimitScope.QUEUE, False), (LimitScope.HANDLER, True)):
            with pytest.raises(InvalidField, match="ignore_streaks"):
                await client.put_limit(scope, "h", ignore_streaks=True, circuit_breaker=has_breaker)
        assert (await client.put_limit(LimitScope.HANDLER, "*", ignore_streaks=True)).ignore_streaks
        await fail_all_but_one(api, client, 100)
        assert (await client.explain(101)).reason == "WORKERS_BUSY"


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
