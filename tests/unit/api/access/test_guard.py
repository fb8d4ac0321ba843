"""Tests the guard: access modes, revocation, streams, rate limits, proxy users, node tokens and token secrecy."""

import asyncio
import logging
import random
from datetime import timedelta
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from raftsched.client import (
    AccessMode,
    CallerProof,
    Client,
    GrantKind,
    InvalidField,
    PermissionDenied,
    Role,
    Unauthenticated,
)
from raftsched.model import errors
from raftsched.model.grants import token_hash
from raftsched.node.auth_settings import AuthSettings
from raftsched.v1 import cluster_pb2, dedup_pb2, dedup_pb2_grpc, job_pb2
from tests.unit.api.access.support import Teams, bearer, watching
from tests.unit.api.http.support import NIGHTLY, read_response, serving_http
from tests.unit.api.support import Api, another_node, refused, running_api
from tests.waiting import DEADLINE_S

FILE_TOKEN = "f" * 32


async def end_of(stream: Any) -> str:
    async with refused() as error:
        while await stream.read():
            pass
    return error.reason


async def test_an_open_cluster_identifies_a_token_but_refuses_no_call(api: Api, sdk: Client) -> None:
    with pytest.raises(InvalidField, match="no admin"):
        await sdk.set_access_mode(AccessMode.ENFORCE)
    for token in ((await sdk.create_token("reader", Role.VIEWER)).token, "unknown"):
        async with Client([api.address], token=token, caller="ann") as client:
            await client.create("h")
    callers = [str(record.caller) async for record in sdk.audit(action="job")]
    assert callers == ["ann (stated)", "reader (token, states ann)"]
    assert await sdk.refusals() == []


async def test_observe_mode_records_refusals_and_changes_no_request(teams: Teams) -> None:
    viewer, stranger = await teams.client(Role.VIEWER), await teams.using("", caller="old-script")
    await teams.admin.set_access_mode(AccessMode.OPEN)
    stream = await watching(teams.api, "")
    await teams.admin.set_access_mode(AccessMode.OBSERVE)
    for _ in range(2):
        await stranger.create("h")
    await viewer.get(teams.ids["bank"]["job"])
    await viewer.pause(teams.ids["shop"]["job"])
    listed = await teams.api.jobs.ListJobs(job_pb2.ListJobsRequest(), metadata=bearer(teams.tokens[0]))
    assert {job.namespace for job in listed.jobs} == {"shop", "bank"}
    noted = [(one.caller.name, one.call, one.count) for one in await teams.admin.refusals()]
    of_viewer = [("t1", "ListJobs", 1), ("t1", "PauseJob", 1), ("t1", "GetJob", 1)]
    assert noted == [("", "WatchEvents", 1), *of_viewer, ("old-script", "CreateJob", 2)]
    await teams.admin.set_access_mode(AccessMode.ENFORCE)
    assert await end_of(stream) == "UNAUTHENTICATED"


async def test_a_stream_that_saw_all_namespaces_ends_when_roles_are_enforced(teams: Teams) -> None:
    token = await teams.token(Role.VIEWER)
    await teams.admin.set_access_mode(AccessMode.OPEN)
    stream = await watching(teams.api, token)
    await teams.admin.set_access_mode(AccessMode.ENFORCE)
    assert await end_of(stream) == "NODE_NOT_READY"


async def test_revoking_ends_the_tokens_streams_on_each_node_and_no_others(teams: Teams) -> None:
    token, other_token = await teams.token(Role.VIEWER), await teams.token(Role.VIEWER)
    async with another_node(teams.api.core) as other, serving_http(teams.api) as http:
        streams, kept = [await watching(api, token) for api in (teams.api, other)], await watching(other, other_token)
        async with http.session.get(f"{http.url}/api/events", headers=dict(bearer(token))) as response:
            await teams.admin.revoke("t1")
            assert [await end_of(stream) for stream in streams] == ["UNAUTHENTICATED"] * 2
            assert b"UNAUTHENTICATED" in await response.read()
        assert kept.cancel()
    with pytest.raises(Unauthenticated):
        await (await teams.using(token)).status()


async def test_a_token_expires_also_in_an_open_stream(teams: Teams) -> None:
    token = await teams.token(Role.VIEWER, expires_in=timedelta(seconds=1))
    teams.api.core.now_ms += 950
    stream = await watching(teams.api, token)
    teams.api.core.now_ms += 50
    assert await end_of(stream) == "UNAUTHENTICATED"
    with pytest.raises(Unauthenticated, match="expired"):
        await (await teams.using(token)).who_am_i()


async def test_a_node_with_possibly_stale_grants_refuses_writes(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    api.core.health = cluster_pb2.NODE_HEALTH_JOINING

    async def no_barrier() -> int:
        raise errors.NoQuorum

    monkeypatch.setattr(api.core, "read_barrier", no_barrier)
    async with another_node(api.core) as fresh, refused() as error:
        await fresh.jobs.CreateJob(job_pb2.CreateJobRequest(job={"handler": "h", "run_at": {}}), timeout=DEADLINE_S)
    assert (error.reason, api.core.submitted) == ("NO_QUORUM", 0)


async def test_each_caller_has_its_own_limits(teams: Teams) -> None:
    token, other = await teams.token(Role.VIEWER, streams=1), await teams.token(Role.VIEWER, calls_per_s=1)
    stream = await watching(teams.api, token)
    async with refused() as error:
        await watching(teams.api, token)
    assert (error.reason, error.metadata["limit"]) == ("OVERLOADED", "1")
    stream.cancel()
    calls = [teams.api.jobs.ListJobs(job_pb2.ListJobsRequest(), metadata=bearer(other)) for _ in range(20)]
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    assert 1 <= sum(isinstance(one, job_pb2.ListJobsResponse) for one in outcomes) < 10
    assert "t2 may make 1 calls a second" in str(outcomes)
    await teams.api.jobs.ListJobs(job_pb2.ListJobsRequest(), metadata=bearer(token))


async def test_health_needs_no_token_and_reflection_needs_one(teams: Teams) -> None:
    await health_pb2_grpc.HealthStub(teams.api.channel).Check(health_pb2.HealthCheckRequest())
    reflect = reflection_pb2_grpc.ServerReflectionStub(teams.api.channel).ServerReflectionInfo
    request = reflection_pb2.ServerReflectionRequest(list_services="")
    assert await reflect(iter([request]), metadata=bearer(await teams.token(Role.WORKER))).read()
    assert await end_of(reflect()) == "UNAUTHENTICATED"


async def test_who_am_i_returns_the_role_and_the_allowed_calls(teams: Teams) -> None:
    found = await (await teams.client(Role.WORKER, queues=["mail"])).who_am_i()
    assert (found.caller.name, found.mode) == ("t1", AccessMode.ENFORCE)
    assert (found.grant.role, found.grant.namespace, found.grant.queues) == (Role.WORKER, "shop", ("mail",))
    assert found.calls == (
        "AmendJournal",
        "BulkChangeKeys",
        "CancelChildren",
        "CheckSchedules",
        "CheckWait",
        "Claim",
        "Complete",
        "Connect",
        "ContinueAsNew",
        "GetJournal",
        "GetKeys",
        "GetResult",
        "ListChildren",
        "ListSetMembers",
        "ReceiveBroadcasts",
        "ReportSchedules",
        "SetCleanup",
        "SpawnChildren",
        "WhoAmI",
    )


async def test_an_editor_puts_keys_in_its_namespace_and_a_worker_only_reads_them(teams: Teams) -> None:
    await (await teams.client(Role.EDITOR)).put_keys({"k": b"shop"})
    worker = await teams.using(token := await teams.token(Role.WORKER))
    with pytest.raises(PermissionDenied, match="needs the role editor"):
        await worker.put_keys({"k": b"worker"})
    put = dedup_pb2.CompleteRequest(key="k", put=dedup_pb2.KeyPut())
    async with refused() as error:
        await dedup_pb2_grpc.DedupServiceStub(teams.api.channel).Complete(put, metadata=bearer(token))
    assert error.reason == "PERMISSION_DENIED"
    of_bank = await teams.using(await teams.token(Role.EDITOR, "bank"), "shop")
    for call in (of_bank.put_keys({"k": b"bank"}), of_bank.get_key("k")):
        with pytest.raises(PermissionDenied):
            await call
    assert (await worker.get_key("k"), await of_bank.get_key("k", namespace="bank")) == (b"shop", None)


async def test_a_nodes_settings_protect_it_from_the_start(tmp_path: Path) -> None:
    auth = AuthSettings(admin_token=FILE_TOKEN, enforce=True)
    async with running_api(tmp_path, auth=auth) as api:
        async with Client([api.address]) as stranger:
            with pytest.raises(Unauthenticated):
                await stranger.create_token("mine", Role.ADMIN)
        async with Client([api.address], token=FILE_TOKEN) as admin:
            await admin.create("h")
            with pytest.raises(InvalidField, match=r"auth\.enforce"):
                await admin.set_access_mode(AccessMode.OPEN)


async def test_the_token_files_of_the_http_port_are_valid_only_on_that_port(teams: Teams) -> None:
    token = await teams.token(Role.VIEWER)
    async with serving_http(teams.api, write_token=FILE_TOKEN) as http:
        await http.ok("POST /api/jobs", NIGHTLY, authorization=f"Bearer {FILE_TOKEN}")
        assert await http.ok("GET /api/access", authorization=f"Bearer {token}") == {"role": "read", "tokens": True}
    with pytest.raises(Unauthenticated):
        await (await teams.using(FILE_TOKEN)).status()


@pytest.mark.parametrize("proxy", ["127.0.0.0/8", "192.0.2.1"])
async def test_only_a_trusted_proxy_names_a_person(teams: Teams, proxy: str) -> None:
    await teams.admin.grant_role(GrantKind.PERSON, "zoë@shop", Role.EDITOR, namespace="shop")
    auth = AuthSettings(user_header="X-User", trusted_proxies=(ip_network(proxy),))
    async with serving_http(teams.api, auth=auth) as http:
        response = await http.send("POST /api/jobs", NIGHTLY, x_user="zoë@shop", authorization="Bearer of-the-proxy")
        if proxy == "192.0.2.1":
            assert response.refusal == (401, "UNAUTHENTICATED")
            return
        caller = (await anext(teams.admin.audit(action="job.create"))).caller
        assert (response.status, caller.name, caller.proof) == (201, "zoë@shop", CallerProof.PROXY)
        # A person cannot get a token's grant by having the token's name.
        assert (await http.send("GET /api/whoami", x_user="root")).refusal == (403, "PERMISSION_DENIED")
        async with http.session.get(
            f"{http.url}/api/jobs", headers=[("X-User", "zoë@shop"), ("X-User", "bob")]
        ) as twice:
            assert twice.status == 401
        await teams.admin.grant_role(GrantKind.PERSON, "*", Role.VIEWER)
        found = await http.ok("GET /api/whoami", x_user="bob")
        assert (found["caller"]["name"], found["grant"]["role"]) == ("bob", "VIEWER")


async def test_a_token_is_shown_once_and_appears_nowhere_else(teams: Teams, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    admin = {"authorization": f"Bearer {teams.admin_token}"}
    async with serving_http(teams.api) as http:
        line, body = "POST /api/grants", {"name": "rest", "role": "VIEWER"}
        token = (await http.ok(line, body, idempotency_key="k", **admin))["token"]
        shown = [await http.ok(line, body, idempotency_key="k", **admin)]
        with pytest.raises(PermissionDenied) as denied:
            await (await teams.using(token)).create("h")
        await teams.admin.revoke("rest")
        # A delayed duplicate of the request does not restore the grant.
        shown.append(await http.ok(line, body, idempotency_key="k", **admin))
        shown.append((await http.send("GET /api/jobs", authorization=f"Bearer {token}")).json)
        assert shown[-1]["status"] == 401
        shown += [await http.ok(f"GET /api/{path}", **admin) for path in ("grants", "audit", "refusals", "whoami")]
    text = f"{shown} {denied.value} {[vars(record) for record in caplog.records]}"
    for secret in (token, teams.admin_token):
        assert secret[4:] not in text
        assert token_hash(secret).hex() not in text
        assert secret.encode() not in (teams.api.core.store.path / "data.mdb").read_bytes()


async def test_arbitrary_header_bytes_neither_gain_a_role_nor_break_the_port(teams: Teams) -> None:
    await teams.admin.grant_role(GrantKind.PERSON, "ann", Role.VIEWER)
    rng, token = random.Random(1), teams.admin_token.encode()
    pieces = (b"Bearer ", token[:-1], b"an", b"*", b",", b"%", b"\xff", b"\xc3\xa9", b"\x00", b"x" * 3_000)
    auth = AuthSettings(user_header="X-User", trusted_proxies=(ip_network("127.0.0.1"),))
    statuses = set()
    async with serving_http(teams.api, auth=auth) as http:
        for _ in range(150):
            names = rng.sample([b"Authorization", b"X-User", b"Raftsched-Caller"], rng.randint(1, 3))
            headers = b"".join(b"%b: %b\r\n" % (name, b"".join(rng.choices(pieces, k=3))) for name in names)
            async with http.raw(b"GET /api/jobs HTTP/1.1\r\nHost: localhost\r\n%b\r\n" % headers) as (reader, _writer):
                response = await read_response(reader)
            statuses.add(response.status)
    assert {401, 403} <= statuses <= {400, 401, 403, 431}
