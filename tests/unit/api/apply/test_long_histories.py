"""A retirement also finds the unfinished executions that are too old for one search of their job's history."""

from dataclasses import replace

import pytest

from raftsched.client import Client, JobSpec, OverlapPolicy
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.state.rules.dependencies import work_queue
from raftsched.state.rules.executions import unfinished
from raftsched.store import id_columns
from tests.unit.api.apply.support import downstream, etl, lease, outcomes, run_all
from tests.unit.api.support import Api

SERIES = {"cron": "* * * * *", "overlap": OverlapPolicy.ALLOW}
OLD = etl(**SERIES)
NEW = replace(OLD, nodes=OLD.nodes[:2])
SINGLE = JobSpec("extract", name="extract", **SERIES)
OTHER = JobSpec("other", name="other", cron="0 0 1 1 *")


@pytest.fixture(autouse=True)
def short_searches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unfinished, "MAX_EXECUTIONS", 3)


def bury_a_run(api: Api) -> Leased:
    """Leases the first tick, and finishes ten later ones."""
    first = lease(api, 60)
    for _ in range(10):
        run_all(api, 60)
    return first


def release(api: Api, leased: Leased) -> None:
    block = {"token": leased.token, "executions": id_columns.pack_ids(leased.executions)}
    api.core.apply(command_pb2.Command(release={"blocks": [block]}))


async def is_retired(api: Api, sdk: Client) -> bool:
    api.core.machine.commit()
    return (await sdk.get(1)).state == "CANCELLED"


@pytest.mark.parametrize("resources", [[NEW], [OTHER]], ids=["replaced", "pruned"])
async def test_a_workflow_finishes_an_old_run(api: Api, sdk: Client, resources: list[object]) -> None:
    await outcomes(sdk, [OLD])
    first = bury_a_run(api)
    await outcomes(sdk, resources)
    api.core.succeed(first)
    assert run_all(api) == [("load", 60), ("mail", 60)]
    assert await is_retired(api, sdk)


@pytest.mark.parametrize("is_pruned", [False, True])
async def test_an_old_waiting_run_of_a_replaced_job_runs_unless_it_is_pruned(
    api: Api, sdk: Client, is_pruned: bool
) -> None:
    await outcomes(sdk, [SINGLE])
    release(api, bury_a_run(api))
    assert (await outcomes(sdk, [OTHER, downstream("extract", "other")]))["extract"] == "REPLACED"
    if is_pruned:
        await outcomes(sdk, [OTHER])
    assert run_all(api) == ([] if is_pruned else [("extract", 60)])
    assert await is_retired(api, sdk)


@pytest.mark.parametrize("resource", [SINGLE, OLD], ids=["job", "workflow"])
async def test_a_prune_drops_a_backlog_but_waits_for_the_run_before_it(api: Api, sdk: Client, resource: object) -> None:
    await outcomes(sdk, [resource])
    first = lease(api, 60)
    for _ in range(10):
        api.core.now_ms += 60_000
        api.core.fire()
    await outcomes(sdk, [OTHER])
    assert run_all(api) == []
    assert not await is_retired(api, sdk)
    api.core.succeed(first)
    assert run_all(api) == ([] if resource is SINGLE else [("load", 60), ("mail", 60)])
    assert await is_retired(api, sdk)


async def test_the_search_takes_several_entries(api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    await outcomes(sdk, [SINGLE, OTHER])
    api.core.succeed(bury_a_run(api))
    monkeypatch.setattr(work_queue, "MAX_UNITS", 3)
    await outcomes(sdk, [OTHER])
    assert not await is_retired(api, sdk)
    for _ in range(10):
        await api.core.apply_nothing()
    assert await is_retired(api, sdk)
