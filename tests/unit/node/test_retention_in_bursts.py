"""Retention yields to a burst only while the expired rows crowd nothing out."""

import asyncio
from collections import Counter
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest

from raftsched.client import Client, JobSpec, Retention
from raftsched.client.transport import stand_in
from raftsched.dispatch.load import Load
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS
from raftsched.model.retention import RetentionSettings, SizeBudget
from raftsched.node.disk_watch import DiskWatch
from raftsched.testing.channel import LocalChannel
from raftsched.testing.node import ADDRESS, LocalNode
from tests.unit.state.support.machines import START_MS, ack_command

BUDGET_BYTES, HISTORY = 4 << 20, 50
BRIEF = JobSpec("brief", payload=bytes(range(256)) * 400, retention=Retention(max_age=timedelta(seconds=3)))


@pytest.fixture(autouse=True)
def overloaded(monkeypatch: pytest.MonkeyPatch) -> None:
    """No round takes any time on a simulated clock."""
    monkeypatch.setattr(Load, "is_overloaded", lambda *_: True)


def jobs_left(directory: Path, batches: list[list[JobSpec]]) -> Counter[str]:
    """Runs a batch each second, on a node with a size budget. Returns the number of stored jobs of each handler."""

    async def run() -> Counter[str]:
        node = LocalNode(directory, START_MS, RetentionSettings(max_size=SizeBudget(BUDGET_BYTES), min_age_ms=10_000))
        with closing(node.core), stand_in.serving(stand_in.StandIn(lambda: LocalChannel(node), 60, "")):
            return await run_each_second(node, batches)

    return asyncio.run(run())


async def run_each_second(node: LocalNode, batches: list[list[JobSpec]]) -> Counter[str]:
    opening = command_pb2.OpenSession(worker="worker", queues=["default"], ttl_ms=DAY_MS)
    await node.core.submit(command_pb2.Command(open_session=opening))
    lease = command_pb2.Lease(session=max(node.core.machine.sessions), queues=["default"], limit=500)
    async with Client([ADDRESS]) as client:
        for batch in batches:
            await client.create_many(batch)
            node.move_to(node.now_ms + 1_000)
            leased = await node.core.submit(command_pb2.Command(lease=lease))
            ack = ack_command(leased.token, leased.executions, node.now_ms, node.now_ms)
            await node.core.submit(command_pb2.Command(ack=ack))
        return Counter([job.handler async for job in client.list()])


def test_expired_jobs_stay_while_there_is_room(tmp_path: Path) -> None:
    assert jobs_left(tmp_path, [[BRIEF]] * 20) == {"brief": 20}


def test_a_job_that_keeps_only_its_last_runs_does_not_end_the_pause(tmp_path: Path) -> None:
    counted = JobSpec("counted", every=timedelta(seconds=1), retention=Retention(max_executions=3))
    assert jobs_left(tmp_path, [[counted, BRIEF], *[[BRIEF]] * 19])["brief"] == 20


def test_expired_jobs_go_before_the_budget_shortens_the_history(tmp_path: Path) -> None:
    left = jobs_left(tmp_path, [[JobSpec("kept")] * HISTORY, *[[BRIEF]] * 100])
    assert left["kept"] == HISTORY
    assert left["brief"] * len(BRIEF.payload) < BUDGET_BYTES


@pytest.mark.parametrize("flag", ["is_any_tight", "is_near_warning"])
def test_expired_jobs_go_at_once_if_a_disk_fills(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flag: str) -> None:
    # This node measures no disk.
    monkeypatch.setattr(DiskWatch, flag, property(lambda _: True, lambda *_: None), raising=False)
    assert jobs_left(tmp_path, [[BRIEF]] * 20)["brief"] < 8
