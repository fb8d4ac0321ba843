"""A name also refers to the runs of jobs that were replaced or pruned before the cluster reached level 3."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftsched.client import Client, JobSpec, Node
from raftsched.internal.v1 import command_pb2
from tests.unit.api.apply.support import downstream, etl, lease, outcomes, run_all
from tests.unit.api.support import Api, running_api


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    async with running_api(tmp_path, level=2) as api:
        yield api


@pytest.fixture
async def sdk(api: Api) -> AsyncIterator[Client]:
    async with Client([api.address]) as client:
        yield client


def rise(api: Api) -> None:
    api.core.apply(command_pb2.Command(set_level=command_pb2.SetLevel(level=3)))


@pytest.mark.parametrize("verb", ["cancel", "pause"])
@pytest.mark.parametrize("is_pruned", [False, True])
async def test_a_workflows_name_reaches_the_old_run(api: Api, sdk: Client, is_pruned: bool, verb: str) -> None:
    await outcomes(sdk, [etl()])
    running = lease(api, 60)
    await outcomes(sdk, [] if is_pruned else [etl(Node("more", JobSpec("more"), depends_on=["load"]))])
    rise(api)
    await getattr(sdk, f"{verb}_workflow")("etl")
    api.core.succeed(running)
    assert run_all(api) == []
    if verb == "pause" and not is_pruned:
        await sdk.resume_workflow("etl")
        assert run_all(api) == [("load", 60), ("mail", 60)]
    assert (await sdk.get(1)).state == "CANCELLED"


async def test_a_jobs_name_reaches_the_old_retry(api: Api, sdk: Client) -> None:
    upstream = JobSpec("up", name="up", cron="@yearly")
    await outcomes(sdk, [JobSpec("a", name="a", cron="* * * * *"), upstream])
    api.core.fail(lease(api, 60), permanent=False)
    await outcomes(sdk, [downstream("a", "up"), upstream])
    rise(api)
    await sdk.cancel("a")
    assert run_all(api, 30) == []
