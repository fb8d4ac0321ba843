"""KeepNotes checks the fencing token, stores a bounded amount, and its rows are removed with their execution."""

import pytest

from raftsched.dispatch.worker_messages import lease_message, note_commands
from raftsched.internal.v1.command_pb2 import CloseSession, DeleteJob, KeepNotes, RetryNow
from raftsched.model import limits
from raftsched.model.errors import InvalidField, ProtocolViolation
from raftsched.state.queries.executions import last_progress, output_of
from raftsched.state.results import Acknowledged
from raftsched.store.executions.attempt_rows import MAX_ATTEMPTS
from raftsched.v1.worker_pb2 import Note, ProgressReport
from tests.unit.state.support.machines import Node


def note(node: Node, token: int, value: bytes, sequence: int = 1, execution: int = 1) -> None:
    progress = ProgressReport(value=value, total=9, message="é", sequence=sequence)
    node.want(
        Acknowledged, KeepNotes(notes=[Note(token=token, execution_id=execution, output=value, progress=progress)])
    )


def progress(node: Node) -> bytes | None:
    row = last_progress(node.machine.view(), 1)
    return row.value if row else None


def test_the_next_lease_carries_the_last_progress(node: Node) -> None:
    session = node.open_session()
    first = node.run(session, 2)
    assert not first.progress
    note(node, first.token, b"5", sequence=2)
    note(node, first.token, b"4", sequence=1)
    note(node, first.token, b"3", sequence=2)
    node.do(CloseSession(session=session))
    batch = lease_message(node.lease(node.open_session()))[0].lease_batch
    assert dict(batch.progress) == {1: ProgressReport(value=b"5", total=9, message="é")}


@pytest.mark.suite("long")
def test_a_lease_carries_at_most_8_mib_of_progress(node: Node) -> None:
    session = node.open_session()
    node.create(2_500)
    node.fire(2_500)
    first = node.lease(session, 2_500)
    report = ProgressReport(value=b"1" * limits.PROGRESS_MAX_BYTES, sequence=1)
    notes = [Note(token=first.token, execution_id=one, progress=report) for one in first.executions[100:]]
    for command, _ in note_commands(notes, "notes"):
        node.do(command.keep_notes)
    node.release(first.token, first.executions)
    leases = [node.lease(session, 2_500), node.lease(session, 2_500)]
    assert [(len(one.executions), len(one.progress)) for one in leases] == [(2_100, 2_000), (400, 400)]
    assert sum(len(row.value) for row in leases[0].progress.values()) <= 8 << 20
    node.check()


def test_an_attempt_that_is_over_may_add_its_output_but_no_progress(node: Node) -> None:
    session = node.open_session()
    first = node.run(session, 1)
    node.do(CloseSession(session=session))
    note(node, first.token, b"1")
    assert (progress(node), output_of(node.machine.view(), 1, first.token)) == (None, "1")
    second = node.lease(node.open_session())
    note(node, second.token, b"2")
    note(node, first.token, b"3", sequence=99)
    assert (progress(node), output_of(node.machine.view(), 1, first.token)) == (b"2", "3")
    before = node.table("outputs"), node.table("progress")
    note(node, second.token + 1, b"4")
    note(node, second.token, b"4", execution=2)
    assert (node.table("outputs"), node.table("progress")) == before


@pytest.mark.parametrize("deletes", [False, True])
def test_notes_are_bounded_and_removed_with_their_execution(node: Node, deletes: bool) -> None:
    session = node.open_session()
    leased = node.run(session, 1, max_attempts=20)
    for _ in range(15):
        note(node, leased.token, b"1")
        node.fail(leased.token, [1])
        node.do(RetryNow(execution=1))
        leased = node.lease(session)
    node.ack(leased.token, [1])
    assert (len(node.table("outputs")), len(node.table("progress"))) == (MAX_ATTEMPTS + 1, 1)
    if deletes:
        node.do(DeleteJob(job=1))
        node.tick()
    else:
        node.advance(5_000)
        node.reclaim_all(age_ms=1_000)
    assert node.table("outputs") == node.table("progress") == []


def test_a_node_cuts_texts_and_refuses_large_values(node: Node) -> None:
    long = [Note(output="é" * 9_000 + "end", progress={"message": "m" * 600}) for _ in range(201)]
    commands = note_commands(long, "ack.notes")
    assert [count for _, count in commands] == [200, 1]
    node.want(Acknowledged, commands[1][0].keep_notes)
    assert commands[1][0].keep_notes.notes[0].output.endswith("éend")
    large = Note(progress={"value": bytes(limits.PROGRESS_MAX_BYTES + 1)})
    with pytest.raises(ProtocolViolation) as refusal:
        note_commands([large], "ack.notes")
    assert refusal.value.field == "ack.notes[0].progress.value"
    node.refused(InvalidField, KeepNotes(notes=[Note(progress={"total": float("nan")})]))
