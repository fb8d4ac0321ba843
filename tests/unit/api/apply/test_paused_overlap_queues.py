"""The overlap queue of a COMPLETED or replaced job is suspended while the job, its workflow or its
successor is paused.
"""

from dataclasses import replace
from typing import Any

import pytest

from raftsched.client import BulkKind, Client, JobSpec, Node, OverlapPolicy, WorkflowSpec
from raftsched.state.queries.overdue import OverdueSearch
from raftsched.state.results import Leased
from raftsched.store import keys
from raftsched.store.jobs import job_table
from raftsched.v1.alert_pb2 import ALERT_KIND_NEVER_STARTED
from tests.unit.api.apply.support import MINUTE, START, downstream, etl, lease, outcomes, run_all
from tests.unit.api.bulk.bulk_leader import Leader
from tests.unit.api.support import Api

QUEUEING: dict[str, Any] = {"cron": "* * * * *", "overlap": OverlapPolicy.QUEUE, "overlap_limit": 5}
MORE = Node("more", JobSpec("more"), depends_on=["load"])
QUEUED = [("extract", 120), ("extract", 180)]


def fill_queue(api: Api) -> Leased:
    """Starts a run, and queues two more ticks behind it. Returns that run."""
    first, *_ = [lease(api, 60) for _ in range(3)]
    return first


def extracts(api: Api, after_s: int = 0) -> list[tuple[str, int]]:
    return [one for one in run_all(api, after_s) if one[0] == "extract"]


@pytest.mark.parametrize("way", ["workflow", "advice", "filter"])
@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_workflow_pause_suspends_the_overlap_queue(api: Api, sdk: Client, is_replaced: bool, way: str) -> None:
    await outcomes(sdk, [etl(**QUEUEING, max_runs=3 + is_replaced)])
    running = fill_queue(api)
    if is_replaced:
        await outcomes(sdk, [etl(MORE, **QUEUEING)])
    await sdk.pause_workflow("etl")
    api.core.succeed(running)
    assert run_all(api) == []
    if way == "workflow":
        await sdk.resume_workflow("etl")
    elif way == "advice":
        explanation = await sdk.explain(1)
        assert "raftsched job resume 1" in [one.command for one in (explanation, *explanation.also)]
        await sdk.resume(1)
    else:
        await sdk.create_bulk_action(BulkKind.RESUME_JOBS, handler="extract")
        assert Leader(api).poll()
    assert extracts(api) == QUEUED


async def test_the_paused_queue_runs_before_the_ticks_of_the_successor(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [etl(**QUEUEING)])
    running = fill_queue(api)
    await outcomes(sdk, [etl(MORE, **QUEUEING)])
    lease(api, 60)
    await sdk.pause(4)
    api.core.succeed(running)
    assert extracts(api) == []
    await sdk.resume(4)
    assert extracts(api) == [*QUEUED, ("extract", 240)]
    assert (await sdk.get(1)).state == "CANCELLED"


@pytest.mark.parametrize(("verb", "runs"), [("resume", QUEUED), ("cancel", [])])
async def test_a_name_reaches_the_paused_queue_of_a_predecessor(
    api: Api, sdk: Client, verb: str, runs: list[Any]
) -> None:
    upstream = JobSpec("up", name="up", cron="@yearly")
    await outcomes(sdk, [JobSpec("extract", name="extract", **QUEUEING), upstream])
    running = fill_queue(api)
    await outcomes(sdk, [downstream("extract", "up"), upstream])
    await sdk.pause("extract")
    api.core.succeed(running)
    assert run_all(api) == []
    await getattr(sdk, verb)("extract")
    assert run_all(api) == runs
    assert (await sdk.get(1)).state == "CANCELLED"


async def test_pausing_a_completed_job_suspends_its_overlap_queue(api: Api, sdk: Client) -> None:
    await sdk.create("extract", **QUEUEING, max_runs=3)
    running = fill_queue(api)
    assert (await sdk.pause(1)).state == "COMPLETED"
    api.core.succeed(running)
    assert run_all(api) == []
    view = api.core.machine.view()
    search = OverdueSearch(view, api.core.machine.catalog, *job_table.get_many(view, [keys.pack_id(1)])[0])
    assert search.since(ALERT_KIND_NEVER_STARTED, None) is None
    await sdk.resume(1)
    assert run_all(api) == QUEUED


@pytest.mark.parametrize("change", ["schedule", "replacement"])
@pytest.mark.parametrize("is_workflow", [False, True])
async def test_the_pause_of_a_completed_job_outlasts_a_deployment(
    api: Api, sdk: Client, change: str, is_workflow: bool
) -> None:
    upstream, job = JobSpec("up", name="up", cron="@yearly"), JobSpec("extract", name="extract", **QUEUEING, max_runs=3)
    await outcomes(sdk, [WorkflowSpec("w", [Node("extract", job)]) if is_workflow else job, upstream])
    running = fill_queue(api)
    await (sdk.pause_workflow("w") if is_workflow else sdk.pause("extract"))
    job = replace(job, cron="*/10 * * * *")
    more = [Node("load", JobSpec("load"), depends_on=["extract"])] if change == "replacement" else []
    single = downstream("extract", "up") if more else job
    changed = WorkflowSpec("w", [Node("extract", job), *more]) if is_workflow else single
    results = await sdk.apply([changed, upstream], application="shop")
    assert [one.paused for one in results if one.name != "up"] == [True]
    api.core.succeed(running)
    assert run_all(api) == []
    assert (await sdk.get("extract")).state == "PAUSED"
    await (sdk.resume_workflow("w") if is_workflow else sdk.resume("extract"))
    assert extracts(api) == QUEUED


async def test_a_new_schedule_starts_no_completed_root_of_a_paused_workflow(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [etl(cron="* * * * *", max_runs=1)])
    run_all(api, 60)
    await sdk.pause_workflow("etl")
    assert await outcomes(sdk, [etl(cron="*/2 * * * *", max_runs=1)]) == {"etl": "UPDATED"}
    assert run_all(api, 60) == []
    assert (await sdk.get_workflow("etl")).state == "PAUSED"
    await sdk.resume_workflow("etl")
    assert extracts(api) == [("extract", 120)]


@pytest.mark.parametrize("schedule", [{"cron": "* * * * *"}, {"every": 60}])
@pytest.mark.parametrize("kind", ["", "_workflow"])
@pytest.mark.parametrize("resumes", [False, True])
async def test_a_pause_outlasts_an_end_in_the_past(
    api: Api, sdk: Client, schedule: dict[str, Any], kind: str, resumes: bool
) -> None:
    async def deploy(**more: Any) -> None:
        job = JobSpec("a", name="a", **schedule, **more)
        await outcomes(sdk, [WorkflowSpec("a", [Node("a", job)]) if kind else job])

    await deploy()
    await getattr(sdk, f"pause{kind}")("a")
    for minutes in (2, 1):
        await deploy(end=START - minutes * MINUTE)
        assert (await sdk.get("a")).state == "COMPLETED"
    if resumes:
        await getattr(sdk, f"resume{kind}")("a")
    await deploy(end=START + 60 * MINUTE)
    assert (await sdk.get("a")).state == ("SCHEDULED" if resumes else "PAUSED")
    assert bool(run_all(api, 90)) == resumes
