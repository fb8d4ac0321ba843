"""Submitting several commands to the core thread together, and waiting for a state commit."""

import asyncio
from pathlib import Path

import pytest

from raftsched.api.jobs.convert import create_jobs_command
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import NameTaken
from raftsched.raft import state_commits
from raftsched.state.queries.backfills import get_backfill
from raftsched.state.queries.jobs import get_job
from raftsched.state.results import BackfillChanged, JobsCreated, Rejected, Result
from raftsched.store import id_columns
from raftsched.store.environment import View
from tests.unit.api.job_requests import NOW_MS, job
from tests.unit.node.core_support import started
from tests.unit.state.support.machines import create_command, profile
from tests.waiting import DEADLINE_S


def name_of(view: View, result: Result) -> str:
    assert isinstance(result, JobsCreated)
    created = get_job(view, result.job_ids[0])
    assert created is not None
    return created.row.name


def creation(name: str, number: int) -> command_pb2.Command:
    return create_jobs_command([job(name=name)], f"key-{number}", NOW_MS, batch=False)


async def test_each_command_has_its_own_result_in_submission_order(tmp_path: Path) -> None:
    core, _ = await started(tmp_path)
    try:
        commands = [creation(name, number) for number, name in enumerate(("a", "b", "a", "c"))]
        results = await core.submit_many(commands, 10, name_of)
        assert [found for _, found in results] == ["a", "b", None, "c"]
        refused = results[2][0]
        assert isinstance(refused, Rejected)
        assert isinstance(refused.error, NameTaken)
        assert await core.submit_many([], 10, name_of) == []
    finally:
        await core.stop()


async def test_a_later_command_of_the_same_entry_may_have_deleted_a_commands_rows(tmp_path: Path) -> None:
    core, _ = await started(tmp_path)
    try:
        now_ms = core.wall_ms()
        series = create_command(every_ms=60_000, due_ms=now_ms + 3_600_000)
        created = await core.submit(command_pb2.Command(create_jobs=series))
        assert isinstance(created, JobsCreated)
        (job,) = created.job_ids
        ticks_ms = [now_ms - 120_000, now_ms - 60_000]
        backfill = command_pb2.CreateBackfill(
            job=job,
            ticks_ms=id_columns.pack_ids(ticks_ms),
            start_ms=ticks_ms[0],
            end_ms=ticks_ms[1] + 1,
            interval_ms=1_000,
            job_profile=1,
            job_schedule=1,
            profile=profile().SerializeToString(),
            key="k",
        )

        def on_applied(view: View, result: Result) -> tuple[str, object]:
            row = get_backfill(view, result.backfill) if isinstance(result, BackfillChanged) else None
            return type(result).__name__, row

        # The commands are submitted together, so that they share one entry.
        delete = command_pb2.Command(delete_job=command_pb2.DeleteJob(job=job))
        results = await core.submit_many([command_pb2.Command(create_backfill=backfill), delete], 10, on_applied)
        assert [found for _, found in results] == [("BackfillChanged", None), ("JobChanged", None)]
    finally:
        await core.stop()


async def test_a_reader_of_a_future_index_waits_only_until_that_entry_is_applied(tmp_path: Path) -> None:
    core, _ = await started(tmp_path)
    try:
        # With this interval, the state is committed only when a reader asks for it.
        core._engine.replica._commits._interval_s = 1e9
        await core.submit(creation("a", 1))
        index = core.machine.applied_index + 1
        read = asyncio.create_task(core.committed(index))
        await asyncio.sleep(0)
        await core.submit(creation("b", 2))
        await asyncio.wait_for(read, DEADLINE_S)
        with core.store.read() as view:
            assert view.state().applied_index >= index
    finally:
        await core.stop()


@pytest.mark.parametrize("reader", ["fresh", "status", "vitals"])
async def test_a_reader_gets_the_commit_that_an_unread_state_puts_off(
    tmp_path: Path, reader: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_commits, "MOST_INTERVALS", 10_000)
    core, _ = await started(tmp_path)
    try:
        await core.submit(creation("a", 1))
        await core.committed(core.machine.applied_index)
        await core.submit(creation("b", 2))
        index = core.machine.applied_index
        async with asyncio.timeout(DEADLINE_S):
            while core.machine.committed_index < index:
                await getattr(core, reader)()
                await asyncio.sleep(0.01)
    finally:
        await core.stop()
