"""OBSERVE mode records every call that ENFORCE would change. Only admins see which ports are open."""

from datetime import timedelta
from typing import Any

import pytest

from raftsched.api.access import guard as guard_module
from raftsched.client import AccessMode, GrantKind, Role
from raftsched.v1 import access_pb2, access_pb2_grpc, cluster_pb2, job_pb2
from tests.unit.api.access.support import Teams, bearer, watching


async def recorded(teams: Teams) -> dict[tuple[str, str], str]:
    return {(one.caller.name, one.call): one.message for one in await teams.admin.refusals()}


def creation(namespace: str = "") -> job_pb2.CreateJobRequest:
    return job_pb2.CreateJobRequest(job={"handler": "h", "namespace": namespace, "run_at": {}})


async def test_a_request_is_recorded_only_if_enforcing_changes_its_meaning(teams: Teams) -> None:
    shop, default, careful = [bearer(await teams.token(Role.EDITOR, one)) for one in ("shop", "default", "shop")]
    await teams.admin.set_access_mode(AccessMode.OBSERVE)
    jobs = teams.api.jobs
    assert (await jobs.CreateJob(creation(), metadata=shop)).job.namespace == "default"
    await teams.api.cluster.GetStatus(cluster_pb2.GetStatusRequest(), metadata=shop)
    await jobs.CreateJob(creation(), metadata=default)
    await jobs.ListJobs(job_pb2.ListJobsRequest(), metadata=default)
    await jobs.CreateJob(creation("shop"), metadata=careful)
    client = await teams.using(teams.tokens[2])
    await client.update(teams.ids["shop"]["job"], priority=3)
    await client.get(teams.ids["shop"]["job"])
    await client.who_am_i()
    found = await recorded(teams)
    assert found.keys() == {("t1", "CreateJob"), ("t1", "GetStatus"), ("t2", "ListJobs")}
    assert "applies to shop instead of default" in found["t1", "CreateJob"]
    assert "the response omits" in found["t1", "GetStatus"]
    assert "applies to default instead of all namespaces" in found["t2", "ListJobs"]


async def test_exceeded_limits_are_recorded_but_not_applied(teams: Teams) -> None:
    slow, narrow = await teams.token(Role.VIEWER, "", calls_per_s=1), await teams.token(Role.VIEWER, "", streams=1)
    await teams.admin.set_access_mode(AccessMode.OBSERVE)
    for _ in range(10):
        await teams.api.jobs.ListJobs(job_pb2.ListJobsRequest(), metadata=bearer(slow))
    streams = [await watching(teams.api, narrow) for _ in range(2)]
    assert await recorded(teams) == {
        ("t1", "ListJobs"): "t1 may make 1 calls a second at each node.",
        ("t2", "WatchEvents"): "t2 may have 1 streams open at each node.",
    }
    assert all(stream.cancel() for stream in streams)


async def test_the_limits_of_a_namespaces_admin_are_recorded(teams: Teams) -> None:
    token = bearer(await teams.token(Role.ADMIN))
    await teams.admin.grant_role(GrantKind.PERSON, "bob", Role.VIEWER, namespace="shop")
    await teams.admin.set_access_mode(AccessMode.OBSERVE)
    stub = access_pb2_grpc.AccessServiceStub(teams.api.channel)
    grant: Any = {"name": "fast", "role": "ROLE_EDITOR", "namespace": "shop", "calls_per_s": 9_000}
    created = await stub.CreateGrant(access_pb2.CreateGrantRequest(grant=grant), metadata=token)
    await stub.RevokeGrant(access_pb2.RevokeGrantRequest(name="bob", namespace="shop"), metadata=token)
    assert (created.grant.calls_per_s, (await recorded(teams)).keys()) == (
        9_000,
        {("t1", "CreateGrant"), ("t1", "RevokeGrant")},
    )


@pytest.mark.parametrize("has_expired", [False, True])
async def test_taking_the_name_of_another_namespaces_grant_is_recorded(teams: Teams, has_expired: bool) -> None:
    admin = await teams.client(Role.ADMIN, queues=["*"])
    await teams.token(Role.VIEWER, "bank", expires_in=timedelta(seconds=1 if has_expired else 3_600))
    await teams.admin.set_access_mode(AccessMode.OBSERVE)
    teams.api.core.now_ms += 2_000
    await admin.create_token("t2", Role.VIEWER, namespace="shop", replace=not has_expired)
    assert "cannot revoke or replace t2" in (await recorded(teams))["t1", "CreateGrant"]


async def test_an_open_stream_stays_listed_as_recent(teams: Teams, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(guard_module, "MAX_REFUSALS", 1)
    await teams.admin.set_access_mode(AccessMode.OBSERVE)
    stream = await watching(teams.api, "unknown")
    (first,) = await teams.admin.refusals()
    teams.api.core.now_ms += 5_000
    (later,) = await teams.admin.refusals()
    assert (later.count, later.last_time - first.last_time) == (1, timedelta(seconds=5))
    await teams.api.jobs.ListJobs(job_pb2.ListJobsRequest())
    assert [(one.call, one.count) for one in await teams.admin.refusals()] == [("WatchEvents", 1)]
    assert stream.cancel()


@pytest.mark.parametrize(("role", "namespace"), [(Role.EDITOR, ""), (Role.ADMIN, "shop")])
async def test_only_an_admin_of_all_namespaces_sees_the_protection(teams: Teams, role: Role, namespace: str) -> None:
    assert (await (await teams.client(role, namespace)).status()).protection is None
    assert (await teams.admin.status()).protection.access_mode == AccessMode.ENFORCE


async def test_a_namespaces_token_gets_no_counts_instead_of_zeros(teams: Teams) -> None:
    whole = await teams.admin.status()
    assert whole.jobs
    assert whole.kept
    own = await (await teams.client(Role.APPLICATION)).status()
    assert (own.jobs, own.executions, own.dead_letters, own.kept) == (None,) * 4


async def test_the_guard_knows_how_long_ago_the_node_was_open(teams: Teams) -> None:
    guard = teams.api.server.guard
    await teams.admin.who_am_i()
    assert guard.open_until_ms(10_000) == teams.api.core.now_ms
    teams.api.core.now_ms += 10_001
    assert guard.open_until_ms(10_000) == 0
