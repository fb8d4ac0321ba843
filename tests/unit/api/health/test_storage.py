"""The health report says whether the data of level 5 has gained its checksums."""

from pathlib import Path

import pytest

from raftsched.client import Client
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model import levels
from raftsched.state.commands import set_level
from tests.unit.api.support import running_api


async def test_missing_checksums_show_until_the_migration_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_api(tmp_path, level=levels.CHECKSUMS - 1) as api, Client([api.address]) as client:

        async def shows_after(command: Command) -> bool:
            api.core.apply(command)
            api.core.machine.commit()
            return "checksums" in (await client.health()).storage.summary

        await client.create("mail")
        assert not await shows_after(Command(tick={"limit": 1_000}))
        with monkeypatch.context() as patch:
            patch.setattr(set_level, "CHECKSUMMED_AT_ONCE", 1)
            assert await shows_after(Command(set_level={"level": levels.CHECKSUMS}))
        assert await shows_after(Command(tick={"limit": 1_000, "defers_checksums": True}))
        assert not await shows_after(Command(tick={"limit": 1_000}))
