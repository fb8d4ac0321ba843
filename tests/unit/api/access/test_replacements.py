"""A replaced grant keeps what the call does not name, and a command works in the namespace of its token."""

import asyncio
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from raftsched.api.core_gate import CoreGate
from raftsched.cli.main import main
from raftsched.client import Grant, GrantKind, Role
from raftsched.client.calls.access_calls import AccessCalls
from raftsched.client.errors import InvalidField, NameTaken, PermissionDenied
from tests.unit.api.access.support import Teams
from tests.unit.api.http.support import serving_http

DAY = timedelta(days=1)
NARROW: dict[str, Any] = {
    "namespace": "shop",
    "queues": ["mail", "pdf"],
    "expires_in": 90 * DAY,
    "note": "the shop",
    "calls_per_s": 7,
    "streams": 3,
}


async def run(teams: Teams, token: str, *words: str) -> Result:
    line = ["--node", teams.api.address, *words]
    result = await asyncio.to_thread(CliRunner().invoke, main, line, env={"RAFTSCHED_TOKEN": token})
    assert result.exit_code == 0, result.output
    return result


async def stored(teams: Teams, name: str = "x") -> Grant:
    (grant,) = [one async for one in teams.admin.grants(linearizable=True) if one.name == name]
    return grant


async def test_a_replacement_has_a_field_that_a_node_before_3_0_refuses(
    teams: Teams, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_field = []
    mutate = AccessCalls._mutate

    async def recorded(self: Any, method: Any, request: Any) -> Any:
        has_field.append(request.HasField("never_expires"))
        return await mutate(self, method, request)

    monkeypatch.setattr(AccessCalls, "_mutate", recorded)
    for replaces in (False, True):
        await teams.admin.create_token("x", Role.VIEWER, replace=replaces)
        await teams.admin.grant_role(GrantKind.PERSON, "ann", Role.VIEWER, replace=replaces)
    assert has_field == [False, False, True, True]


@pytest.mark.parametrize("way", ["sdk", "command", "rest"])
async def test_a_new_token_keeps_every_restriction_and_its_lifetime_begins_anew(teams: Teams, way: str) -> None:
    old = (await teams.admin.create_token("x", Role.APPLICATION, **NARROW)).grant
    teams.api.core.now_ms += 60 * 86_400_000
    if way == "sdk":
        await teams.admin.create_token("x", Role.APPLICATION, replace=True)
    elif way == "command":
        await run(teams, teams.admin_token, "token", "create", "x", "--role=application", "--replace")
    else:
        body = {"name": "x", "role": "APPLICATION", "replace": True}
        headers = {"Authorization": f"Bearer {teams.admin_token}"}
        async with serving_http(teams.api) as http:
            response = await http.session.post(f"{http.url}/api/grants", json=body, headers=headers)
            assert response.ok, await response.text()
    assert old.create_time
    assert old.expire_time
    assert await stored(teams) == replace(
        old, create_time=old.create_time + 60 * DAY, expire_time=old.expire_time + 60 * DAY
    )


async def test_each_restriction_is_lifted_by_naming_it(teams: Teams) -> None:
    await teams.admin.create_token("x", Role.EDITOR, **NARROW)
    rotate = teams.admin_token, "token", "create", "x", "--role=editor", "--replace"
    for option, expected in [
        ("--queue=*", ("shop", ("*",), True)),
        ("--expires-in=never", ("shop", ("*",), False)),
        ("--expires-in=2d", ("shop", ("*",), True)),
        ("--expires-in=never", ("shop", ("*",), False)),
        ("--namespace=*", ("", ("*",), False)),
    ]:
        await run(teams, *rotate, option)
        grant = await stored(teams)
        assert (grant.namespace, tuple(grant.queues), bool(grant.expire_time)) == expected


async def test_a_viewers_queues_do_not_pass_to_a_role_that_can_use_them(teams: Teams) -> None:
    await teams.admin.create_token("x", Role.VIEWER, namespace="shop")
    grant = (await teams.admin.create_token("x", Role.WORKER, replace=True)).grant
    assert (grant.namespace, tuple(grant.queues), grant.streams) == ("shop", ("default",), 10_000)


async def test_a_person_keeps_the_time_of_expiry_and_needs_a_new_one_after_it(teams: Teams) -> None:
    old = await teams.admin.grant_role(GrantKind.PERSON, "x", Role.EDITOR, **NARROW)
    teams.api.core.now_ms += 60 * 86_400_000
    assert await teams.admin.grant_role(GrantKind.PERSON, "x", Role.EDITOR, replace=True) == old
    teams.api.core.now_ms += 60 * 86_400_000
    with pytest.raises(InvalidField, match="has expired"):
        await teams.admin.grant_role(GrantKind.PERSON, "x", Role.EDITOR, replace=True)


async def test_a_namespaces_admin_neither_widens_a_token_nor_learns_of_another_namespace(teams: Teams) -> None:
    admin = await teams.client(Role.ADMIN)
    await teams.admin.create_token("x", Role.EDITOR, namespace="bank", queues=["vault"])
    with pytest.raises(NameTaken):
        await admin.create_token("x", Role.EDITOR, replace=True)
    with pytest.raises(PermissionDenied):
        await admin.create_token("shop-token", Role.VIEWER, namespace="*", replace=True)


@pytest.mark.parametrize("revokes", [False, True])
async def test_a_rotation_keeps_a_narrowing_that_overtakes_it(
    teams: Teams, monkeypatch: pytest.MonkeyPatch, revokes: bool
) -> None:
    await teams.admin.create_token("x", Role.EDITOR, queues=["*"])
    submit = CoreGate.submit

    async def overtaken(*arguments: Any, **options: Any) -> Any:
        monkeypatch.undo()
        if revokes:
            await teams.admin.revoke("x")
        await teams.admin.create_token("x", Role.EDITOR, replace=not revokes, **NARROW)
        return await submit(*arguments, **options)

    monkeypatch.setattr(CoreGate, "submit", overtaken)
    rotated = await teams.admin.create_token("x", Role.EDITOR, replace=True)
    grant = (await (await teams.using(rotated.token)).who_am_i()).grant
    assert grant
    assert (grant.namespace, tuple(grant.queues), bool(grant.expire_time)) == ("shop", ("mail", "pdf"), True)


async def test_a_hosts_new_token_keeps_its_namespace_and_queues(teams: Teams, tmp_path: Path) -> None:
    add = teams.admin_token, "host", "add", "db1", f"--output={tmp_path / 'db1.host'}"
    await run(teams, *add, "--namespace=shop", "--queue=databases")
    assert "queues db1, databases" in (await run(teams, *add, "--replace")).output
    grant = await stored(teams, "host-db1")
    assert (grant.namespace, tuple(grant.queues)) == ("shop", ("db1", "databases"))


async def test_a_command_without_a_namespace_works_in_that_of_its_token_and_otherwise_in_default(teams: Teams) -> None:
    token = await teams.token(Role.EDITOR)
    await run(teams, token, "job", "create", "mail.send", "--name=mine", "--cron=0 2 * * *")
    assert (await teams.admin.get("mine")).namespace == "shop"
    for line, shown in [
        ("job list", "mine"),
        ("job get mine", "mail.send"),
        ("why mine", "mine"),
        ("failures", "shop"),
        ("calendar list", "shop-days"),
        ("job pause --handler mail.send --dry-run", "1 "),
        ("alert rule delete shop-rule", "shop-rule"),
    ]:
        output = (await run(teams, token, *line.split())).output
        assert shown in output, line
        assert "bank" not in output, line
    assert "mine" not in (await run(teams, teams.admin_token, "job", "list")).output
