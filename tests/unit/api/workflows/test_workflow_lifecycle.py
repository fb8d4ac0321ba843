"""Workflows as a whole: runs, actions, and replacement by name."""

import asyncio
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from raftsched.api.schedules.recurrence import no_calendar
from raftsched.api.workflows.convert import create_workflow_command
from raftsched.client import (
    Client,
    JobSpec,
    JobStateForbids,
    Node,
    OverlapRefused,
    WorkflowNotFound,
    WorkflowSpec,
    WorkflowState,
)
from raftsched.v1.workflow_pb2 import WorkflowNode
from tests.unit.api.apply.support import (
    MINUTE,
    START,
    declared_rows,
    differences,
    etl,
    expire,
    lease,
    run_all,
    with_ticks,
)
from tests.unit.api.old_rows import serving_converted
from tests.unit.api.support import Api
from tests.unit.state.support.sealed import SealedNode

INDEX = Node("index", JobSpec("index"), depends_on=["mail"])


async def states(sdk: Client, *at: Any) -> list[str]:
    return [node.state for node in (await sdk.workflow_run("etl", *at, linearizable=True)).nodes]


async def test_each_tick_shows_the_states_of_its_nodes(api: Api, sdk: Client) -> None:
    await sdk.ensure_workflow(etl())
    assert await states(sdk) == ["WAITING"] * 3
    run_all(api, 60, failing=["extract"])
    run_all(api, 180)
    leased = lease(api, 60)
    assert await states(sdk) == ["RUNNING", "WAITING", "WAITING"]
    assert await states(sdk, START + 1.5 * MINUTE) == ["FAILED", "UPSTREAM_FAILED", "SUCCEEDED"]
    assert await states(sdk, START + 3 * MINUTE) == ["SKIPPED", "NO_RECORD", "NO_RECORD"]
    runs = [run async for run in sdk.workflow_runs("etl", page_size=3)]
    assert [run.state for run in runs] == ["RUNNING", "SUCCEEDED", "SKIPPED", "FAILED"]
    assert runs[-1].failed_nodes == ("extract",)
    api.core.succeed(leased)
    await sdk.replay([1])
    run_all(api)
    assert await states(sdk, START + MINUTE) == ["SUCCEEDED"] * 3
    with pytest.raises(WorkflowNotFound, match="no run"):
        await sdk.workflow_run("etl", START)


async def test_workflows_are_listed_with_or_without_a_name(api: Api, sdk: Client) -> None:
    await sdk.create_workflow(etl(delay=0).nodes)
    await sdk.ensure_workflow(etl())
    await sdk.create_workflow([Node("a", JobSpec("h", namespace="other"))])
    run_all(api)
    listed = [(one.id, one.name, one.state) async for one in sdk.workflows(page_size=1)]
    assert listed == [(4, "etl", "SCHEDULED"), (1, "", "COMPLETED")]
    assert [one.id async for one in sdk.workflows(search="ETL")] == [4]
    assert [one.id async for one in sdk.workflows(namespace="", state=WorkflowState.COMPLETED)] == [7, 1]


async def test_a_pause_suspends_a_run_that_has_started(api: Api, sdk: Client) -> None:
    await sdk.ensure_workflow(etl())
    leased = lease(api, 60)
    paused = await sdk.pause_workflow("etl", note="incident", request_id="p")
    api.core.succeed(leased)
    assert (paused.state, paused.pause_note, run_all(api)) == ("PAUSED", "incident", [])
    assert await states(sdk) == ["SUCCEEDED", "PAUSED", "PAUSED"]
    with pytest.raises(JobStateForbids, match="resume it first"):
        await sdk.trigger_workflow("etl")
    await sdk.resume_workflow("etl")
    await sdk.pause_workflow("etl", note="incident", request_id="p")
    assert run_all(api) == [("load", 60), ("mail", 60)]


@pytest.mark.suite("long")
@pytest.mark.parametrize("root", [{"every": MINUTE}, {"delay": MINUTE}])
async def test_a_cancel_in_many_steps_starts_no_all_done_node(api: Api, sdk: Client, root: dict[str, Any]) -> None:
    more = [replace(etl().nodes[2], name=f"n{number}", depends_on=["extract"]) for number in range(1_100)]
    await sdk.ensure_workflow(etl(*more, **root))
    api.core.started(lease(api, 60))
    assert (await with_ticks(api, sdk.cancel_workflow("etl"))).state == "CANCELLED"
    assert run_all(api, 60) == []
    assert len(await states(sdk)) == 1_103
    assert api.core.machine.counters.executions == 1


async def test_a_deleted_workflow_leaves_nothing(api: Api, sdk: Client) -> None:
    await sdk.apply([etl()], application="shop")
    run_all(api, 60, failing=["load"])
    lease(api, 60)
    for _ in range(2):
        await sdk.delete_workflow("etl", request_id="d")
    assert [one async for one in sdk.workflows()] == [one async for one in sdk.list()] == []
    assert declared_rows(api) == 0


async def test_a_trigger_starts_all_roots_for_one_time(api: Api, sdk: Client) -> None:
    await sdk.ensure_workflow(etl(replace(etl().nodes[0], name="b"), replace(INDEX, depends_on=["b", "mail"])))
    await sdk.trigger(4)
    run_all(api)
    time = await sdk.trigger_workflow("etl", request_id="t")
    assert await sdk.trigger_workflow("etl", request_id="t") == time
    with pytest.raises(OverlapRefused):
        await sdk.trigger_workflow("etl")
    assert len(run_all(api)) == 5
    assert await states(sdk, time) == ["SUCCEEDED"] * 5


async def test_a_one_off_workflow_runs_once(api: Api, sdk: Client) -> None:
    when = START + 900 * MINUTE
    await sdk.ensure_workflow(etl(run_at=when))
    await sdk.cancel_workflow("etl")
    assert (await sdk.ensure_workflow(etl(run_at=when))).outcome == "REVIVED"
    await sdk.trigger_workflow("etl")
    assert len(run_all(api)) == 3
    for _ in range(2):
        assert (await sdk.ensure_workflow(etl(INDEX, run_at=when))).outcome == "ALREADY_RAN"
        expire(api)
    await sdk.delete_workflow("etl")
    assert declared_rows(api) == 0


async def test_settings_change_in_place_whatever_the_order_of_nodes(api: Api, sdk: Client) -> None:
    unnamed = await sdk.create_workflow(etl().nodes)
    assert differences(await sdk.ensure_workflow(replace(etl(), adopt_id=unnamed.id))) == {"name": ("", "etl")}
    extract, load, mail = etl(cron="*/2 * * * *").nodes
    updated = await sdk.ensure_workflow(WorkflowSpec("etl", [mail, replace(load, job=JobSpec("store")), extract]))
    assert (updated.id, list(differences(updated))) == (1, ["nodes.load.handler", "nodes.extract.cron.expression"])
    assert run_all(api, 60) + run_all(api, 60) == [("extract", 120), ("store", 120), ("mail", 120)]


@pytest.mark.parametrize("root", [{"cron": "* * * * *", "name": "root"}, {"every": MINUTE}])
@pytest.mark.parametrize("late_s", [0, 10])
async def test_a_replacement_loses_and_repeats_no_tick(
    api: Api, sdk: Client, root: dict[str, Any], late_s: int
) -> None:
    old = await sdk.ensure_workflow(etl(**root))
    api.core.now_ms += (60 + late_s) * 1000
    results = await asyncio.gather(*(sdk.ensure_workflow(etl(INDEX, **root)) for _ in range(20)))
    assert [differences(one) for one in results if one.changed] == [
        {"nodes": ("(3 unchanged)", "index, (3 unchanged)")}
    ]
    assert (await sdk.get_workflow(old.id)).state == "ACTIVE"
    assert run_all(api, failing=["extract"]) == [("extract", 60), ("mail", 60)]
    assert [node.job.state async for node in sdk.workflow(old.id)] == ["CANCELLED"] * 3
    assert run_all(api, 60) == [("extract", 120), ("load", 120), ("mail", 120), ("index", 120)]


async def test_a_replacement_keeps_pauses(api: Api, sdk: Client) -> None:
    await sdk.ensure_workflow(etl())
    await sdk.pause(2, note="disk")
    await sdk.ensure_workflow(etl(INDEX))
    assert [node.job.pause_note async for node in sdk.workflow("etl")] == ["", "disk", "", ""]
    await sdk.pause_workflow("etl")
    assert (await sdk.ensure_workflow(etl(replace(etl().nodes[0], name="b")))).paused
    assert run_all(api, 60) == []


async def test_a_replaced_one_off_runs_only_in_its_new_form(api: Api, sdk: Client) -> None:
    await sdk.ensure_workflow(etl(delay=MINUTE))
    api.core.now_ms += 30_000
    await sdk.ensure_workflow(etl(INDEX, delay=MINUTE))
    assert run_all(api, 30) == [("extract", 60), ("load", 60), ("mail", 60), ("index", 60)]


async def test_a_workflow_from_the_first_level_is_listed_and_managed(tmp_path: Path) -> None:
    old = SealedNode(tmp_path / "state", level=1)
    nodes = [
        WorkflowNode(name="extract", job={"handler": "h", "interval": {"every": {"seconds": 60}}}),
        WorkflowNode(name="load", job={"handler": "h"}, depends_on=["extract"]),
    ]
    old.do(create_workflow_command(nodes, "key", old.now_ms, no_calendar).create_jobs)
    old.advance(60_000)
    for end in (old.ack, partial(old.fail, permanent=True)):
        old.tick()
        old.fire()
        leased = old.lease(old.open_session())
        end(leased.token, leased.executions)
    async with serving_converted(old) as (_, sdk):
        assert [one.last_run.failed_nodes async for one in sdk.workflows()] == [("load",)]
        assert (await sdk.pause_workflow(1)).state == "PAUSED"


async def test_too_many_updates_for_one_step_replace_the_workflow(sdk: Client) -> None:
    for handler, outcome in (("old", "CREATED"), ("new", "REPLACED")):
        more = [Node(f"n{number}", JobSpec(handler), depends_on=["mail"]) for number in range(151)]
        assert (await sdk.ensure_workflow(etl(*more))).outcome == outcome
