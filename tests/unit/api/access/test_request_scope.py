"""Namespace and queue restrictions, in the cases that the generated requests of test_every_call.py do not cover."""

from datetime import timedelta

import pytest

from raftsched.client import (
    GrantKind,
    GrantNotFound,
    JobNotFound,
    JobSpec,
    LimitScope,
    Node,
    PermissionDenied,
    Role,
    WorkflowSpec,
)
from raftsched.v1 import apply_pb2, apply_pb2_grpc, bulk_pb2, bulk_pb2_grpc, job_pb2
from tests.unit.api.access.support import NOW, Teams, bearer
from tests.unit.api.http.support import serving_http
from tests.unit.api.queues.support import timings_loop
from tests.unit.api.support import refused

NIGHTLY = "0 2 * * *"


async def test_another_namespaces_id_looks_like_one_that_does_not_exist(teams: Teams) -> None:
    token, theirs = await teams.token(Role.EDITOR), teams.ids["bank"]["job"]
    async with serving_http(teams.api) as http:
        for line in ("GET /api/jobs/{}", "POST /api/jobs/{}:pause?namespace=shop", "GET /api/jobs/{}/executions"):
            responses = [await http.send(line.format(job), authorization=f"Bearer {token}") for job in (theirs, 999)]
            assert responses[0].refusal == (404, "JOB_NOT_FOUND")
            assert responses[0].json["detail"] == responses[1].json["detail"].replace("999", str(theirs))
        response = await http.send(f"GET /api/jobs/{theirs}?namespace=bank", authorization=f"Bearer {token}")
        assert response.refusal == (403, "PERMISSION_DENIED")


async def test_a_request_without_a_namespace_gets_the_callers_namespace(teams: Teams) -> None:
    headers = {"authorization": f"Bearer {await teams.token(Role.EDITOR, 'new')}"}
    async with serving_http(teams.api) as http:
        for query in ("", "?handler=bank.handler", "?handler=nobodys"):
            assert (await http.ok(f"GET /api/jobs{query}", **headers))["items"] == []
        await http.ok("POST /api/jobs", {"handler": "h", "name": "n", "cron_expr": NIGHTLY}, **headers)
        assert (await http.ok("GET /api/jobs/n", **headers))["namespace"] == "new"
        assert [job["name"] for job in (await http.ok("GET /api/jobs", **headers))["items"]] == ["n"]
        assert (await http.ok("GET /api/status", **headers))["queues"] == []
        assert (await http.send("GET /metrics", **headers)).refusal == (403, "PERMISSION_DENIED")
        assert (await http.send("GET /metrics")).refusal == (401, "UNAUTHENTICATED")


async def test_rankings_and_their_totals_cover_only_the_callers_namespace(teams: Teams) -> None:
    timings_loop(teams.api.core).poll(0, is_draining=False)
    own, admin = ({"authorization": f"Bearer {one}"} for one in (await teams.token(Role.VIEWER), teams.admin_token))
    async with serving_http(teams.api) as http:
        for line in ("GET /api/failure-groups?ranked=true", "GET /api/handler-stats"):
            # The admin asks first, so that the node has cached an answer about both namespaces.
            assert len((await http.ok(line, **admin))["items"]) == 2
            found = await http.ok(line, **own)
            assert "bank" not in str(found)
            assert len(found["items"]) == (found.get("total") or found["totals"]["count"]) == 1


async def test_another_namespace_is_refused_in_an_upstream_and_inside_a_batch(teams: Teams) -> None:
    editor = await teams.client(Role.EDITOR)
    await editor.create("h", depends_on=[teams.ids["shop"]["job"]])
    with pytest.raises(JobNotFound):
        await editor.create("h", depends_on=[teams.ids["shop"]["job"], teams.ids["bank"]["job"]])
    jobs = [job_pb2.Job(handler="h", delay={"seconds": 1}, payload=bytes(20)) for _ in range(1_000)]
    jobs[-1].namespace = "bank"
    async with refused() as error:
        await teams.api.jobs.BatchCreateJobs(
            job_pb2.BatchCreateJobsRequest(jobs=jobs), metadata=bearer(teams.tokens[0])
        )
    assert error.reason == "PERMISSION_DENIED"


async def test_a_delete_may_be_repeated_and_its_record_stays_in_its_namespace(teams: Teams) -> None:
    editor, job = await teams.client(Role.EDITOR), teams.ids["shop"]["job"]
    for _ in range(2):
        await editor.delete(job, request_id="once")
    assert (await anext(editor.audit(job=job))).action == "job.delete"
    assert [
        record async for record in (await teams.using(await teams.token(Role.VIEWER, "bank"), "bank")).audit(job=job)
    ] == []


async def test_an_application_reads_the_status_of_only_its_own_queues(teams: Teams) -> None:
    await teams.admin.create("sh", queue="shell", cron=NIGHTLY)
    application = await teams.client(Role.APPLICATION, queues=["mail"])
    await application.create("h", queue="mail", cron=NIGHTLY)
    assert (await application.get_queue("mail")).ready == 0
    with pytest.raises(PermissionDenied, match="queue shell"):
        await application.get_queue("shell")
    with pytest.raises(PermissionDenied):
        await (await teams.client(Role.EDITOR, queues=["mail"])).get_queue("mail")


async def test_an_editor_cannot_run_jobs_on_a_queue_outside_its_grant(teams: Teams) -> None:
    editor = await teams.client(Role.EDITOR)
    shell = (await teams.admin.create("sh", name="shell-job", queue="shell", cron=NIGHTLY)).id
    await teams.admin.ensure_workflow(
        WorkflowSpec("shell-flow", [Node("a", JobSpec("sh", queue="shell", cron=NIGHTLY))])
    )
    own = (await editor.create("sh", cron=NIGHTLY)).id
    submitted = teams.api.core.submitted
    for attempt in (
        lambda: editor.create("sh", queue="shell"),
        lambda: editor.create_many([JobSpec("sh"), JobSpec("sh", queue="shell")]),
        lambda: editor.create_workflow([Node("a", JobSpec("sh", queue="shell", cron=NIGHTLY))]),
        lambda: editor.update(own, queue="shell"),
        lambda: editor.update(shell, payload="date"),
        lambda: editor.update("shell-job", payload="date", queue="default"),
        lambda: editor.trigger(shell, payload="date"),
        lambda: editor.trigger("shell-job"),
        lambda: editor.trigger_workflow("shell-flow"),
        lambda: editor.create_backfill(shell, NOW - timedelta(days=2), NOW),
        lambda: editor.ensure_job(JobSpec("sh", name="shell-job", cron=NIGHTLY, payload="date")),
        lambda: editor.ensure_workflow(WorkflowSpec("shell-flow", [Node("a", JobSpec("sh", cron=NIGHTLY))])),
    ):
        with pytest.raises(PermissionDenied, match="queue shell"):
            await attempt()
    assert teams.api.core.submitted == submitted
    await editor.pause(shell)
    await (await teams.client(Role.EDITOR, queues=["shell"])).update(shell, payload="date")


async def test_an_operator_can_neither_trigger_with_a_payload_nor_delete_in_bulk(teams: Teams) -> None:
    operator, job = await teams.client(Role.OPERATOR), teams.ids["shop"]["job"]
    with pytest.raises(PermissionDenied, match="editor"):
        await operator.trigger(job, payload=b"")
    await operator.trigger(job)
    request = bulk_pb2.CreateBulkActionRequest(action={"kind": bulk_pb2.BULK_KIND_DELETE_JOBS, "all": True})
    async with refused() as error:
        await bulk_pb2_grpc.BulkServiceStub(teams.api.channel).CreateBulkAction(
            request, metadata=bearer(teams.tokens[0])
        )
    assert error.reason == "PERMISSION_DENIED"


async def test_a_bulk_action_on_everything_is_restricted_to_the_namespace_and_queue(teams: Teams) -> None:
    stub, metadata = bulk_pb2_grpc.BulkServiceStub(teams.api.channel), bearer(await teams.token(Role.EDITOR))
    replay, delete = bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS, bulk_pb2.BULK_KIND_DELETE_JOBS

    async def create(**action: object) -> bulk_pb2.BulkAction:
        return (await stub.CreateBulkAction(bulk_pb2.CreateBulkActionRequest(action=action), metadata=metadata)).action

    wanted = (await create(kind=replay, all=True)).executions
    assert (wanted.namespace, wanted.queue) == ("shop", "default")
    assert (await create(kind=delete, all=True)).jobs == job_pb2.JobFilter(namespace="shop")
    async with refused() as error:
        await create(kind=replay)
    assert error.field == "action.all"
    async with refused() as error:
        await create(kind=replay, executions={"queue": "shell"})
    assert error.reason == "PERMISSION_DENIED"


async def test_an_editor_neither_applies_nor_prunes_limits(teams: Teams) -> None:
    stub, metadata = apply_pb2_grpc.ApplyServiceStub(teams.api.channel), bearer(await teams.token(Role.EDITOR))
    limit = {"scope": "LIMIT_SCOPE_QUEUE", "name": "default", "concurrency": 1}
    with_limit = apply_pb2.ApplyRequest(namespace="shop", application="app", limits=[limit])
    await stub.Apply(with_limit, metadata=bearer(teams.admin_token))
    for request in (with_limit, apply_pb2.ApplyRequest(application="app", prune=True)):
        async with refused() as error:
            await stub.Apply(request, metadata=metadata)
        assert error.reason == "PERMISSION_DENIED"
    await stub.Apply(apply_pb2.ApplyRequest(application="other", prune=True), metadata=metadata)


async def test_why_does_not_name_the_job_of_another_namespace(teams: Teams) -> None:
    core, viewer = teams.api.core, await teams.client(Role.VIEWER)
    await teams.admin.put_limit(LimitScope.QUEUE, "one", concurrency=1)
    await (await teams.using(teams.admin_token, "bank")).create("h", name="bank-secret", queue="one")
    core.fire()
    core.lease(core.open_session(queues=("one",)), ("one",))
    waiting = (await teams.admin.create("h", queue="one")).id
    core.fire()
    assert "bank-secret" in str(await teams.admin.explain(waiting))
    reported = repr(await viewer.explain(waiting))
    assert "LIMIT_FULL" in reported
    assert "bank" not in reported


async def test_a_namespace_admin_cannot_grant_more_than_it_has(teams: Teams) -> None:
    admin = await teams.client(Role.ADMIN, expires_in=timedelta(days=1))
    grant = (await admin.create_token("helper", Role.OPERATOR)).grant
    assert (grant.namespace, grant.queues, grant.expire_time) == ("shop", ("default",), NOW + timedelta(days=1))
    for settings in ({"namespace": "bank"}, {"queues": ["shell"]}, {"queues": ["*"]}):
        with pytest.raises(PermissionDenied):
            await admin.create_token("more", Role.EDITOR, **settings)
    with pytest.raises(PermissionDenied):
        await admin.grant_role(GrantKind.PERSON, "*", Role.VIEWER)
    for name in ("root", "bank-token"):
        with pytest.raises(GrantNotFound):
            await admin.revoke(name)
    assert [one.name async for one in admin.grants(page_size=1)] == ["helper", "shop-token", "t1"]
