"""The event loop is notified when the core thread ends, with or without an error."""

import asyncio
from pathlib import Path

import lmdb
import pytest

from tests.unit.node.core_support import started
from tests.waiting import DEADLINE_S


async def test_a_core_that_is_stopped_says_so(tmp_path: Path) -> None:
    core, callbacks = await started(tmp_path)
    await core.stop()
    async with asyncio.timeout(DEADLINE_S):
        assert await callbacks.stopped is None


async def test_a_failed_final_commit_is_reported_to_the_event_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a node on a full disk would exit as if all were well, or never exit."""
    core, callbacks = await started(tmp_path)
    close_without_commit = core._engine.close

    def close(*, commit: bool) -> None:
        close_without_commit(commit=False)
        assert commit
        raise lmdb.DiskError("No space left on device")

    monkeypatch.setattr(core._engine, "close", close)
    await core.stop()
    async with asyncio.timeout(DEADLINE_S):
        assert isinstance(await callbacks.stopped, lmdb.DiskError)
