"""A program whose token file holds a valid token is not refused, however recently the file was replaced."""

import asyncio
import json
import math
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftsched.cli.main import main
from raftsched.client import Client, Role, Unauthenticated
from raftsched.client.transport import token
from raftsched.client.transport.channels import ChannelPool
from raftsched.client.transport.failover import NodePool
from raftsched.client.transport.sockets import SocketPool
from raftsched.client.transport.target import Target
from raftsched.v1 import access_pb2
from tests.unit.api.access.support import Teams
from tests.waiting import DEADLINE_S

Renew = Callable[[Role], Awaitable[None]]


@pytest.fixture
async def renew(teams: Teams, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Renew:
    """Writes a new token to the token file, which first holds t1. Only a refusal makes a client read the file again."""
    monkeypatch.setattr(token, "_READ_EVERY_S", math.inf)
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(tmp_path / "token"))

    async def renew(role: Role) -> None:
        (tmp_path / "token").write_text(await teams.token(role))

    await renew(Role.VIEWER)
    return renew


@pytest.mark.parametrize("kind", [ChannelPool, SocketPool])
async def test_concurrent_calls_are_repeated_with_the_new_token(
    teams: Teams, renew: Renew, kind: type[NodePool]
) -> None:
    pool = kind(Target([teams.api.address]))

    async def own_name() -> str:
        request = access_pb2.WhoAmIRequest()
        return (await pool.call(lambda stubs: stubs.access.WhoAmI, request, timeout_s=DEADLINE_S)).grant.name

    try:
        await renew(Role.VIEWER)
        assert await own_name() == "t1"
        await teams.admin.revoke("t1")
        assert await asyncio.gather(own_name(), own_name(), own_name()) == ["t2"] * 3
        await teams.admin.revoke("t2")
        with pytest.raises(Unauthenticated):
            await own_name()
    finally:
        await pool.close()


async def test_a_call_is_repeated_with_a_token_of_a_higher_role(teams: Teams, renew: Renew) -> None:
    async with Client([teams.api.address], "shop") as client:
        await renew(Role.EDITOR)
        assert (await client.create("h")).handler == "h"


async def test_a_watch_outlives_its_first_token(teams: Teams, renew: Renew) -> None:
    async with Client([teams.api.address], "shop") as client, asyncio.timeout(DEADLINE_S):
        batches = client.watch()
        await anext(batches)
        await renew(Role.VIEWER)
        await teams.admin.revoke("t1")
        job = await teams.admin.create("h")
        while not (events := list(await anext(batches))):
            pass
        assert events[0].job_id == job.id
        await teams.admin.revoke("t2")
        with pytest.raises(Unauthenticated):
            [batch async for batch in batches]


@pytest.mark.usefixtures("renew")
async def test_a_command_with_json_says_that_it_ignores_the_file(teams: Teams) -> None:
    line = ["--node", teams.api.address, "--json", "auth", "whoami"]
    result = await asyncio.to_thread(CliRunner().invoke, main, line, env={"RAFTSCHED_TOKEN": teams.admin_token})
    assert json.loads(result.stdout)["grant"]["name"] == "root"
    assert "warning: RAFTSCHED_TOKEN_FILE is ignored" in result.stderr
