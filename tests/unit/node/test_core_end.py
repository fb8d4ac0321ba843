"""How a core's thread ends, and that the event loop hears of it whatever happens."""

import asyncio
from pathlib import Path

import lmdb
import pytest

from tests.unit.node.core_support import started
from tests.waiting import DEADLINE_S


async def test_a_core_that_is_stopped_says_so(tmp_path: Path) -> None:
    core, side = await started(tmp_path)
    await core.stop()
    async with asyncio.timeout(DEADLINE_S):
        assert await side.stopped is None


async def test_a_state_that_cannot_be_committed_at_the_end_is_told(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else a node on a full disk would end as if all were well, or never."""
    core, side = await started(tmp_path)
    close_without_commit = core._engine.close

    def close(*, commit: bool) -> None:
        close_without_commit(commit=False)
        assert commit
        raise lmdb.DiskError("No space left on device")

    monkeypatch.setattr(core._engine, "close", close)
    await core.stop()
    async with asyncio.timeout(DEADLINE_S):
        assert isinstance(await side.stopped, lmdb.DiskError)
