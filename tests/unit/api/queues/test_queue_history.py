"""The history and the outlook of a queue, through the client."""

from datetime import timedelta

import pytest

from raftsched.client import JobSpec, QueueNotFound, QueueOutlook
from raftsched.node.timings_loop import EVERY_S
from raftsched.state.queries import queues as queue_queries
from tests.unit.api.harness import Harness
from tests.unit.api.queues.support import timings_loop


async def test_a_history_has_outcomes_waits_and_durations(harness: Harness) -> None:
    began, loop = harness.now, timings_loop(harness.core)
    assert await harness.client.queue_history("default") == []
    for waits_s, runs_s in ((2, 1), (6, 5)):
        await harness.create()
        leased = harness.lease_after(seconds=waits_s)
        harness.core.started(leased)
        harness.advance(seconds=runs_s)
        harness.core.succeed(leased, started_ms=harness.core.now_ms - runs_s * 1000)
    harness.advance(minutes=20)
    await harness.create()
    harness.core.fail(harness.lease_after(seconds=0))
    loop.poll(0, is_draining=False)

    first, idle, last = await harness.client.queue_history("default", linearizable=True)
    assert (first.start_time, first.length, first.succeeded, first.failed) == (began, timedelta(minutes=10), 2, 0)
    spans = first.mean_wait, first.longest_wait, first.mean_duration, first.longest_duration
    assert spans == tuple(timedelta(seconds=seconds) for seconds in (4, 6, 3, 5))
    assert (idle.succeeded, idle.mean_wait, idle.longest_duration) == (0, None, None)
    assert (last.succeeded, last.failed, last.mean_wait) == (0, 1, timedelta(0))
    with pytest.raises(QueueNotFound):
        await harness.client.queue_history("unknown")


async def test_timings_are_proposed_rarely_and_never_when_idle(harness: Harness) -> None:
    loop = timings_loop(harness.core)

    async def proposals(now_s: float, *, works: bool = True, is_draining: bool = False) -> int:
        if works:
            await harness.create()
            harness.core.succeed(harness.lease_after(seconds=0))
        before = harness.core.machine.applied_index
        loop.poll(now_s, is_draining=is_draining)
        return harness.core.machine.applied_index - before

    assert [await proposals(now_s) for now_s in (0, 1, EVERY_S)] == [1, 0, 1]
    assert await proposals(EVERY_S + 1, is_draining=True) == 1
    assert await proposals(100, works=False) == 0


async def test_an_outlook_counts_retries_and_scheduled_jobs(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    client = harness.client
    await client.create_many([JobSpec("h")] * 3)
    harness.core.fail(harness.lease_after(seconds=0), permanent=False)
    await client.create_many([JobSpec("h", delay=timedelta(hours=1))] * 700)
    await harness.create(cron="0 3 * * *")
    await harness.create(queue="mail", delay=timedelta(hours=1))
    await harness.create()
    assert await client.queue_outlook("default") == QueueOutlook(
        retrying=3, scheduled=701, retrying_is_partial=False, scheduled_is_partial=False
    )
    mail = await client.queue_outlook("mail")
    assert (mail.retrying, mail.scheduled) == (0, 1)

    monkeypatch.setattr(queue_queries, "MAX_COUNT_WORK", 8)
    partial = await client.queue_outlook("default")
    assert (partial.retrying_is_partial, partial.scheduled_is_partial) == (True, True)
    assert partial.scheduled < 701
