"""Replacing and revoking grants: an admin remains, a revoked token stays revoked, and no grant reaches too far."""

import asyncio
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner, Result

from raftsched.cli.main import main
from raftsched.cli.node.initial_tokens import initial_grant
from raftsched.client import AccessMode, Client, GrantKind, JobSpec, Node, Role, SyncClient
from raftsched.client.errors import InvalidField, NameTaken, NoQuorum, OutcomeUnknown, PermissionDenied, Unauthenticated
from raftsched.model.grants import token_hash
from raftsched.node.auth_settings import AuthSettings
from raftsched.v1.access_pb2 import ACCESS_MODE_ENFORCE
from tests.unit.api.access.support import NOW, Teams
from tests.unit.api.http.support import serving_http
from tests.unit.api.support import another_node, running_api
from tests.waiting import DEADLINE_S, eventually

HOUR = timedelta(hours=1)


@asynccontextmanager
async def enforcing(path: Path) -> AsyncIterator[Teams]:
    """Runs an empty node whose only admin is the token "root"."""
    async with running_api(path) as api, AsyncExitStack() as stack:
        admin = await stack.enter_async_context(Client([api.address], token="r" * 32))
        await admin.create_token("root", Role.ADMIN, token="r" * 32)
        await admin.set_access_mode(AccessMode.ENFORCE)
        yield Teams(api, admin, "r" * 32, stack, {})


async def run(teams: Teams, line: str) -> Result:
    words = ["--node", teams.api.address, *line.split()]
    return await asyncio.to_thread(CliRunner().invoke, main, words, env={"RAFTSCHED_TOKEN": teams.admin_token})


async def role_of(teams: Teams, token: str) -> Role | None:
    try:
        grant = (await (await teams.using(token)).who_am_i()).grant
    except Unauthenticated:
        return None
    return grant.role if grant else None


async def test_the_last_admin_who_can_sign_in_is_not_revoked(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams:
        await teams.token(Role.ADMIN, "shop")
        await teams.token(Role.ADMIN, "", expires_in=HOUR)
        teams.api.core.now_ms += 3_600_000
        await teams.admin.grant_role(GrantKind.PERSON, "ann", Role.ADMIN)
        await teams.admin.grant_role(GrantKind.CERTIFICATE, "CN=ops", Role.ADMIN)
        with pytest.raises(InvalidField, match="lock everybody out"):
            await teams.admin.revoke("root")
        await teams.admin.set_access_mode(AccessMode.OPEN)
        await teams.admin.revoke("root")
        with pytest.raises(InvalidField, match="lock everybody out"):
            await teams.admin.set_access_mode(AccessMode.ENFORCE)


async def test_an_admin_who_expires_is_enough_with_a_warning(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams:
        assert "no admin token" not in (await run(teams, "auth enforce")).stderr
        token = await teams.token(Role.ADMIN, "", expires_in=HOUR)
        revoked = await run(teams, "token revoke root")
        await (await teams.using(token)).set_access_mode(AccessMode.OPEN)
        words = ["--node", teams.api.address, "auth", "enforce"]
        for result in (revoked, await asyncio.to_thread(CliRunner().invoke, main, words)):
            assert (result.exit_code, "no admin token is valid after" in result.stderr) == (0, True)


async def test_a_revoked_token_comes_back_only_with_reinstate(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams, serving_http(teams.api) as http:

        async def create(name: str, role: str, **fields: bool) -> int:
            body = {"name": name, "role": role, "token_sha256": token_hash("w" * 32).hex(), **fields}
            return (await http.send("POST /api/grants", body, authorization=f"Bearer {teams.admin_token}")).status

        await create("w", "VIEWER")
        await teams.admin.revoke("w")
        for replace in (False, True):
            with pytest.raises(InvalidField, match="revoked"):
                await teams.admin.create_token("w", Role.EDITOR, token="w" * 32, replace=replace)
        assert [await create("w", "VIEWER"), await create("other", "EDITOR")] == [400, 400]
        await teams.admin.create_token("w", Role.VIEWER)
        assert await create("w", "EDITOR") == 400
        await teams.admin.revoke("w")
        assert (await create("w", "EDITOR"), await role_of(teams, "w" * 32)) == (400, None)
        await create("w", "EDITOR", reinstate=True)
        assert await role_of(teams, "w" * 32) == Role.EDITOR


async def test_a_replaced_token_is_called_revoked_under_every_name(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams:
        old = await teams.token(Role.VIEWER)
        await teams.admin.create_token("t1", Role.VIEWER, namespace="shop", replace=True, overlap=HOUR)
        teams.api.core.now_ms += 3_600_000
        for name in ("t1", "other"):
            with pytest.raises(InvalidField, match="revoked"):
                await teams.admin.create_token(name, Role.VIEWER, token=old)


async def test_a_node_that_enforces_roles_by_itself_keeps_an_admin_too(tmp_path: Path) -> None:
    async with running_api(tmp_path, auth=AuthSettings(enforce=True, admin_token="n" * 32)) as api:
        async with Client([api.address], token="n" * 32) as client:
            await client.create_token("ann", Role.ADMIN)
            await client.revoke("ann")
            token = (await client.create_token("bob", Role.ADMIN)).token
        async with (
            another_node(api.core, auth=AuthSettings(enforce=True)) as other,
            Client([other.address], token=token) as client,
        ):
            with pytest.raises(InvalidField, match="lock everybody out"):
                await client.revoke("bob")


async def test_an_admin_replaces_its_own_token_but_not_by_a_lesser_one(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams:
        for lesser in ("--role editor", "--role admin --namespace shop"):
            assert "lock everybody out" in (await run(teams, f"token create root --replace {lesser}")).output
        assert "add --replace" in (await run(teams, "token create root --role admin")).output
        new = (await run(teams, "token create root --role admin --replace")).stdout.strip()
        assert [await role_of(teams, token) for token in (teams.admin_token, new)] == [None, Role.ADMIN]


@pytest.mark.parametrize(
    ("end", "has_quorum", "succeeds"),
    [
        (Unauthenticated, True, True),
        (Unauthenticated, False, False),
        (OutcomeUnknown, True, False),
        (KeyboardInterrupt, True, False),
    ],
)
async def test_an_admins_new_token_is_printed_although_the_response_is_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: type[BaseException], has_quorum: bool, succeeds: bool
) -> None:
    """Unauthenticated is the response to a retry, which still sends the replaced token."""
    create_token = SyncClient.create_token

    def lose_response(*arguments: Any, **named: Any) -> None:
        create_token(*arguments, **named)
        raise end

    monkeypatch.setattr(SyncClient, "create_token", lose_response)
    if not has_quorum:
        monkeypatch.setattr(SyncClient, "who_am_i", Mock(side_effect=NoQuorum))
    async with enforcing(tmp_path) as teams:
        result = await run(teams, "token create root --role admin --replace")
        assert [await role_of(teams, one) for one in (teams.admin_token, result.stdout.strip())] == [None, Role.ADMIN]
        assert (result.exit_code == 0) == succeeds


@pytest.mark.suite("long")
@pytest.mark.parametrize("redirection", ["", ">/dev/full", ">&-"], ids=["broken pipe", "full disk", "closed"])
async def test_a_new_token_goes_to_standard_error_if_standard_output_fails(tmp_path: Path, redirection: str) -> None:
    script = f'exec "$0" -m raftsched token create root --role admin --replace {redirection}'
    reader, writer = os.pipe()
    os.close(reader)
    async with enforcing(tmp_path) as teams:
        variables = {"RAFTSCHED_NODES": teams.api.address, "RAFTSCHED_TOKEN": teams.admin_token}
        command = await asyncio.create_subprocess_exec(
            "sh", "-c", script, sys.executable, stdout=writer, stderr=subprocess.PIPE, env=os.environ | variables
        )
        os.close(writer)
        _, errors = await asyncio.wait_for(command.communicate(), DEADLINE_S)
        assert command.returncode == 1, errors
        assert await role_of(teams, errors.decode().split()[-1]) == Role.ADMIN, errors


async def test_a_replacement_warns_if_it_changes_the_role(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams:
        for command in ("token create workers --replace", "auth grant --person ann --replace"):
            for _ in range(2):
                assert "warning" not in (await run(teams, f"{command} --role editor")).stderr
            lowered = await run(teams, f"{command} --role worker")
            assert (lowered.exit_code, "warning" in lowered.stdout) == (0, False)
            assert "had the role editor, and now has the role worker" in lowered.stderr
        # The recipe in docs/operating/kubernetes-maintenance.md reads the role from the third column.
        rows = (await run(teams, "token list --limit 10000")).stdout.splitlines()
        assert ["workers", "token", "worker"] in [row.split()[:3] for row in rows]


async def test_initial_tokens_are_created_once_in_a_clusters_life(tmp_path: Path) -> None:
    def starting_with(name: str) -> AuthSettings:
        grant = initial_grant(name, {"role": "admin", "sha256": token_hash(name * 32).hex()})
        return AuthSettings(enforce=True, initial_grants=(grant,))

    async with running_api(tmp_path, auth=starting_with("a")) as api, Client([api.address], token="a" * 32) as first:
        assert (await first.who_am_i()).grant.name == "a"
        await eventually(lambda: api.core.machine.access.mode == ACCESS_MODE_ENFORCE, "the cluster enforces roles")
        async with (
            another_node(api.core, auth=starting_with("b")) as later,
            Client([later.address], token="b" * 32) as second,
        ):
            with pytest.raises(Unauthenticated):
                await second.who_am_i()


async def test_a_replaced_token_keeps_its_old_role_until_the_overlap_ends(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams:
        old = await teams.token(Role.VIEWER, "")
        new = (await run(teams, "token create t1 --role editor --replace --overlap 1h")).stdout.strip()
        assert [await role_of(teams, token) for token in (old, new)] == [Role.VIEWER, Role.EDITOR]
        assert [one.overlap_end_time async for one in teams.admin.grants()] == [None, NOW + HOUR]
        teams.api.core.now_ms += 3_600_000
        assert [await role_of(teams, token) for token in (old, new)] == [None, Role.EDITOR]
        with pytest.raises(InvalidField, match="overlap"):
            await teams.admin.create_token("t1", Role.VIEWER, overlap=HOUR)


async def test_a_deployment_does_not_bring_back_a_revoked_token(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("w" * 32)
    deploy = f"token create workers --role worker --from-file {tmp_path / 'token'} --replace"
    async with enforcing(tmp_path) as teams:
        assert (await run(teams, deploy)).exit_code == 0
        await teams.admin.revoke("workers")
        assert "--reinstate" in (await run(teams, deploy)).output
        assert await role_of(teams, "w" * 32) is None
        assert (await run(teams, f"{deploy} --reinstate")).exit_code == 0
        assert await role_of(teams, "w" * 32) == Role.WORKER


async def test_an_expired_grant_is_marked_and_frees_its_name(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams:
        await teams.token(Role.VIEWER, expires_in=HOUR)
        teams.api.core.now_ms += 3_600_000
        assert (await run(teams, "token list")).output.count("expired") == 1
        assert await role_of(teams, (await teams.admin.create_token("t1", Role.EDITOR)).token) == Role.EDITOR


async def test_a_namespace_admin_revokes_only_what_it_could_have_given(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams:
        ours = await teams.client(Role.ADMIN)
        await teams.admin.grant_role(GrantKind.PERSON, "ann", Role.VIEWER, namespace="shop")
        await teams.admin.create_token("shell", Role.WORKER, namespace="shop", queues=["shell"])
        await teams.admin.create_token("wide", Role.OPERATOR, namespace="shop")
        for name in ("ann", "shell", "wide"):
            with pytest.raises(PermissionDenied):
                await ours.revoke(name)
        for name, revoker in (("ours", ours), ("theirs", teams.admin)):
            await teams.admin.create_token(name, Role.VIEWER, namespace="shop")
            await revoker.revoke(name)
        trail = [one.name async for one in ours.audit() if one.action == "grant.revoke"]
        assert trail == ["theirs", "ours"]


async def test_a_namespace_admin_replaces_only_its_own_and_sees_a_token_leave(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams:
        ours = await teams.client(Role.ADMIN)
        await teams.token(Role.WORKER, queues=["shell"])
        with pytest.raises(NameTaken):
            await ours.create_token("root", Role.VIEWER, replace=True)
        with pytest.raises(PermissionDenied):
            await ours.create_token("t2", Role.VIEWER, replace=True)
        before = [one.id async for one in ours.audit()]
        await teams.admin.create_token("t2", Role.WORKER, namespace="*", replace=True)
        assert [one.name async for one in ours.audit() if one.id not in before] == [""]


async def test_rest_replaces_a_token_and_refuses_an_empty_value_that_would_widen_it(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams, serving_http(teams.api) as http:
        admin, body = {"authorization": f"Bearer {teams.admin_token}"}, {"name": "t", "role": "OPERATOR"}
        for query, empty in (
            ("", {"namespace": ""}),
            ("", {"namespace": None}),
            ("", {"queues": []}),
            ("?namespace=", {}),
        ):
            assert (await http.send(f"POST /api/grants{query}", body | empty, **admin)).status == 400
        await http.ok("POST /api/grants", body, **admin)
        replaced = await http.ok("POST /api/grants", body | {"replace": True, "overlap": "60s"}, **admin)
        assert datetime.fromisoformat(replaced["overlap_end_time"]) == NOW + timedelta(seconds=60)


async def test_a_namespace_does_not_list_a_workflow_with_a_step_of_another(tmp_path: Path) -> None:
    async with enforcing(tmp_path) as teams:
        created = [
            await teams.admin.create_workflow(
                [Node("a", JobSpec("h", namespace="shop")), Node("b", JobSpec("h", namespace=second))]
            )
            for second in ("shop", "bank")
        ]
        assert [one.id async for one in (await teams.client(Role.VIEWER)).workflows()] == [created[0].id]
