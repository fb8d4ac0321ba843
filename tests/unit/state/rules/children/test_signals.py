"""A signal is set once, is kept, and ends the wait for its name."""

from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import ExecutionNotFound, InvalidField, JobNotFound, JobStateForbids, SignalConflict
from raftsched.state.results import Signalled, WaitChecked
from raftsched.store import keys
from raftsched.store.executions import families, journals
from raftsched.v1.child_pb2 import WAIT_OUTCOME_DONE, WAIT_OUTCOME_SUSPEND
from tests.unit.state.support import remains
from tests.unit.state.support.machines import SNOOZED, Node, cancel_command
from tests.unit.state.support.parents import Parent
from tests.unit.state.support.sealed import SealedNode
from tests.unit.state.support.updates import update


def test_only_its_own_signal_ends_a_wait(node: Node) -> None:
    parent = Parent(node)
    parent.suspend(signal="paid")
    node.do(command_pb2.SignalJob(job=parent.job, signal="early"))
    assert parent.state == SNOOZED
    node.do(command_pb2.SignalJob(job=parent.job, signal="paid", value=b"7", encoding=1))
    parent.lease()
    assert node.do(parent.wait(signal="paid")) == WaitChecked(WAIT_OUTCOME_DONE, families.Counts(), b"7", 1)
    assert parent.check(signal="early") == WAIT_OUTCOME_DONE


def test_a_signal_can_be_repeated_but_not_changed(node: Node) -> None:
    parent = Parent(node)
    signal = command_pb2.SignalJob(job=parent.job, signal="s")
    assert node.do(signal) == Signalled(parent.job, existed=False)
    node.refused(SignalConflict, command_pb2.SignalJob(execution=parent.id, signal="s", value=b"other"))
    parent.finish()
    assert node.do(signal) == Signalled(parent.job, existed=True)
    node.refused(JobStateForbids, command_pb2.SignalJob(job=parent.job, signal="new"))


def test_each_execution_of_a_recurring_job_has_its_own_signals(node: Node) -> None:
    parent = Parent(node, every_ms=1_000)
    parent.suspend(signal="s")
    node.refused(InvalidField, command_pb2.SignalJob(job=parent.job, signal="s"))
    node.do(command_pb2.SignalJob(execution=parent.id, signal="s"))
    parent.lease()
    assert parent.check(signal="s") == WAIT_OUTCOME_DONE
    parent.finish()
    node.advance(1_000)
    parent.lease()
    assert parent.check(signal="s") == WAIT_OUTCOME_SUSPEND


def test_a_dead_letter_takes_signals_while_it_can_be_replayed(node: Node) -> None:
    parent = Parent(node)
    parent.spawn(1)
    node.fail(parent.token, [first := parent.id], permanent=True)
    node.want(Signalled, command_pb2.SignalJob(job=parent.job, signal="before"))
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(first)))
    node.want(Signalled, command_pb2.SignalJob(execution=first, signal="after"))
    parent.lease()
    assert parent.check(signal="before") == parent.check(signal="after") == WAIT_OUTCOME_DONE
    node.fail(parent.token, [parent.id], permanent=True)
    node.do(cancel_command(parent.job))
    node.refused(JobStateForbids, command_pb2.SignalJob(job=parent.job, signal="late"))


def test_signals_are_limited(node: Node) -> None:
    (job,) = node.create()
    node.refused(JobNotFound, command_pb2.SignalJob(job=job + 1, signal="s"))
    node.refused(ExecutionNotFound, command_pb2.SignalJob(execution=1, signal="s"))
    node.refused(InvalidField, command_pb2.SignalJob(job=job))
    node.refused(InvalidField, command_pb2.SignalJob(job=job, signal="s", value=bytes(limits.SIGNAL_MAX_BYTES + 1)))
    for number in range(limits.SIGNALS_MAX):
        node.want(Signalled, command_pb2.SignalJob(job=job, signal=str(number)))
    node.refused(InvalidField, command_pb2.SignalJob(job=job, signal="s"))


def warning(parent: Parent) -> str:
    return journals.of_execution(parent.node.machine.view(), parent.id).warning


def approve(parent: Parent, value: bytes = b"") -> command_pb2.SignalJob:
    return command_pb2.SignalJob(job=parent.job, signal="ok", value=value)


@pytest.mark.parametrize("written_at_level", [5, levels.LOWEST])
@pytest.mark.parametrize("change", ["none", "strict", "payload", "update"])
def test_a_triggered_run_shares_signals_only_with_an_equal_payload_and_a_warning(
    tmp_path: Path, written_at_level: int, change: str
) -> None:
    old = SealedNode(tmp_path, written_at_level)
    parent = Parent(old, payloads=[b"1"])
    old.do(approve(parent))
    parent.check(signal="ok")
    parent.finish()
    with old.converted() as node:
        parent.node = node
        if change == "update":
            node.do(update(node, parent.job, payload=b"999"))
        node.do(command_pb2.TriggerJob(job=parent.job, payload=b"999" if change == "payload" else None))
        parent.lease()
        node.fail(parent.token, [parent.id], permanent=True)
        node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(parent.id)))
        parent.lease()
        if change != "none":
            parent.suspend(signal="ok", strict=change == "strict")
            assert [node.do(approve(parent)).existed for _ in range(2)] == [False, True]
            node.refused(SignalConflict, approve(parent, b"other"))
            parent.lease()
        assert parent.check(signal="ok", strict=change == "strict") == WAIT_OUTCOME_DONE
        assert bool(warning(parent)) == (change == "none")
        assert remains.check(node.machine, deletes=True) == {}


def test_a_signal_to_a_job_goes_to_its_scheduled_run_and_is_refused_among_triggered_ones(node: Node) -> None:
    parent = Parent(node)
    scheduled = parent.id
    parent.suspend(signal="ok")
    for payload in (b"1", b"2"):
        node.do(command_pb2.TriggerJob(job=parent.job, payload=payload, ignore_overlap=True))
        parent.lease()
        parent.suspend(signal="ok")
    node.do(approve(parent))
    parent.lease()
    assert (parent.id, node.state_of(scheduled + 1), node.state_of(scheduled + 2)) == (scheduled, SNOOZED, SNOOZED)
    parent.finish()
    node.refused(InvalidField, approve(parent))


@pytest.mark.parametrize("node_level", [levels.LOWEST, levels.CHOSEN_REPLAYS])
def test_a_replay_with_another_payload_forgets_an_early_signal_or_else_warns(node: Node, node_level: int) -> None:
    parent = Parent(node)
    node.do(approve(parent))
    node.fail(parent.token, [parent.id], permanent=True)
    node.do(update(node, parent.job, payload=b"999"))
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(parent.id)))
    parent.lease()
    expected = (WAIT_OUTCOME_DONE, True) if node_level == levels.LOWEST else (WAIT_OUTCOME_SUSPEND, False)
    assert (parent.check(signal="ok"), "another payload" in warning(parent)) == expected


def test_a_strict_handler_may_poll_for_a_signal_that_it_has_got_but_not_wait_again(node: Node) -> None:
    parent = Parent(node)
    node.do(approve(parent))
    parent.check(signal="no", other_signals=["ok"], strict=True)
    assert (parent.check(signal="ok", strict=True), warning(parent)) == (WAIT_OUTCOME_DONE, "")
    node.refused(InvalidField, parent.wait(signal="ok", repeat=1, strict=True))
    assert parent.check(signal="ok", repeat=1, strict=True, timeout_ms=0) == WAIT_OUTCOME_DONE


def queued(node: Node) -> int:
    return len([*families.scan_keys(node.machine.view(), families.PAGE)])


def test_a_queue_is_limited_and_goes_with_a_new_payload(node: Node) -> None:
    (job,) = node.create()
    signal = command_pb2.SignalJob(job=job, signal="s", value=bytes(limits.SIGNAL_MAX_BYTES - 1), distinct=True)
    most = limits.QUEUED_SIGNALS_MAX_BYTES // limits.SIGNAL_MAX_BYTES
    for _ in range(1 + most):
        assert node.do(signal) == Signalled(job, existed=False)
    node.refused(InvalidField, signal)
    assert queued(node) == most
    node.do(update(node, job, payload=b"999"))
    assert 0 < queued(node) < most, "one command deletes only some of the values"
    assert node.do(command_pb2.SignalJob(job=job, signal="s")) == Signalled(job, existed=False)
    assert remains.check(node.machine, deletes=True) == {}


@pytest.mark.parametrize("deletes", [False, True])
@pytest.mark.parametrize("every_ms", [0, 1_000])
def test_queued_values_go_with_their_job_or_execution(node: Node, every_ms: int, deletes: bool) -> None:
    parent = Parent(node, every_ms=every_ms)
    for value in (b"1", b"2", b"2"):
        node.do(command_pb2.SignalJob(execution=parent.id, signal="s", value=value, distinct=True))
    node.fail(parent.token, [parent.id], permanent=True)
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(parent.id), afresh=True))
    assert queued(node) == 2
    assert remains.check(node.machine, deletes=deletes) == {}
