"""Audit records contain no payloads, and appear in the trail of every namespace that their call affected."""

from collections.abc import AsyncIterator

import pytest

from raftsched.client import BulkKind, Client, JobSpec, Node, WorkflowSpec
from raftsched.internal.v1 import command_pb2
from raftsched.v1.audit_pb2 import AuditChange, AuditRecord
from tests.unit.api.support import Api

YEARLY = "0 0 1 7 *"


@pytest.fixture
async def shop(api: Api) -> AsyncIterator[Client]:
    async with Client([api.address], "shop") as client:
        yield client


async def trail(client: Client, namespace: str, job: int | None = None) -> list[str]:
    return [one.action async for one in client.audit(job, namespace=namespace, linearizable=True)][::-1]


async def newest_changes(client: Client) -> dict[str, tuple[str | None, str]]:
    return {one.field: (one.before, one.after) for one in (await anext(client.audit(linearizable=True))).changes}


def flow(payload: str, *more: Node) -> WorkflowSpec:
    first = Node("a", JobSpec("h", cron=YEARLY))
    return WorkflowSpec("etl", [first, Node("b.c", JobSpec("h", payload=payload), depends_on=["a"]), *more])


async def test_deployments_record_only_the_sizes_of_payloads(api: Api, sdk: Client) -> None:
    for payload in ("secret", "SECRET" * 200):
        await sdk.ensure_job(JobSpec("h", name="sync", cron=YEARLY, payload=payload))
    assert await newest_changes(sdk) == {"payload": ("6 bytes", "1,200 bytes")}
    for payload in ("secret", "secret!"):
        await sdk.ensure_workflow(flow(payload))
    assert await newest_changes(sdk) == {"nodes.b.c.payload": ("6 bytes", "7 bytes")}
    await sdk.ensure_workflow(flow("secret!!", Node("d", JobSpec("h"), depends_on=["a"])))
    assert (await newest_changes(sdk))["nodes.b.c.payload"] == ("7 bytes", "8 bytes")
    view = api.core.machine.view()
    assert not [row for _, row in view.cursor(view.tables.audit) if b"secret" in row.lower()]


async def test_payloads_in_old_records_are_hidden(api: Api, sdk: Client) -> None:
    job = await sdk.create("h", cron=YEARLY)
    changes = [
        AuditChange(field="payload", before="old", after="new"),
        AuditChange(field="nodes.a.payload", before="", after="new"),
        AuditChange(field="labels.payload", before="x", after="y"),
    ]
    record = AuditRecord(action="job.update", changes=changes)
    api.core.apply(command_pb2.Command(pause_job=command_pb2.PauseJob(job=job.id), audit=record))
    assert await newest_changes(sdk) == {
        "payload": ("(hidden)", "(hidden)"),
        "nodes.a.payload": ("", "(hidden)"),
        "labels.payload": ("x", "y"),
    }


async def test_a_workflow_that_is_given_by_id_is_recorded_with_its_namespace_and_name(shop: Client) -> None:
    workflow = (await shop.ensure_workflow(flow(""))).id
    await shop.pause_workflow(workflow)
    await shop.resume_workflow(workflow)
    await shop.trigger_workflow(workflow)
    await shop.cancel_workflow(workflow)
    await shop.delete_workflow(workflow)
    verbs = ["create", "pause", "resume", "trigger", "cancel", "delete"]
    assert await trail(shop, "shop") == [f"workflow.{verb}" for verb in verbs]
    assert {one.name async for one in shop.audit()} == {"etl"}
    assert await trail(shop, "default") == await trail(shop, "default", workflow) == []


async def test_a_call_over_several_namespaces_is_in_the_trail_of_each(api: Api, sdk: Client) -> None:
    await sdk.create("other", cron=YEARLY)
    jobs = await sdk.create_many([JobSpec("h", namespace=name) for name in ("a", "a", "b", "b")])
    api.core.fire()
    api.core.fail(leased := api.core.lease(api.core.open_session()))
    await sdk.replay(list(leased.executions[:2]))
    await sdk.discard(list(leased.executions[2:]))
    action = await sdk.create_bulk_action(BulkKind.DELETE_JOBS, namespace="*", handler="h")
    api.core.apply(
        command_pb2.Command(bulk_slice=command_pb2.BulkSlice(action=action.id, items=jobs[::-1][:3], passed_after=3))
    )
    await sdk.cancel_bulk_action(action.id)
    assert await trail(sdk, "a") == ["job.create", "dead_letter.replay", "bulk.delete_jobs", "bulk.cancel"]
    assert await trail(sdk, "b") == ["job.create", "dead_letter.discard", "bulk.delete_jobs", "bulk.cancel"]
    assert await trail(sdk, "default") == ["job.create"]

    api.core.now_ms += 1
    api.core.apply(command_pb2.Command(reclaim=command_pb2.Reclaim(limit=1_000, audit_age_ms=1)))
    view = api.core.machine.view()
    assert view.entries(view.tables.audit_links) == 0


async def test_a_replaced_workflow_lists_the_calls_that_reached_it_through_its_successor(sdk: Client) -> None:
    old = (await sdk.ensure_workflow(flow(""))).id
    await sdk.trigger_workflow(old)
    new = (await sdk.ensure_workflow(flow("", Node("d", JobSpec("h"), depends_on=["a"])))).id
    await sdk.pause(new + 1)
    await sdk.resume_workflow(new)
    await sdk.trigger_workflow("etl", ignore_overlap=True)
    await sdk.cancel_workflow("etl")
    since = (await trail(sdk, "default", old + 1))[2:]
    assert since == ["workflow.replace", "job.pause", "workflow.resume", "workflow.cancel"]


@pytest.mark.parametrize(("key", "reached"), [("sync", ["job.cancel"]), (3, [])])
async def test_a_replaced_job_lists_a_cancel_by_name(sdk: Client, key: int | str, reached: list[str]) -> None:
    old = (await sdk.ensure_job(JobSpec("h", name="sync", cron=YEARLY))).id
    await sdk.trigger(old)
    await sdk.ensure_job(JobSpec("h", name="sync", depends_on=[(await sdk.create("h", cron=YEARLY)).id]))
    await sdk.cancel(key)
    assert (await trail(sdk, "default", old))[2:] == ["job.replace", *reached]
