"""A bulk action changes only what its preview has counted, and only in the namespaces that it names."""

import random
from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import timedelta
from typing import Any

import grpc
import pytest

from raftsched.api.bulk import service
from raftsched.client import BulkKind, Client, ExecutionState, InvalidField, JobSpec, JobState
from raftsched.store.cursors import first_keys
from raftsched.store.jobs import bulk_rows, counted_items
from raftsched.v1 import bulk_pb2, bulk_pb2_grpc
from tests.unit.api.bulk.bulk_leader import finish, make_dead
from tests.unit.api.support import Api

HOUR = timedelta(hours=1)


@pytest.fixture
async def client(api: Api) -> AsyncIterator[Client]:
    async with Client([api.address]) as client:
        yield client


@pytest.mark.parametrize("paused", [(), (2,), range(1, 121, 3)])
async def test_a_job_that_begins_to_match_is_spared(
    api: Api, client: Client, paused: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "PREVIEW_SLICES", 1)
    monkeypatch.setattr(service, "SLICE_COST", 50)
    jobs = await client.create_many([JobSpec(handler="h", every=HOUR)] * 120)
    for job in paused:
        await client.pause(job)
    preview = await client.preview_bulk_action(BulkKind.DELETE_JOBS, state=JobState.PAUSED)
    assert len(paused) < 2 or len(preview.counted) > 2
    await finish(api, client, await client.create_bulk_action(BulkKind.PAUSE_JOBS, all=True))
    action = await client.create_bulk_action(BulkKind.DELETE_JOBS, state=JobState.PAUSED, preview=preview)
    assert (await finish(api, client, action)).changed == len(paused)
    assert [job.id async for job in client.list()] == [job for job in jobs if job not in paused]
    view = api.core.machine.view()
    assert not first_keys(view.cursor(view.tables.bulk_actions), bulk_rows.COUNTED)


@pytest.mark.parametrize("kind", [BulkKind.REPLAY_DEAD_LETTERS, BulkKind.DISCARD_DEAD_LETTERS])
async def test_an_execution_that_dies_after_the_count_is_spared(api: Api, client: Client, kind: BulkKind) -> None:
    await client.create("h")
    api.core.fire()
    late = api.core.lease(api.core.open_session())
    await make_dead(api, client, ["h"])
    preview = await client.preview_bulk_action(kind, all=True)
    api.core.fail(late)
    await finish(api, client, await client.create_bulk_action(kind, all=True, preview=preview))
    assert [one.execution.id async for one in client.dead_letters(linearizable=True)] == [*late.executions]


async def test_a_due_job_that_begins_to_match_is_spared(api: Api, client: Client) -> None:
    jobs = await client.create_many(JobSpec(handler="h", delay=HOUR, labels={"set": one}) for one in "aba")
    api.core.now_ms += 2 * 3_600_000
    await client.create("other", delay=HOUR)
    preview = await client.preview_bulk_action(BulkKind.CANCEL_EXECUTIONS, labels={"set": "a"})
    assert (preview.count, preview.example_ids) == (2, ())
    await client.update(jobs[1], labels={"set": "a"})
    action = await client.create_bulk_action(BulkKind.CANCEL_EXECUTIONS, labels={"set": "a"}, preview=preview)
    await finish(api, client, action)
    cancelled = {one.job_id async for one in client.find_executions(state=ExecutionState.CANCELLED)}
    assert cancelled == {jobs[0], jobs[2]}


@pytest.mark.parametrize("spoil", [lambda _: "", lambda line: line[:-4], lambda line: "f" + line[1:], "é".__add__])
async def test_a_spoiled_count_is_refused(client: Client, spoil: Any) -> None:
    await client.create("h")
    preview = await client.preview_bulk_action(BulkKind.DELETE_JOBS, all=True)
    spoiled = replace(preview, counted=tuple(map(spoil, preview.counted)))
    with pytest.raises(InvalidField, match="counted"):
        await client.create_bulk_action(BulkKind.DELETE_JOBS, all=True, preview=spoiled)


@pytest.mark.parametrize(("among", "most_bytes"), [(1, 0.02), (2, 0.5), (100, 1.6)])
def test_a_large_count_takes_little_space(among: int, most_bytes: float) -> None:
    items = random.Random(1).sample(range(10**9, 10**9 + 50_000 * among), 50_000)
    line = counted_items.line_of(items)
    assert counted_items.is_line(line)
    assert len(line) < most_bytes * len(items)


async def test_a_namespace_is_required_unless_an_id_fixes_it(api: Api, client: Client) -> None:
    stub = bulk_pb2_grpc.BulkServiceStub(api.channel)
    job = await client.create("h")
    await client.create("h", namespace="billing")
    api.core.fire()

    def action(**wanted: Any) -> Any:
        return {"kind": "BULK_KIND_CANCEL_EXECUTIONS", "executions": {"handler": "h", **wanted}}

    for call, request in (
        (stub.PreviewBulkAction, bulk_pb2.PreviewBulkActionRequest(action=action())),
        (stub.CreateBulkAction, bulk_pb2.CreateBulkActionRequest(action=action())),
    ):
        with pytest.raises(grpc.aio.AioRpcError, match=r"action\.executions\.namespace"):
            await call(request)  # type: ignore[operator]
    for wanted, count in (({"namespace": "*"}, 2), ({"namespace": "billing"}, 1), ({"job_id": job.id}, 1)):
        assert (await stub.PreviewBulkAction(bulk_pb2.PreviewBulkActionRequest(action=action(**wanted)))).count == count


async def test_failed_includes_dead_letters_and_retrying_does_not(api: Api, client: Client) -> None:
    session = await make_dead(api, client, ["h"])
    await client.create("h")
    api.core.fire()
    api.core.fail(api.core.lease(session), permanent=False)
    failed = ExecutionState.FAILED
    assert [job.id async for job in client.list(last_outcome=failed)] == [1, 2]
    assert [one.job_id async for one in client.find_executions(state=failed)] == [2, 1]
    assert [job.id async for job in client.list(retrying=True)] == [2]
    assert [one.job_id async for one in client.find_executions(retrying=True)] == [2]
    assert (await client.preview_bulk_action(BulkKind.REPLAY_DEAD_LETTERS, state=failed)).count == 1
    with pytest.raises(InvalidField, match="retrying"):
        await anext(client.list(retrying=True, last_outcome=failed))
    await finish(api, client, await client.create_bulk_action(BulkKind.DELETE_JOBS, retrying=True))
    assert [job.id async for job in client.list()] == [1]
