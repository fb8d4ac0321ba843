"""Ending a job that has failed, or that cannot run, starts no `none_failed` downstream."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Rejected
from raftsched.state.rules.dependencies import instances, work_queue
from raftsched.store import keys
from tests.unit.state.support.graphs import NONE_FAILED, UPSTREAM_FAILED, Graph
from tests.unit.state.support.machines import MINUTE_MS, Node, cancel_command


@pytest.mark.parametrize("command", [command_pb2.CancelJob, command_pb2.DeleteJob])
@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("every_ms", [0, MINUTE_MS])
def test_ending_a_job_behind_a_failure_starts_nothing(
    node: Node, command: type, is_paused: bool, every_ms: int
) -> None:
    world = Graph(node)
    test, lint, build, deploy = world.create([[], [], [0], [1, 2]], rules={3: NONE_FAILED}, every_ms=every_ms)
    if is_paused:
        node.do(command_pb2.PauseJob(job=build))
    world.finish(lint)
    dead_letter = world.finish(test, fail=True)
    for one in (
        command(job=build),
        command_pb2.DiscardDeadLetters(executions=keys.pack_id(dead_letter)),
        command_pb2.DeleteJob(job=test),
    ):
        assert not isinstance(node.do(one), Rejected)
        world.drain()
    assert not world.fired(deploy)
    assert len(node.skipped(deploy)) == 1 if every_ms else world.state(deploy) == UPSTREAM_FAILED


@pytest.mark.parametrize("cancels_replay", [False, True])
def test_a_new_downstream_sees_the_failure_behind_a_cancel(node: Node, cancels_replay: bool) -> None:
    world = Graph(node)
    test, build = world.create([[], [0]])
    dead_letter = world.finish(test, fail=True)
    if cancels_replay:
        node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(dead_letter)))
    node.do(cancel_command(upstream := test if cancels_replay else build))
    (deploy,) = world.create([[]], outside={0: [upstream]}, rules={0: NONE_FAILED})
    assert not world.fired(deploy)


def test_a_job_that_a_replay_has_revived_is_skipped_by_its_cancel(node: Node) -> None:
    world = Graph(node)
    test, _, build, deploy = world.create([[], [], [0, 1], [2]], rules={3: NONE_FAILED})
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(world.finish(test, fail=True))))
    world.finish(test)
    node.do(cancel_command(build))
    assert world.fired(deploy) == 1


@pytest.mark.parametrize("command", [command_pb2.CancelJob, command_pb2.DeleteJob])
@pytest.mark.parametrize("paused", [[3], [2], [2, 3]])
@pytest.mark.parametrize("fails", [[True], [False], [True, False, True, True, False]])
def test_a_failure_that_a_pause_holds_back_survives_a_cancel(
    node: Node, monkeypatch: pytest.MonkeyPatch, command: type, paused: list[int], fails: list[bool]
) -> None:
    monkeypatch.setattr(instances, "INSTANCES_AT_ONCE", 4)
    world, every_ms = Graph(node), MINUTE_MS * (len(fails) > 1)
    jobs = world.create([[], [], [0], [2], [1, 3]], rules={4: NONE_FAILED}, every_ms=every_ms)
    test, _, _, package, deploy = jobs
    node.batch(*(command_pb2.PauseJob(job=jobs[at]) for at in paused))
    for number, fail in enumerate(fails):
        node.advance(every_ms if number else 0)
        world.finish(test, fail=fail)
    node.do(command(job=package))
    world.run_all()
    assert world.fired(deploy) == fails.count(False)


@pytest.mark.parametrize("command", [command_pb2.CancelJob, command_pb2.DeleteJob])
@pytest.mark.parametrize("paused", [[3], [2], [3, 4], [3, 5]], ids=str)
@pytest.mark.parametrize("is_waiting", [False, True])
def test_a_failure_that_a_pause_holds_back_reaches_indirect_downstreams(
    node: Node, monkeypatch: pytest.MonkeyPatch, command: type, paused: list[int], is_waiting: bool
) -> None:
    world = Graph(node)
    jobs = world.create([[], [], [0], [2], [3], [4], [1, 5]], rules={6: NONE_FAILED}, every_ms=MINUTE_MS)
    test, _, _, build, *_, deploy = jobs
    node.batch(*(command_pb2.PauseJob(job=jobs[at]) for at in paused))
    for number, fail in enumerate([True, False, True]):
        node.advance(MINUTE_MS if number else 0)
        world.finish(test, fail=fail)
    if is_waiting:
        world.run_all()
    with monkeypatch.context() as patch:
        patch.setattr(work_queue, "MAX_UNITS", 2)
        node.do(command(job=build))
    node.machine.commit()
    node.reopen()
    world.drain()
    world.run_all()
    for at in set(paused) - {3}:
        node.do(command_pb2.ResumeJob(job=jobs[at]))
    world.run_all()
    assert (world.fired(deploy), len(node.skipped(deploy))) == (1, 2)
    assert (keys.pack_id(build) in dict(node.table("waits"))) == (command is command_pb2.CancelJob)
