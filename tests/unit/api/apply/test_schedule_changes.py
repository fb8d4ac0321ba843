"""When a job changes its schedule or is replaced by a successor, every tick is either run or recorded as skipped."""

import asyncio
from collections.abc import Awaitable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from raftsched.api.schedules import tick_wait
from raftsched.client import Client, JitterMode, JobSpec, Node
from raftsched.internal.v1 import command_pb2
from raftsched.model.schedule import TickBatch
from raftsched.state.commands import schedules
from raftsched.state.results import Result
from raftsched.store import keys, rows
from raftsched.v1 import execution_pb2
from tests.unit.api.apply.support import MINUTE, START, etl, run_all
from tests.unit.api.support import START_MS, Api

INDEX = Node("index", JobSpec("index"), depends_on=["mail"])
END = START + timedelta(days=1)
SERIES = pytest.mark.parametrize(
    "series",
    [
        {"every": MINUTE},
        {"every": MINUTE, "start": START.replace(year=1960)},
        {"every": MINUTE, "start": START - 1_000 * MINUTE},
        {"cron": "* * * * *"},
    ],
)
# The node's clock and the replicated clock, around the tick at 60 s.
CLOCKS = pytest.mark.parametrize(
    "clocks_ms", [(60_100, 59_900), (60_000, 59_999), (59_900, 60_100), (60_100, 60_000), (110_000, 59_900)], ids=str
)


@contextmanager
def clocks(api: Api, node_ms: int, replicated_ms: int) -> Iterator[None]:
    """Makes the node plan by one clock and apply its commands by the other. Both times are offsets from the start."""
    core, apply = api.core, api.core.apply

    def apply_then(command: command_pb2.Command) -> Result:
        core.now_ms = START_MS + replicated_ms
        result = apply(command)
        core.now_ms = START_MS + node_ms
        return result

    core.now_ms = START_MS + node_ms
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(core, "apply", apply_then)
        yield
    core.now_ms = START_MS + replicated_ms


def ticks_s(api: Api) -> list[int]:
    """Runs everything in the next two minutes. Returns the scheduled times of the handler "extract"."""
    return [at_s for after_s in (1, 60) for handler, at_s in run_all(api, after_s) if handler == "extract"]


@SERIES
@CLOCKS
@pytest.mark.parametrize(
    ("more", "changed", "outcome"),
    [([INDEX], {}, "REPLACED"), ([INDEX], {"end": END}, "REPLACED"), ([], {"end": END}, "UPDATED")],
)
async def test_a_changed_workflow_has_each_tick_once(
    api: Api,
    sdk: Client,
    *,
    series: dict[str, Any],
    clocks_ms: tuple[int, int],
    more: list[Node],
    changed: dict[str, Any],
    outcome: str,
) -> None:
    await sdk.ensure_workflow(etl(**series))
    with clocks(api, *clocks_ms):
        assert (await sdk.ensure_workflow(etl(*more, **series, **changed))).outcome == outcome
    assert ticks_s(api) == [60, 120]


@SERIES
@CLOCKS
async def test_an_updated_job_has_each_tick_once(
    api: Api, sdk: Client, series: dict[str, Any], clocks_ms: tuple[int, int]
) -> None:
    job = await sdk.create("extract", **series)
    with clocks(api, *clocks_ms):
        await sdk.update(job.id, end=END)
    assert ticks_s(api) == [60, 120]


@CLOCKS
async def test_a_job_gets_each_tick_of_a_tick_table_that_a_new_job_started(
    api: Api, sdk: Client, clocks_ms: tuple[int, int]
) -> None:
    job = JobSpec("extract", name="report", cron="* * * * *")
    await sdk.ensure_job(job)
    with clocks(api, *clocks_ms):
        await sdk.create("other", cron="* * * * *", end=END)
        await sdk.ensure_job(replace(job, end=END))
    assert ticks_s(api) == [60, 120]


@SERIES
@pytest.mark.parametrize("before", ["one-off", "cancelled"])
async def test_a_workflow_without_an_active_schedule_leaves_its_successor_no_past_tick(
    api: Api, sdk: Client, series: dict[str, Any], before: str
) -> None:
    await sdk.ensure_workflow(etl(run_at=END) if before == "one-off" else etl(**series))
    if before == "cancelled":
        await sdk.cancel_workflow("etl")
    api.core.now_ms += 60_000
    await sdk.ensure_workflow(etl(INDEX, **series))
    assert ticks_s(api) == [120]


def skipped(api: Api, job: int) -> list[tuple[int, int, int]]:
    """The job's skipped ranges: the first tick in seconds since the start, the count and the reason."""
    view = api.core.machine.view()
    found = [(keys.unpack_pair(key), rows.SkippedRow.unpack(value)) for key, value in view.cursor(view.tables.skipped)]
    return [((first_ms - START_MS) // 1000, row.count, row.reason) for (of, first_ms), row in found if of == job]


async def with_leader(api: Api, call: Awaitable[object]) -> None:
    """Acts as the leader whenever the call waits for a new entry: extends a minutely tick table, or else
    stamps jobs.
    """
    core, task, waits = api.core, asyncio.ensure_future(call), api.core.waiting
    while True:
        waits += 1
        waiting = asyncio.ensure_future(core.until_waiting(waits))
        await asyncio.wait([task, waiting], return_when=asyncio.FIRST_COMPLETED)
        if task.done():
            waiting.cancel()
            task.result()
            return
        await waiting
        command = command_pb2.Command(tick=command_pb2.Tick(limit=100))
        for need in core.machine.schedules_to_extend(core.now_ms):
            ticks_ms = range(need.last_tick_ms + 60_000, need.last_tick_ms + 3_000_001, 60_000)
            command.extend_ticks.schedule, command.extend_ticks.after_ms = need.schedule_id, need.last_tick_ms
            command.extend_ticks.ticks_ms.extend(ticks_ms)
            command.extend_ticks.rules.time_zone_database = need.rules.time_zone_database
        await core.submit(command)


@pytest.mark.parametrize("how", ["update", "ensure", "replace", "prune"])
@pytest.mark.parametrize("before", ["waiting", "awaiting ticks", "paused"])
async def test_a_change_after_an_outage_covers_the_ticks_beyond_the_tick_table(
    api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch, how: str, before: str
) -> None:
    monkeypatch.setattr(schedules, "STAMP_AT_ONCE", 0)
    await sdk.apply([etl()], application="shop")
    if before == "paused":
        await sdk.pause(1)
    api.core.now_ms += 120 * 60_000 + 30_000
    if before == "awaiting ticks":
        api.core.fire()
    if how == "update":
        await with_leader(api, sdk.update(1, cron="0 0 * * *"))
    else:
        wanted = {"ensure": [etl(cron="0 0 * * *")], "replace": [etl(INDEX)], "prune": []}[how]
        await with_leader(api, sdk.apply(wanted, application="shop", prune=True))
    ran = [at_s for handler, at_s in run_all(api) if handler == "extract"]
    assert ran == ([] if before == "paused" or how == "prune" else [7_200])
    job = 1
    if (before, how) == ("paused", "replace"):
        # The successor has inherited the pause and its missed ticks.
        job = (await sdk.get_workflow("etl")).id
        await with_leader(api, sdk.resume(job))
        ran = [at_s for handler, at_s in run_all(api) if handler == "extract"]
        assert ran == [7_200]
    assert len(ran) + sum(count for _, count, _ in skipped(api, job)) == 120


async def test_a_change_just_after_the_end_of_a_table_runs_its_last_tick(api: Api, sdk: Client) -> None:
    job = await sdk.create("extract", cron="* * * * *")
    api.core.now_ms += 64 * 60_000 + 30_000
    await with_leader(api, sdk.update(job.id, cron="0 0 * * *"))
    assert run_all(api) == [("extract", 64 * 60)]


async def test_a_schedule_whose_next_tick_cannot_be_found_does_not_block_a_change(
    api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    job = await sdk.create("extract", cron="* * * * *")
    api.core.now_ms += 120 * 60_000
    monkeypatch.setattr(tick_wait, "more_ticks", lambda *_, **__: TickBatch([], False, 0))
    await sdk.update(job.id, cron="0 0 * * *")
    assert api.core.waiting == 0


@pytest.mark.parametrize("series", [{"every": MINUTE}, {"cron": "* * * * *"}])
@pytest.mark.parametrize("is_paused", [False, True])
async def test_a_root_records_the_tick_that_another_root_ran_early_before_a_replacement(
    api: Api, sdk: Client, series: dict[str, Any], is_paused: bool
) -> None:
    early = Node("early", JobSpec("early", jitter=MINUTE / 2, jitter_mode=JitterMode.AROUND, **series))
    await sdk.ensure_workflow(etl(early, **series))
    if is_paused:
        await sdk.pause(1)
    assert run_all(api, 59) == [("early", 60)]
    await sdk.ensure_workflow(etl(early, INDEX, **series))
    if is_paused:
        await sdk.resume_workflow("etl")
    assert ticks_s(api) == [120]
    assert skipped(api, 1) == [(60, 1, execution_pb2.SKIP_REASON_UPDATED)]
