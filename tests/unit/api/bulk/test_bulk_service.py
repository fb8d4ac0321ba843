"""Bulk actions from the SDK to the store, with the leader's bulk loop stepped by hand."""

from collections.abc import AsyncIterator
from datetime import timedelta
from typing import Any

import pytest

from raftsched.api.bulk import service
from raftsched.client import (
    BulkActionNotFound,
    BulkKind,
    BulkState,
    Client,
    DependencyRule,
    ExecutionState,
    IdempotencyConflict,
    JobSpec,
    JobState,
    Node,
    OverlapPolicy,
    RaftschedError,
    WorkflowSpec,
)
from raftsched.client.errors import DisksNearlyFull
from raftsched.dispatch import bulk_loop
from raftsched.state.commands import bulk
from tests.unit.api.apply.support import expire, run_all
from tests.unit.api.bulk.bulk_leader import Leader, finish, make_dead
from tests.unit.api.support import Api

REPLAY = BulkKind.REPLAY_DEAD_LETTERS
HOUR = timedelta(hours=1)


@pytest.fixture
async def client(api: Api) -> AsyncIterator[Client]:
    async with Client([api.address], caller="ann") as client:
        yield client


@pytest.mark.suite("long")
@pytest.mark.parametrize("every", [1, 3, 400])
async def test_a_replay_takes_each_match_once_and_oldest_first_even_if_all_fail_again(
    api: Api, client: Client, every: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "PREVIEW_SLICES", 2)
    monkeypatch.setattr(service, "SLICE_COST", 100)
    session = await make_dead(api, client, ["other" if number % every else "mail" for number in range(900)])
    letters = [one async for one in client.dead_letters(linearizable=True)]
    wanted = sorted((one.execution.id, one.execution.job_id) for one in letters if one.handler == "mail")
    preview = await client.preview_bulk_action(REPLAY, handler="mail")
    action = await client.create_bulk_action(REPLAY, handler="mail", preview=preview)
    ran: list[int] = []
    while Leader(api).poll():
        leased = api.core.lease(session)
        assert len(leased.jobs) <= bulk.SLICE_ITEMS
        ran += leased.jobs
        api.core.fail(leased)
    action = await client.wait_bulk_action(action.id)
    assert ran == [job for _, job in wanted]
    assert (action.state, action.progress, action.changed, preview.count) == (BulkState.DONE, 1, len(ran), len(ran))


async def test_dead_letters_of_cancelled_jobs_are_refused_and_can_be_discarded(api: Api, client: Client) -> None:
    job = await client.create("mail", every=HOUR)
    stuck = (await client.trigger(job.id)).execution_id
    await make_dead(api, client, ["mail"] * 2)
    await client.cancel(job.id)
    action = await finish(api, client, await client.create_bulk_action(REPLAY, all=True))
    assert (action.changed, [(one.id, one.reason) for one in action.refusals]) == (2, [(stuck, "ILLEGAL_TRANSITION")])
    action = await finish(api, client, await client.create_bulk_action(BulkKind.DISCARD_DEAD_LETTERS, job=job.id))
    assert (action.changed, api.core.machine.counters.dead_letters) == (1, 0)


@pytest.mark.suite("long")
async def test_jobs_are_paused_resumed_cancelled_and_deleted_and_each_is_audited(api: Api, client: Client) -> None:
    specs = [JobSpec(handler="h", every=HOUR, labels={"team": "ab"[number % 2]}) for number in range(300)]
    first, *_ = await client.create_many(specs)
    for kind, states in (
        (BulkKind.PAUSE_JOBS, {JobState.PAUSED}),
        (BulkKind.RESUME_JOBS, {JobState.SCHEDULED}),
        (BulkKind.CANCEL_JOBS, {JobState.CANCELLED}),
        (BulkKind.DELETE_JOBS, set()),
    ):
        action = await finish(api, client, await client.create_bulk_action(kind, labels={"team": "a"}))
        assert (action.changed, action.refused) == (150, 0)
        assert {job.state async for job in client.list(labels={"team": "a"})} == states
        assert (await client.preview_bulk_action(kind, labels={"team": "a"})).count == 0
        record = await anext(client.audit(first))
        assert (record.action, record.name, record.caller.name) == (f"bulk.{kind.lower()}", str(action.id), "ann")
    assert [job.state async for job in client.list()] == [JobState.SCHEDULED] * 150
    assert [one.action async for one in client.audit(first + 1)] == ["job.create"]


async def test_jobs_created_after_the_preview_are_not_affected(api: Api, client: Client) -> None:
    for count in (0, 1):
        preview = await client.preview_bulk_action(BulkKind.DELETE_JOBS, all=True)
        later = await client.create("h")
        action = await client.create_bulk_action(BulkKind.DELETE_JOBS, all=True, preview=preview)
        assert (await finish(api, client, action)).changed == count
        assert [job.id async for job in client.list()] == [later.id]


async def test_a_leased_execution_is_skipped_or_asked_to_stop_and_its_job_is_refused(api: Api, client: Client) -> None:
    await client.create_many([JobSpec(handler="h")] * 3)
    api.core.fire()
    action = await client.create_bulk_action(BulkKind.CANCEL_EXECUTIONS, state=ExecutionState.PENDING)
    leader = Leader(api)
    leader.search()
    (leased,) = api.core.lease(api.core.open_session(), limit=1).executions
    leader.poll()
    assert (await finish(api, client, action)).changed == 2
    assert not (await client.get_execution(leased)).cancel_requested
    action = await finish(api, client, await client.create_bulk_action(BulkKind.CANCEL_JOBS, all=True))
    assert (action.changed, [one.reason for one in action.refusals]) == (0, ["JOB_RUNNING"])
    await finish(api, client, await client.create_bulk_action(BulkKind.CANCEL_EXECUTIONS, all=True))
    assert (await client.get_execution(leased)).cancel_requested


async def test_actions_run_round_robin_and_a_cancel_voids_the_step_in_flight(api: Api, client: Client) -> None:
    await make_dead(api, client, ["a", "b"] * 250)
    first, second = [await client.create_bulk_action(REPLAY, handler=handler) for handler in "ab"]
    leader = Leader(api)
    leader.poll()
    leader.poll()
    leader.search()
    cancelled = await client.cancel_bulk_action(first.id)
    assert [0 < one.progress < 1 async for one in client.bulk_actions()] == [True, True]
    leader.poll()
    done = await finish(api, client, second)
    assert await client.cancel_bulk_action(second.id) == done
    assert [one async for one in client.bulk_actions(page_size=1)] == [done, cancelled]
    assert api.core.machine.counters.dead_letters == 250 - cancelled.changed


async def test_a_replay_waits_for_workers_and_for_disk_space(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bulk_loop, "BACKLOG", 10)
    session = await make_dead(api, client, ["a"] * 600)
    await client.create_bulk_action(REPLAY, all=True)
    leader = Leader(api)
    assert [leader.poll(), leader.poll()] == [True, False]
    leader.now_s += bulk_loop.LONGEST_DELAY_S
    assert [leader.poll(), leader.poll()] == [True, False]
    api.core.succeed(api.core.lease(session))
    api.core.takes_work = False
    assert not leader.poll()
    with pytest.raises(DisksNearlyFull):
        await client.create_bulk_action(REPLAY, all=True)
    api.core.takes_work = True
    assert leader.poll()


async def test_a_request_id_starts_one_action_even_when_its_job_is_gone(client: Client) -> None:
    job = await client.create("h", name="nightly")
    action = await client.create_bulk_action(REPLAY, job="nightly", request_id="r")
    await client.delete(job.id)
    assert await client.create_bulk_action(REPLAY, job="nightly", request_id="r") == action
    with pytest.raises(IdempotencyConflict):
        await client.create_bulk_action(REPLAY, all=True, request_id="r")


async def test_running_and_kept_actions_are_bounded(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bulk, "MAX_RUNNING", 2)
    monkeypatch.setattr(bulk, "MAX_KEPT", 2)
    await client.create_bulk_action(REPLAY, all=True)
    for _ in range(3):
        await client.cancel_bulk_action((await client.create_bulk_action(REPLAY, all=True)).id)
    await client.create_bulk_action(REPLAY, all=True)
    with pytest.raises(RaftschedError, match="Too many bulk actions"):
        await client.create_bulk_action(REPLAY, all=True)
    assert [one.id async for one in client.bulk_actions()] == [5, 4, 1]
    with pytest.raises(BulkActionNotFound):
        await client.cancel_bulk_action(2)


@pytest.mark.parametrize(
    ("kind", "given", "field"),
    [
        (BulkKind.DELETE_JOBS, {}, "action.all"),
        (BulkKind.DELETE_JOBS, {"namespace": "default", "handler": "", "labels": {}}, "action.all"),
        (BulkKind.DELETE_JOBS, {"handler": "typo"}, "action.jobs.handler"),
        (BulkKind.DELETE_JOBS, {"error_class": "Timeout"}, "error_class"),
        (BulkKind.RESUME_JOBS, {"state": JobState.ACTIVE}, "action.jobs.state"),
        (REPLAY, {"state": ExecutionState.SUCCEEDED}, "action.executions.states"),
        (REPLAY, {"all": True, "note": "why"}, "action.note"),
        (BulkKind.UNSPECIFIED, {"all": True}, "action.kind"),
    ],
)
async def test_an_invalid_action_is_refused_with_its_field(
    client: Client, kind: BulkKind, given: dict[str, Any], field: str
) -> None:
    with pytest.raises(RaftschedError) as caught:
        await client.create_bulk_action(kind, **given)
    assert caught.value.field == field


@pytest.mark.parametrize("kind", [BulkKind.CANCEL_JOBS, BulkKind.DELETE_JOBS])
@pytest.mark.parametrize("is_stopped", [False, True])
async def test_ending_some_steps_of_a_workflow_starts_only_the_remaining_steps(
    api: Api, client: Client, kind: BulkKind, is_stopped: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bulk, "SLICE_ITEMS", 1)
    await client.create_workflow(
        [
            Node("stays", JobSpec("other"), depends_on=["root"], rule=DependencyRule.ALL_DONE),
            Node("last", JobSpec("h"), depends_on=["between"], rule=DependencyRule.ALL_DONE),
            Node("between", JobSpec("other"), depends_on=["root"]),
            Node("root", JobSpec("h", delay=HOUR)),
        ]
    )
    action = await client.create_bulk_action(kind, handler="h")
    Leader(api).poll()
    assert api.core.machine.counters.executions == 0
    await (client.cancel_bulk_action(action.id) if is_stopped else finish(api, client, action))
    started = api.core.lease(api.core.open_session())
    assert sorted(started.jobs) == ([1, 2] if is_stopped else [1])


async def test_a_step_that_is_cancelled_after_its_upstream_counts_as_skipped(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bulk, "SLICE_ITEMS", 1)
    stays = Node("stays", JobSpec("other"), depends_on=["goes", "runs"], rule=DependencyRule.NONE_FAILED)
    goes = Node("goes", JobSpec("h"), depends_on=["root"])
    roots = [Node("runs", JobSpec("other", every=HOUR)), Node("root", JobSpec("h", every=HOUR))]
    await client.create_workflow([stays, goes, *roots])
    api.core.now_ms += 3_600_000
    api.core.fire()
    await finish(api, client, await client.create_bulk_action(BulkKind.CANCEL_JOBS, handler="h"))
    api.core.succeed(api.core.lease(api.core.open_session()))
    assert list(api.core.lease(api.core.open_session()).jobs) == [1]


async def test_a_step_that_stays_runs_for_the_last_tick_of_its_cancelled_root(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bulk, "SLICE_ITEMS", 1)
    stays = Node("stays", JobSpec("other"), depends_on=["root"], rule=DependencyRule.ALL_DONE)
    goes = Node("goes", JobSpec("h"), depends_on=["root"])
    await client.create_workflow([goes, Node("root", JobSpec("h", every=HOUR)), stays])
    api.core.now_ms += 3_600_000
    api.core.fire()
    await finish(api, client, await client.create_bulk_action(BulkKind.CANCEL_JOBS, handler="h"))
    assert list(api.core.lease(api.core.open_session()).jobs) == [3]


@pytest.mark.parametrize("overlap", [OverlapPolicy.SKIP, OverlapPolicy.ALLOW, OverlapPolicy.QUEUE])
async def test_a_cancel_takes_a_completed_job_while_it_retries(
    api: Api, client: Client, overlap: OverlapPolicy
) -> None:
    await client.create_many([JobSpec("h", every=HOUR, max_runs=1, overlap=overlap)] * 2)
    api.core.now_ms += 3_600_000
    api.core.fire()
    session = api.core.open_session()
    api.core.succeed(api.core.lease(session, limit=1))
    api.core.fail(api.core.lease(session), permanent=False)
    assert (await client.preview_bulk_action(BulkKind.CANCEL_JOBS, handler="h")).count == 1
    await finish(api, client, await client.create_bulk_action(BulkKind.CANCEL_JOBS, handler="h"))
    assert sorted([job.state async for job in client.list()]) == ["CANCELLED", "COMPLETED"]


async def test_the_trail_of_a_name_has_a_revived_job_that_retention_has_removed(api: Api, client: Client) -> None:
    for _ in range(2):
        await client.ensure_job(JobSpec("h", name="a", every=HOUR))
        await finish(api, client, await client.create_bulk_action(BulkKind.CANCEL_JOBS, all=True))
    expire(api)
    await client.ensure_job(JobSpec("h", name="a", every=HOUR))
    assert [one.action async for one in client.audit("a")].count("bulk.cancel_jobs") == 2


async def test_a_replaced_workflow_runs_the_step_that_a_bulk_cancel_suppressed(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bulk, "SLICE_ITEMS", 1)
    stays = Node("stays", JobSpec("other"), depends_on=["root"], rule=DependencyRule.ALL_DONE)
    root = Node("root", JobSpec("h", every=HOUR))
    await client.ensure_workflow(WorkflowSpec("w", [Node("goes", JobSpec("h"), depends_on=["root"]), stays, root]))
    api.core.now_ms += 3_600_000
    api.core.fire()
    await client.ensure_workflow(WorkflowSpec("w", [stays, root]))
    await finish(api, client, await client.create_bulk_action(BulkKind.CANCEL_JOBS, handler="h"))
    assert run_all(api) == [("other", 3_600)]
    assert (await client.get_workflow(1)).state == "CANCELLED"


async def test_a_slow_preview_ends_its_pages_early_and_counts_all(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "PREVIEW_LONGEST_S", 0)
    monkeypatch.setattr(service, "SLICE_COST", 100)
    await client.create_many([JobSpec("h", every=3_600)] * 200)
    fractions: list[float] = []
    assert (
        await client.preview_bulk_action(BulkKind.PAUSE_JOBS, handler="h", on_progress=fractions.append)
    ).count == 200
    assert len(fractions) > 1
