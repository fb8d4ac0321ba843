"""A grant cannot be bypassed through defaults, downstream jobs, names, filters or request ids."""

from datetime import timedelta
from typing import Any

import pytest

from raftsched.api.access import guard
from raftsched.api.access.guard import Quotas
from raftsched.client import AccessMode, JobNotFound, JobSpec, Node, PermissionDenied, Role, WorkflowSpec
from raftsched.model.errors import TooManyRequests
from raftsched.v1 import access_pb2, apply_pb2, apply_pb2_grpc, audit_pb2, bulk_pb2, bulk_pb2_grpc, job_pb2
from tests.unit.api.access.support import NOW, Teams, bearer
from tests.unit.api.support import refused

NIGHTLY = "0 2 * * *"
REPLAY, RESUME = bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS, bulk_pb2.BULK_KIND_RESUME_JOBS


async def bulk(teams: Teams, token: str, request_id: str | None = None, **action: object) -> bulk_pb2.BulkAction:
    request = bulk_pb2.CreateBulkActionRequest(action=action, request_id=request_id)
    stub = bulk_pb2_grpc.BulkServiceStub(teams.api.channel)
    return (await stub.CreateBulkAction(request, metadata=bearer(token))).action


async def test_an_update_without_a_job_does_not_reach_the_default_queue(teams: Teams) -> None:
    await (await teams.client(Role.EDITOR, queues=["mail"])).create("h", name="own", queue="mail", cron=NIGHTLY)
    request = job_pb2.UpdateJobRequest(job_name={"name": "own"}, update_mask={"paths": ["queue"]})
    async with refused() as error:
        await teams.api.jobs.UpdateJob(request, metadata=bearer(teams.tokens[0]))
    assert error.reason == "PERMISSION_DENIED"


async def test_an_editor_of_all_namespaces_cannot_prune_a_limit(teams: Teams) -> None:
    stub, token = apply_pb2_grpc.ApplyServiceStub(teams.api.channel), await teams.token(Role.EDITOR, "", queues=["*"])
    limit = {"scope": "LIMIT_SCOPE_QUEUE", "name": "default", "concurrency": 1}
    await stub.Apply(apply_pb2.ApplyRequest(application="app", limits=[limit]), metadata=bearer(teams.admin_token))
    async with refused() as error:
        await stub.Apply(apply_pb2.ApplyRequest(application="app", prune=True), metadata=bearer(token))
    assert error.reason == "PERMISSION_DENIED"


async def test_an_upstream_cannot_start_a_downstream_on_a_forbidden_queue(teams: Teams) -> None:
    editor, spec = await teams.client(Role.EDITOR), JobSpec("h", name="first", cron=NIGHTLY)
    first = (await editor.create("h", name="first", cron=NIGHTLY)).id
    flow = WorkflowSpec("flow", [Node("a", JobSpec("h", cron=NIGHTLY))])
    step = (await editor.ensure_workflow(flow)).id
    await (await teams.using(teams.admin_token, "bank")).create("h", queue="bank", depends_on=[first])
    await editor.trigger(first)
    second = await editor.create("h", depends_on=[first])
    for upstream in (second.id, step):
        await teams.admin.create("sh", queue="shell", depends_on=[upstream])
    await editor.pause(first)
    for attempt in (
        lambda: editor.trigger(first),
        lambda: editor.trigger("first"),
        lambda: editor.trigger_workflow("flow"),
        lambda: editor.update(first, cron="* * * * *"),
        lambda: editor.create_backfill(first, NOW - timedelta(days=2), NOW),
        lambda: editor.ensure_job(JobSpec("h", name="first", cron="* * * * *")),
    ):
        with pytest.raises(PermissionDenied, match="queue shell"):
            await attempt()
    async with refused() as error:
        await bulk(teams, teams.tokens[0], kind=RESUME, all=True)
    assert error.reason == "PERMISSION_DENIED"
    assert not any(one.changed for one in await editor.apply([spec, flow]))


@pytest.mark.parametrize("call", ["trigger", "update", "ensure"])
async def test_a_name_that_changes_jobs_after_the_check_is_authorized_again(
    teams: Teams, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    editor, confine = await teams.client(Role.EDITOR), guard.confine  # type: ignore[attr-defined]

    async def confine_and_lose_the_race(*arguments: Any) -> None:
        await confine(*arguments)
        await teams.admin.create("sh", name="late", queue="shell", cron=NIGHTLY)

    monkeypatch.setattr(guard, "confine", confine_and_lose_the_race)
    attempts = {
        "trigger": lambda: editor.trigger("late", payload="date"),
        "update": lambda: editor.update("late", payload="date"),
        "ensure": lambda: editor.ensure_job(JobSpec("sh", name="late", cron=NIGHTLY)),
    }
    with pytest.raises(PermissionDenied, match="queue shell"):
        await attempts[call]()


async def test_a_bulk_replay_is_refused_for_a_job_that_moved_to_a_forbidden_queue(teams: Teams) -> None:
    core, editor = teams.api.core, await teams.client(Role.EDITOR)
    job = await editor.create("moved", cron=NIGHTLY)
    await editor.trigger(job.id, payload="date")
    core.fail(core.lease(core.open_session()))
    await teams.admin.update(job.id, queue="shell")
    async with refused() as error:
        await bulk(teams, teams.tokens[0], kind=REPLAY, all=True)
    assert error.reason == "PERMISSION_DENIED"
    await bulk(teams, teams.tokens[0], kind=REPLAY, executions={"handler": "shop.handler"})
    await teams.admin.set_access_mode(AccessMode.OBSERVE)
    await bulk(teams, teams.tokens[0], kind=REPLAY, executions={"namespace": "*"}, all=True)
    assert [(one.call, one.count) for one in await teams.admin.refusals()] == [("CreateBulkAction", 2)]


async def test_a_token_fixes_the_namespace_of_a_bulk_action(teams: Teams) -> None:
    token = await teams.token(Role.EDITOR)
    unnamed = await bulk(teams, token, kind=RESUME, all=True)
    starred = await bulk(teams, token, kind=RESUME, jobs={"namespace": "*"}, all=True)
    assert starred.jobs.namespace == unnamed.jobs.namespace != ""


async def test_the_wrong_kind_of_filter_is_rejected_and_does_not_match_everything(teams: Teams) -> None:
    async with refused() as error:
        await bulk(teams, await teams.token(Role.EDITOR), kind=RESUME, executions={"handler": "h"}, all=True)
    assert error.field == "action.executions"


async def test_two_teams_may_give_their_bulk_actions_the_same_request_id(teams: Teams) -> None:
    shop, bank = [await teams.token(Role.OPERATOR, namespace) for namespace in ("shop", "bank")]
    ids = [(await bulk(teams, token, "monday", kind=RESUME, all=True)).id for token in (shop, bank, shop)]
    assert ids[0] == ids[2] != ids[1]


async def test_a_missing_upstream_is_named_by_its_field_as_in_an_open_cluster(teams: Teams) -> None:
    editor, own = await teams.client(Role.EDITOR), teams.ids["shop"]["job"]
    fields = set()
    for client, upstream in ((teams.admin, 999), (editor, 999), (editor, teams.ids["bank"]["job"])):
        with pytest.raises(JobNotFound) as missing:
            await client.create("h", depends_on=[own, upstream])
        fields.add(missing.value.field)
    assert len(fields) == 1


async def test_a_namespace_admin_cannot_grant_more_streams_than_it_has(teams: Teams) -> None:
    admin = await teams.client(Role.ADMIN)
    made = [await admin.create_token(role.name, role, streams=1_000_000) for role in (Role.VIEWER, Role.WORKER)]
    assert [one.grant.streams for one in made] == [200, 10_000]


def test_a_token_with_a_persons_name_does_not_use_up_that_persons_limits() -> None:
    quotas, grant = Quotas(), access_pb2.Grant(calls_per_s=1, streams=1)
    token = audit_pb2.Caller(name="ann", proof="CALLER_PROOF_TOKEN")
    person = audit_pb2.Caller(name="ann", proof="CALLER_PROOF_PROXY")
    with quotas.stream(token), quotas.stream(person):
        quotas.check_streams(person, grant)
        quotas.count_call(token, grant, 0)
        quotas.count_call(person, grant, 0)
    with pytest.raises(TooManyRequests):
        quotas.count_call(token, grant, 0)
