"""If a command was rejected, a duplicate of it, proposed because the response was late, does not succeed either."""

from pathlib import Path

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, JobRunning, NameTaken
from raftsched.state.memory.refusals import REMEMBERED_MS
from raftsched.state.results import Effects, JobCancelled, JobsCreated, Rejected, Result
from raftsched.store.meta import meta_keys
from tests.unit.state.support.calendars import job_with, put
from tests.unit.state.support.machines import MINUTE_MS, Node, create_command, replayed


def command(operation: command_pb2.CreateJobs | command_pb2.CancelJob, request: int) -> bytes:
    wrapped = command_pb2.Command(origin=1, request=request)
    name = "create_jobs" if isinstance(operation, command_pb2.CreateJobs) else "cancel_job"
    getattr(wrapped, name).CopyFrom(operation)
    return wrapped.SerializeToString()


def apply(node: Node, *commands: bytes) -> Effects:
    return node.apply(command_pb2.Entry(now_ms=node.now_ms, commands=commands).SerializeToString())


def results(effects: Effects) -> list[Result]:
    return [result for _, result in effects.results]


def test_a_duplicate_of_a_create_refused_for_a_taken_name_does_not_succeed_later(node: Node) -> None:
    (current_job,) = node.create(names=["n"], due_ms=node.now_ms + MINUTE_MS)
    again = command(create_command(names=["n"], due_ms=node.now_ms + MINUTE_MS), 1_000)
    (first,) = results(apply(node, again))
    assert isinstance(first, Rejected)
    assert isinstance(first.error, NameTaken)
    node.want(JobCancelled, command_pb2.CancelJob(job=current_job))
    assert results(apply(node, again)) == []
    assert len(node.table("jobs")) == 1
    (second,) = results(apply(node, command(create_command(names=["n"], due_ms=node.now_ms + MINUTE_MS), 1_001)))
    assert isinstance(second, JobsCreated), "a different request may succeed"


def test_a_duplicate_of_a_refused_cancel_does_not_cancel_the_job_later(node: Node) -> None:
    leased = node.run(node.open_session())
    node.start(leased.token, leased.executions)
    cancel = command(command_pb2.CancelJob(job=leased.jobs[0]), 1_000)
    (first,) = results(apply(node, cancel))
    assert isinstance(first, Rejected)
    assert isinstance(first.error, JobRunning)
    node.fail(leased.token, leased.executions)
    before = node.dump()
    apply(node, cancel)
    assert node.dump() == before


def test_a_duplicate_of_a_create_refused_for_a_missing_calendar_does_not_succeed_later(node: Node) -> None:
    create = command(job_with("closed", version=1), 1_000)
    (first,) = results(apply(node, create))
    assert isinstance(first, Rejected)
    assert isinstance(first.error, InvalidField)
    node.do(put("2026-12-25"))
    assert results(apply(node, create)) == []
    assert not node.table("jobs")


def test_refusals_expire_identically_on_a_restarted_node(node: Node, tmp_path: Path) -> None:
    node.create(names=["n"], due_ms=node.now_ms + 10 * REMEMBERED_MS)
    taken = create_command(names=["n"], due_ms=node.now_ms)
    # Several commands are rejected in one millisecond, out of order of their request numbers.
    apply(node, *[command(taken, request) for request in (1_005, 1_003, 1_004, 1_001, 1_002)])
    node.advance(REMEMBERED_MS + 1)
    node.machine.commit()
    for request in range(2_000, 2_004):
        apply(node, command(taken, request))
    kept = [
        meta_keys.refused_request(key)[1] for key, _ in node.table("meta") if key.startswith(meta_keys.META_REFUSED)
    ]
    assert kept == [2_000, 2_001, 2_002, 2_003]
    other = replayed(node, tmp_path / "other")
    restarted = Node(tmp_path / "restarted", node_id=9)
    for entry in node.entries:
        restarted.apply(entry)
        restarted.machine.commit()
        restarted.reopen()
    assert node.machine.digest == other.machine.digest == restarted.machine.digest
