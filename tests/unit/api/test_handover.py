"""A job that changes its schedule, or hands it to a successor, keeps every tick whatever the node's clock says."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from raftsched.client import Client, JobSpec, Node
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Result
from tests.unit.api.ensure_support import MINUTE, START, etl, run_all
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
    """The node plans by one clock, and its commands apply by the other. Both count from the start."""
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
    """Works through the next two minutes. Returns the scheduled times of the handler "extract"."""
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
async def test_a_job_has_each_tick_of_a_table_that_a_new_job_began(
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
async def test_a_workflow_without_a_running_series_leaves_its_successor_no_past_tick(
    api: Api, sdk: Client, series: dict[str, Any], before: str
) -> None:
    await sdk.ensure_workflow(etl(run_at=END) if before == "one-off" else etl(**series))
    if before == "cancelled":
        await sdk.cancel_workflow("etl")
    api.core.now_ms += 60_000
    await sdk.ensure_workflow(etl(INDEX, **series))
    assert ticks_s(api) == [120]
