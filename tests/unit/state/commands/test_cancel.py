import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import JobFinished, JobNotFound, JobRunning
from raftsched.state.results import CancelNeedsWorker, JobCancelled
from raftsched.state.rules.executions import unfinished
from raftsched.store import keys, rows
from raftsched.v1 import execution_pb2, job_pb2
from tests.unit.state.support.machines import (
    ALL_SHARDS,
    CANCELLED,
    FAILED,
    LEASED,
    MINUTE_MS,
    START_MS,
    SUCCEEDED,
    Node,
    cancel_command,
    minutely,
)
from tests.unit.state.support.updates import update

ALLOW = job_pb2.OVERLAP_POLICY_ALLOW


def test_a_cancelled_waiting_job_never_fires(node: Node) -> None:
    (job,) = node.create(due_ms=START_MS + 1_000)
    assert node.do(cancel_command(job)) == JobCancelled(job)
    assert (node.job(job).state, node.job(job).cancelled_ms) == (rows.JOB_CANCELLED, START_MS)
    assert node.machine.next_due_ms(ALL_SHARDS) is None
    assert node.skipped(job) == []


def test_cancelling_again_changes_nothing(node: Node) -> None:
    (job,) = node.create(due_ms=START_MS + 1_000)
    node.do(cancel_command(job))
    node.advance(500)
    before = node.dump()
    assert node.do(cancel_command(job)) == JobCancelled(job)
    assert node.dump() == before


def test_an_unknown_job_is_not_found(node: Node) -> None:
    node.create()
    for job in (0, 2, keys.MAX_ID):
        assert node.refused(JobNotFound, cancel_command(job)).metadata == {"job": str(job)}


def test_a_pending_execution_is_taken_out_of_the_ready_queue(node: Node) -> None:
    jobs = node.create(5)
    node.fire()
    for place in (2, 0, 4):
        assert node.do(cancel_command(jobs[place])) == JobCancelled(jobs[place])
        node.check()
    assert [node.state_of(number) for number in (1, 3, 5)] == [CANCELLED] * 3
    assert list(node.lease(node.open_session()).executions) == [2, 4]


def test_an_execution_in_backoff_is_cancelled(node: Node) -> None:
    leased = node.run(node.open_session())
    node.fail(leased.token, [1])
    assert node.state_of(1) == FAILED
    assert node.do(cancel_command(1)) == JobCancelled(1)
    row = node.execution(1)
    assert (row.status, row.error, row.changed_ms) == (CANCELLED, "boom", 0)
    assert node.table("due") == []


def test_cancelling_a_leased_execution_needs_its_workers_response(node: Node) -> None:
    session = node.open_session()
    leased = node.run(session)
    before = node.dump()
    assert node.do(cancel_command(1)) == CancelNeedsWorker(1, 1, leased.token, session)
    assert node.dump() == before


def test_an_execution_that_its_worker_dropped_is_cancelled(node: Node) -> None:
    leased = node.run(node.open_session(), 3)
    assert node.do(cancel_command(2, {2: leased.token})) == JobCancelled(2)
    assert [node.state_of(number) for number in (1, 2, 3)] == [LEASED, CANCELLED, LEASED]
    assert node.ack(leased.token, [1, 2, 3]) == [2]


def test_a_drop_under_an_older_lease_does_not_count(node: Node) -> None:
    session = node.open_session()
    first = node.run(session)
    node.release(first.token, [1])
    second = node.lease(session)
    assert node.do(cancel_command(1, {1: first.token})) == CancelNeedsWorker(1, 1, second.token, session)


def test_a_running_execution_prevents_the_cancel(node: Node) -> None:
    leased = node.run(node.open_session())
    node.start(leased.token, [1])
    error = node.refused(JobRunning, cancel_command(1))
    assert error.metadata == {"job": "1", "execution": "1"}
    node.refused(JobRunning, cancel_command(1, {1: leased.token}))


def test_a_finished_one_off_cannot_be_cancelled(node: Node) -> None:
    session = node.open_session()
    leased = node.run(session)
    node.ack(leased.token, [1])
    node.refused(JobFinished, cancel_command(1))
    leased = node.run(session)
    node.fail(leased.token, [2], permanent=True)
    node.refused(JobFinished, cancel_command(2))


def test_a_recurring_job_is_never_finished(node: Node) -> None:
    (job,) = node.create(ticks_ms=minutely(10))
    session = node.open_session(ttl_ms=1_000_000)
    node.advance(MINUTE_MS)
    node.fire()
    leased = node.lease(session)
    node.ack(leased.token, leased.executions)
    assert node.do(cancel_command(job)) == JobCancelled(job)
    assert node.state_of(1) == SUCCEEDED
    assert node.machine.next_due_ms(ALL_SHARDS) is None


def test_a_job_awaiting_ticks_is_cancelled(node: Node) -> None:
    (job,) = node.create(ticks_ms=minutely(1))
    node.advance(MINUTE_MS)
    node.fire()
    assert node.job(job).state == rows.JOB_AWAITING_TICKS
    assert node.do(cancel_command(job)) == JobCancelled(job)
    assert node.table("awaiting_ticks") == []


def test_a_job_with_jitter_is_removed_from_the_due_index(node: Node) -> None:
    for job in node.create(20, due_ms=START_MS + 5, jitter_ms=60_000):
        node.do(cancel_command(job))
    assert node.table("due") == []


def test_an_overdue_occurrence_is_recorded_as_skipped(node: Node) -> None:
    (one_off,) = node.create(due_ms=START_MS)
    (recurring,) = node.create(ticks_ms=minutely(10))
    node.advance(3 * MINUTE_MS)
    for job in (one_off, recurring):
        node.do(cancel_command(job))
    reason = execution_pb2.SKIP_REASON_CANCELLED
    assert node.skipped(one_off) == [(START_MS, START_MS, 1, reason)]
    assert node.skipped(recurring) == [(START_MS + MINUTE_MS, START_MS + 3 * MINUTE_MS, 3, reason)]


def overlapping(node: Node) -> tuple[int, int]:
    """Creates a job with three executions, the middle one leased. Returns the job and the session."""
    (job,) = node.create(ticks_ms=minutely(10), overlap=ALLOW)
    session = node.open_session(ttl_ms=1_000_000)
    for _ in range(3):
        node.advance(MINUTE_MS)
        node.fire()
    first = node.lease(session, 1)
    node.lease(session, 1)
    node.fail(first.token, [1])
    return job, session


def test_every_unfinished_execution_is_cancelled(node: Node) -> None:
    job, session = overlapping(node)
    result = node.do(cancel_command(job))
    assert isinstance(result, CancelNeedsWorker)
    assert (result.execution, result.session) == (2, session)
    assert node.do(cancel_command(job, {2: result.token})) == JobCancelled(job)
    assert [node.state_of(number) for number in (1, 2, 3)] == [CANCELLED] * 3


@pytest.mark.parametrize("at_once", [True, False])
def test_each_leased_execution_needs_its_workers_response(node: Node, at_once: bool) -> None:
    (job,) = node.create(ticks_ms=minutely(10), overlap=ALLOW)
    session = node.open_session(ttl_ms=1_000_000)
    for _ in range(2):
        node.advance(MINUTE_MS)
        node.fire()
        if not at_once:
            node.lease(session)
    node.lease(session)
    tokens = {execution: node.execution(execution).token for execution in (1, 2)}
    assert (tokens[1] == tokens[2]) == at_once
    assert node.do(cancel_command(job)) == CancelNeedsWorker(job, 2, tokens[2], session)
    assert node.do(cancel_command(job, {2: tokens[2]})) == CancelNeedsWorker(job, 1, tokens[1], session)
    assert node.ack(tokens[1], [1]) == []
    assert node.do(cancel_command(job, {2: tokens[2]})) == JobCancelled(job)
    assert [node.state_of(number) for number in (1, 2)] == [SUCCEEDED, CANCELLED]


def test_one_running_execution_among_several_prevents_the_cancel(node: Node) -> None:
    job, _ = overlapping(node)
    node.start(node.execution(2).token, [2])
    node.refused(JobRunning, cancel_command(job))


def test_a_late_response_from_the_worker_finds_the_job_running(node: Node) -> None:
    leased = node.run(node.open_session())
    node.do(cancel_command(1))
    node.start(leased.token, [1])
    node.refused(JobRunning, cancel_command(1, {1: leased.token}))
    assert node.ack(leased.token, [1]) == []
    node.refused(JobFinished, cancel_command(1, {1: leased.token}))


@pytest.mark.parametrize("policy", [ALLOW, job_pb2.OVERLAP_POLICY_SKIP, job_pb2.OVERLAP_POLICY_QUEUE])
def test_executions_beyond_the_search_limit_are_cancelled_at_lease_time(
    node: Node, monkeypatch: pytest.MonkeyPatch, policy: int
) -> None:
    monkeypatch.setattr(unfinished, "MAX_EXECUTIONS", 2)
    (job,) = node.create(ticks_ms=minutely(10), overlap=ALLOW)
    for _ in range(5):
        node.advance(MINUTE_MS)
        node.fire()
    node.do(update(node, job, overlap=policy))
    assert node.do(command_pb2.CancelJob(job=job)) == JobCancelled(job)
    node.machine.commit()
    node.reopen()
    session = node.open_session()
    assert list(node.lease(session).executions) == []
    assert {row.status for row in node.executions_of(job)} == {CANCELLED}
    assert node.machine.ready_by_queue.get("default", 0) == 0
