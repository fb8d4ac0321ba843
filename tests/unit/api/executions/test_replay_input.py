"""The payload and content type of a replay."""

from typing import Any

import pytest

from raftsched.client import RetryPolicy
from raftsched.dispatch.worker_messages import lease_message
from tests.unit.api.harness import Harness


async def fail_and_replay(harness: Harness) -> tuple[bytes, str]:
    """Makes the ready execution a dead letter. Returns the input of its replay, which is ready again afterwards."""
    leased = harness.lease_after(seconds=0)
    harness.core.fail(leased)
    await harness.client.replay(list(leased.executions))
    session = harness.core.open_session()
    replay = harness.core.lease(session)
    harness.core.close_session(session)
    return replay.payloads[0], lease_message(replay)[0].lease_batch.kinds[0].content_type


async def start(harness: Harness, cause: str, **trigger: Any) -> int:
    job = await harness.create(payload="bad", cron="0 * * * *", retry=RetryPolicy(max_attempts=9))
    if cause == "trigger":
        await harness.client.trigger(job, **trigger)
    else:
        harness.fire_after(hours=1)
    return job


@pytest.mark.parametrize("cause", ["schedule", "trigger"])
async def test_a_replay_takes_a_payload_that_was_corrected_before_the_failure(harness: Harness, cause: str) -> None:
    job = await start(harness, cause)
    for number in (1, 2):
        await harness.client.update(job, payload=[number])
        assert await fail_and_replay(harness) == (b"[%d]" % number, "application/json")


async def test_a_payload_of_a_trigger_outlives_updates_and_replays(harness: Harness) -> None:
    job = await start(harness, "trigger", payload="mine")
    for number in (1, 2):
        await harness.client.update(job, payload=[number])
        assert await fail_and_replay(harness) == (b"mine", "text/plain; charset=utf-8")
