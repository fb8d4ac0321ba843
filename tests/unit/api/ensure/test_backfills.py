"""A backfill is work that its job still owes: deployments, commands by name and `why` all reckon with it."""

from dataclasses import replace

import pytest

from raftsched.client import Client, JobSpec
from raftsched.internal.v1 import command_pb2
from tests.unit.api.ensure.ensure_support import MINUTE, START, outcomes, run_all
from tests.unit.api.support import Api

YEARLY = JobSpec("a", name="a", cron="@yearly")
YEAR = 365 * 24 * 60 * MINUTE


async def begin(sdk: Client, priority: int = 0) -> None:
    """Gives job 1 a backfill of three runs."""
    await sdk.create_backfill(1, START - 3 * YEAR, START, priority=priority)


def handlers_run(api: Api) -> list[str]:
    ran = []
    for _ in range(6):
        api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
        ran += run_all(api, 2)
    return [handler for handler, _ in ran]


@pytest.mark.parametrize("priority", [0, 3])
async def test_a_backfill_follows_an_update_but_keeps_its_priority(api: Api, sdk: Client, priority: int) -> None:
    await outcomes(sdk, [YEARLY])
    await begin(sdk, priority)
    await outcomes(sdk, [replace(YEARLY, handler="new", priority=8, concurrency_key="db")])
    assert handlers_run(api) == ["new"] * 3
    settings = api.core.machine.profile(api.core.machine.view().state().profiles)
    assert (settings.handler, settings.priority, settings.concurrency_key) == ("new", priority, "db")
