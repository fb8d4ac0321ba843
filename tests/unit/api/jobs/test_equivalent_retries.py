"""Jobs that run now or after a delay, and retries of their requests."""

import dataclasses
from datetime import timedelta
from typing import Any

import pytest

from raftsched.client import Client, IdempotencyConflict, InvalidField, Job, JobSpec, Node
from raftsched.internal.v1.command_pb2 import Command
from raftsched.state.results import Result
from tests.unit.api.jobs.create_forms import FORMS, HOUR
from tests.unit.api.support import Api


def as_returned(job: Job) -> JobSpec:
    names = {field.name for field in dataclasses.fields(JobSpec)} - {
        "delay",
        "name",
        "if_waiting",
        "if_running",
        "max_delay",
    }
    return JobSpec(**{name: getattr(job, name) for name in names})


async def test_a_job_runs_now_or_after_its_delay_by_the_clusters_clock(api: Api) -> None:
    async with Client([api.address]) as client:
        now = await client.create("h")
        assert now.run_at is not None
        assert now.run_at == now.create_time
        for delay in (HOUR, 3600):
            assert (await client.create("h", delay=delay)).run_at == now.run_at + HOUR
        series = await client.create("h", every=HOUR, start=2 * HOUR, end=5 * HOUR)
        assert (series.next_run_time, series.end) == (now.run_at + 2 * HOUR, now.run_at + 5 * HOUR)


@pytest.mark.parametrize("spec", FORMS)
async def test_a_retry_returns_the_same_jobs_with_the_original_or_the_resolved_times(api: Api, spec: JobSpec) -> None:
    async def create(client: Client, job: JobSpec) -> list[int]:
        nodes = [Node("a", job), Node("b", job), Node("c", JobSpec("h"), depends_on=["b", "a"])]
        return [
            (await client.create_spec(job, request_id="one")).id,
            *await client.create_many([job, job], request_id="many"),
            *(await client.create_workflow(nodes, request_id="workflow")).job_ids.values(),
        ]

    async with Client([api.address]) as client, Client([api.address]) as other:
        ids = await create(client, spec)
        first = await client.get(ids[0])
        for passed_ms in (1_234, 86_400_000):
            api.core.now_ms += passed_ms
            api.core.fire()
            assert await create(other, spec) == ids
            assert await create(other, as_returned(first)) == ids
        if first.every:
            assert await create(other, dataclasses.replace(as_returned(first), start=first.next_run_time)) == ids


async def test_a_delay_is_recognized_although_the_job_was_created_a_moment_later(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply = api.core.apply

    def apply_later(command: Command) -> Result:
        api.core.now_ms += 30
        return apply(command)

    monkeypatch.setattr(api.core, "apply", apply_later)
    async with Client([api.address]) as client:
        first = await client.create("h", delay=5, request_id="r")
        assert first.run_at == first.create_time + timedelta(milliseconds=4_970)
        assert (await client.create("h", delay=5, retry=first.retry, request_id="r")).id == first.id
        for delay in (4, 6):
            with pytest.raises(IdempotencyConflict):
                await client.create("h", delay=delay, retry=first.retry, request_id="r")


@pytest.mark.parametrize("other", [{}, {"delay": 6}, {"delay": 4}, {"delay": 5, "queue": "q"}, {"every": HOUR}])
async def test_a_different_delay_is_a_different_request(api: Api, other: dict[str, Any]) -> None:
    async with Client([api.address]) as client:
        await client.create("h", delay=5, request_id="r")
        with pytest.raises(IdempotencyConflict):
            await client.create("h", request_id="r", **other)


@pytest.mark.parametrize("delay", [-1, -HOUR, float("nan"), 1e30, "5m", True])
async def test_an_invalid_delay_is_refused(api: Api, delay: Any) -> None:
    async with Client([api.address]) as client:
        with pytest.raises(InvalidField, match=r"job\.delay: .* is not a timedelta or a number of seconds"):
            await client.create("h", delay=delay)
