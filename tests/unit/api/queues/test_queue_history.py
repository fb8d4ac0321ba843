"""The history and the outlook of a queue, through the client."""

from datetime import timedelta
from pathlib import Path

import pytest

from raftsched.api.calls import level_wait
from raftsched.client import Client, JobSpec, NodeTooOld, QueueNotFound, QueueOutlook
from raftsched.dispatch.pending import OnResult
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model import levels
from raftsched.node.timings_loop import EVERY_S, TimingsLoop
from raftsched.state.queries import upcoming
from tests.unit.api.harness import Desk
from tests.unit.api.support import LocalCore, running_api


def pump_of(core: LocalCore) -> TimingsLoop:
    def submit(command: Command, ops: int, on_result: OnResult, *, timeout_s: float = 5.0) -> None:
        assert ops > 0 < timeout_s
        on_result(core.apply(command))

    return TimingsLoop(core.machine, submit, first_batch=1)


async def test_a_history_has_outcomes_waits_and_durations(desk: Desk) -> None:
    began, pump = desk.now, pump_of(desk.core)
    assert await desk.client.queue_history("default") == []
    for waits_s, runs_s in ((2, 1), (6, 5)):
        await desk.create()
        leased = desk.lease_after(seconds=waits_s)
        desk.core.started(leased)
        desk.advance(seconds=runs_s)
        desk.core.succeed(leased, started_ms=desk.core.now_ms - runs_s * 1000)
    desk.advance(minutes=20)
    await desk.create()
    desk.core.fail(desk.lease_after(seconds=0))
    pump.step(0, is_draining=False)

    first, idle, last = await desk.client.queue_history("default", linearizable=True)
    assert (first.start_time, first.length, first.succeeded, first.failed) == (began, timedelta(minutes=10), 2, 0)
    spans = first.mean_wait, first.longest_wait, first.mean_duration, first.longest_duration
    assert spans == tuple(timedelta(seconds=seconds) for seconds in (4, 6, 3, 5))
    assert (idle.succeeded, idle.mean_wait, idle.longest_duration) == (0, None, None)
    assert (last.succeeded, last.failed, last.mean_wait) == (0, 1, timedelta(0))
    with pytest.raises(QueueNotFound):
        await desk.client.queue_history("unknown")


async def test_timings_are_proposed_rarely_and_never_when_idle(desk: Desk) -> None:
    pump = pump_of(desk.core)

    async def proposals(now_s: float, *, works: bool = True, is_draining: bool = False) -> int:
        if works:
            await desk.create()
            desk.core.succeed(desk.lease_after(seconds=0))
        before = desk.core.machine.applied_index
        pump.step(now_s, is_draining=is_draining)
        return desk.core.machine.applied_index - before

    assert [await proposals(now_s) for now_s in (0, 1, EVERY_S)] == [1, 0, 1]
    assert await proposals(EVERY_S + 1, is_draining=True) == 1
    assert await proposals(100, works=False) == 0


async def test_a_history_needs_level_3(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(level_wait, "_PATIENCE_S", 0)
    async with running_api(tmp_path, level=levels.LEVEL_2) as api, Client([api.address]) as client:
        desk = Desk(client, api.core)
        await desk.create()
        api.core.succeed(desk.lease_after(seconds=0))
        before = api.core.machine.applied_index
        pump_of(api.core).step(0, is_draining=False)
        assert (api.core.machine.applied_index, bool(api.core.machine.tally.timings)) == (before, False)
        with pytest.raises(NodeTooOld):
            await client.queue_history("default")


async def test_an_outlook_counts_retries_and_scheduled_jobs(desk: Desk, monkeypatch: pytest.MonkeyPatch) -> None:
    client = desk.client
    await client.create_many([JobSpec("h")] * 3)
    desk.core.fail(desk.lease_after(seconds=0), permanent=False)
    await client.create_many([JobSpec("h", delay=timedelta(hours=1))] * 700)
    await desk.create(cron="0 3 * * *")
    await desk.create(queue="mail", delay=timedelta(hours=1))
    await desk.create()
    assert await client.queue_outlook("default") == QueueOutlook(
        retrying=3, scheduled=701, retrying_is_partial=False, scheduled_is_partial=False
    )
    mail = await client.queue_outlook("mail")
    assert (mail.retrying, mail.scheduled) == (0, 1)

    monkeypatch.setattr(upcoming, "MAX_WORK", 8)
    partial = await client.queue_outlook("default")
    assert (partial.retrying_is_partial, partial.scheduled_is_partial) == (True, True)
    assert partial.scheduled < 701
