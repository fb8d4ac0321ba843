"""The payload and content type of a replay."""

from typing import Any

import pytest

from raftsched.client import RetryPolicy
from raftsched.dispatch.lease_encoding import lease_batch
from tests.unit.api.harness import Desk


async def fail_and_replay(desk: Desk) -> tuple[bytes, str]:
    """Makes the ready execution a dead letter. Returns the input of its replay, which is ready again afterwards."""
    leased = desk.lease_after(seconds=0)
    desk.core.fail(leased)
    await desk.client.replay(list(leased.executions))
    session = desk.core.open_session()
    replay = desk.core.lease(session)
    desk.core.close_session(session)
    return replay.payloads[0], lease_batch(replay).kinds[0].content_type


async def start(desk: Desk, cause: str, **trigger: Any) -> int:
    job = await desk.create(payload="bad", cron="0 * * * *", retry=RetryPolicy(max_attempts=9))
    if cause == "trigger":
        await desk.client.trigger(job, **trigger)
    else:
        desk.fire_after(hours=1)
    return job


@pytest.mark.parametrize("cause", ["schedule", "trigger"])
async def test_a_replay_takes_a_payload_that_was_corrected_before_the_failure(desk: Desk, cause: str) -> None:
    job = await start(desk, cause)
    for number in (1, 2):
        await desk.client.update(job, payload=[number])
        assert await fail_and_replay(desk) == (b"[%d]" % number, "application/json")


async def test_a_payload_of_a_trigger_outlives_updates_and_replays(desk: Desk) -> None:
    job = await start(desk, "trigger", payload="mine")
    for number in (1, 2):
        await desk.client.update(job, payload=[number])
        assert await fail_and_replay(desk) == (b"mine", "text/plain; charset=utf-8")
