"""A signal is set once, is kept, and ends the wait for its name."""

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import ExecutionNotFound, InvalidField, JobNotFound, JobStateForbids, SignalConflict
from raftsched.state.results import Signalled, WaitChecked
from raftsched.store import keys
from raftsched.store.executions import families
from raftsched.v1.child_pb2 import WAIT_OUTCOME_DONE, WAIT_OUTCOME_SUSPEND
from tests.unit.state.support.machines import SNOOZED, Node, cancel_command
from tests.unit.state.support.parents import Parent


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
