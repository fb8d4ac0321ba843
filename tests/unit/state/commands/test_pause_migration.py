"""A workflow that was paused at level 2 stays paused as a whole at level 3."""

from pathlib import Path

import pytest

from raftsched.client import Client, JobSpec, Node
from raftsched.internal.v1 import command_pb2
from raftsched.state.rules.dependencies import work_queue
from raftsched.store.jobs.declarations import queued_dependency_work
from tests.unit.api.apply.support import MINUTE, lease, run_all
from tests.unit.api.support import running_api


@pytest.mark.parametrize("most_steps", [2, 1_000])
async def test_a_replay_starts_no_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, most_steps: int) -> None:
    async with running_api(tmp_path, level=2) as api, Client([api.address]) as sdk:
        for name in ("paused", "open"):
            later = Node("c", JobSpec("c", delay=MINUTE))
            await sdk.create_workflow([Node("a", JobSpec("a")), Node("b", JobSpec(name), depends_on=["a"]), later])
        api.core.fail(lease(api))
        await sdk.pause_workflow(1)
        assert (await sdk.get(2)).state == "UPSTREAM_FAILED"
        with monkeypatch.context() as patch:
            patch.setattr(work_queue, "MAX_UNITS", most_steps)
            api.core.apply(command_pb2.Command(set_level=command_pb2.SetLevel(level=3)))
            while any(queued_dependency_work(api.core.machine.view())):
                await api.core.apply_nothing()
        await sdk.replay([1, 2])
        assert [handler for handler, _ in run_all(api)] == ["a", "a", "open"]
        await sdk.resume_workflow(1)
        assert [handler for handler, _ in run_all(api)] == ["paused"]


async def test_a_rise_to_level_4_pauses_only_workflows_that_were_paused_as_a_whole(tmp_path: Path) -> None:
    async with running_api(tmp_path, level=2) as api, Client([api.address]) as sdk:
        for name in ("paused", "open", "resumed"):
            later = Node("c", JobSpec("c", delay=MINUTE))
            await sdk.create_workflow([Node("a", JobSpec("a")), Node("b", JobSpec(name), depends_on=["a"]), later])
        api.core.fail(lease(api))
        await sdk.pause_workflow(1)
        await sdk.pause_workflow(7)
        await sdk.resume_workflow(7)
        for step in (6, 9):
            await sdk.pause(step)
        rises = [command_pb2.Command(set_level={"level": level}).SerializeToString() for level in (3, 4)]
        api.core.apply_entry(command_pb2.Entry(commands=rises))
        await api.core.apply_nothing()
        assert [(await sdk.get(step)).state for step in (2, 5, 8)] == ["PAUSED", "UPSTREAM_FAILED", "UPSTREAM_FAILED"]
