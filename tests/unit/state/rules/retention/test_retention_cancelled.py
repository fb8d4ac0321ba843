"""A cancelled job without executions expires by the time of its cancellation."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS, YEAR_MS
from raftsched.model.retention import RetentionSettings
from raftsched.state.results import JobCancelled
from raftsched.store import keys
from tests.unit.state.support.backfills import create, earlier
from tests.unit.state.support.machines import MINUTE_MS, START_MS, Node, minutely

AGE: dict[str, int] = {"age_ms": 30 * DAY_MS}
TICKS = minutely(10_000)


def of_jobs(node: Node) -> set[str]:
    """Returns the tables that still have rows belonging to jobs."""
    tables = ("jobs", "sorted_names", "payloads", "extras", "skipped", "due", "deadlines", "backfills")
    return {table for table in (*tables, "starved") if node.table(table)}  # released name


def test_a_job_cancelled_before_it_ran_expires_by_its_cancel_time(node: Node) -> None:
    node.create(due_ms=START_MS + YEAR_MS, names=["n"], payloads=[b"p"], labels={"a": "b"})
    node.create(ticks_ms=TICKS, names=["series"])
    node.do(command_pb2.PauseJob(job=2, note="why"))
    node.advance(5 * MINUTE_MS)
    for job in (1, 2):
        node.want(JobCancelled, command_pb2.CancelJob(job=job))
    assert "skipped" in of_jobs(node)
    node.advance(30 * DAY_MS - 1)
    node.reclaim_all(**AGE)
    assert len(node.table("jobs")) == 2
    assert not node.machine.reclaim_is_due(RetentionSettings(), node.now_ms)
    node.advance(1)
    assert node.machine.reclaim_is_due(RetentionSettings(), node.now_ms)
    node.reclaim_all(**AGE)
    node.reclaim_all(**AGE)
    assert of_jobs(node) == set()
    assert node.machine.counters.jobs_cancelled == 0
    assert not node.machine.reclaim_is_due(RetentionSettings(), node.now_ms)


def test_a_recurring_job_cancelled_after_its_executions_were_deleted_expires_too(node: Node) -> None:
    session = node.open_session(ttl_ms=80_000_000)
    node.create(ticks_ms=TICKS)
    for _ in range(3):
        node.advance(MINUTE_MS)
        node.fire()
        leased = node.lease(session)
        node.ack(leased.token, leased.executions, node.now_ms, node.now_ms)
    node.do(command_pb2.PauseJob(job=1))
    node.advance(31 * DAY_MS)
    node.reclaim_all(**AGE)
    assert node.table("executions") == []
    node.want(JobCancelled, command_pb2.CancelJob(job=1))
    node.reclaim_all(**AGE)
    assert len(node.table("jobs")) == 1
    node.advance(30 * DAY_MS)
    node.reclaim_all(**AGE)
    assert node.table("jobs") == []


def test_a_cancelled_job_uses_its_retention_setting(node: Node) -> None:
    for age_ms in (0, DAY_MS, 100 * DAY_MS):
        (job,) = node.create(due_ms=START_MS + YEAR_MS, retention_age_ms=age_ms)
        node.want(JobCancelled, command_pb2.CancelJob(job=job))
    node.advance(DAY_MS)
    node.reclaim_all()
    assert [keys.unpack_id(key) for key, _ in node.table("jobs")] == [1, 3]
    node.advance(30 * DAY_MS)
    node.reclaim_all()
    assert len(node.table("jobs")) == 2, "without any age one that says nothing stays for ever"
    node.reclaim_all(**AGE)
    assert [keys.unpack_id(key) for key, _ in node.table("jobs")] == [3]
    node.advance(70 * DAY_MS)
    node.reclaim_all(**AGE)
    assert node.table("jobs") == []


def test_deleting_a_cancelled_job_removes_its_expiry_timer(node: Node) -> None:
    node.create(due_ms=START_MS + YEAR_MS)
    node.want(JobCancelled, command_pb2.CancelJob(job=1))
    node.do(command_pb2.DeleteJob(job=1))
    node.tick()
    assert of_jobs(node) == set()


def test_many_cancelled_jobs_are_deleted_in_bounded_steps(node: Node) -> None:
    jobs = node.create(25, due_ms=START_MS + YEAR_MS)
    (stays,) = node.create(due_ms=START_MS + YEAR_MS, retention_age_ms=YEAR_MS)
    node.batch(*[command_pb2.CancelJob(job=job) for job in (*jobs, stays)])
    node.advance(31 * DAY_MS)
    steps = 0
    while len(node.table("jobs")) > 1:
        before = len(node.table("jobs"))
        node.reclaim(10, **AGE)
        assert before - len(node.table("jobs")) <= 10
        steps += 1
    assert 3 <= steps <= 6
    assert node.reclaim_all(limit=10, **AGE) == 0


def test_an_expired_cancelled_job_leaves_none_of_its_many_backfills(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftsched.state.rules.retention.removal.BACKFILLS_AT_ONCE", 2)
    (job,) = node.create(ticks_ms=TICKS)
    for number in range(1, 6):
        node.do(create(node, job, earlier(3)))
        node.do(command_pb2.CancelBackfill(backfill=number))
    node.want(JobCancelled, command_pb2.CancelJob(job=job))
    node.advance(30 * DAY_MS)
    node.reclaim_all(**AGE)
    assert node.table("jobs") == []
    while node.machine.next_deadline_ms() is not None:
        node.tick()
    assert of_jobs(node) == set()


@pytest.mark.suite("long")
@pytest.mark.parametrize("limit", [20, 30])
def test_cancelled_jobs_and_sessions_expire_even_if_the_execution_scan_never_ends(node: Node, limit: int) -> None:
    """One job sets a retention age, and executions fire at least as fast as retention scans or deletes them."""
    session = node.open_session(ttl_ms=80_000_000)
    node.create(due_ms=START_MS, retention_age_ms=1_000)
    for second in range(100):
        node.create(20, due_ms=node.now_ms)
        node.fire()
        leased = node.lease(session)
        node.ack(leased.token, leased.executions, node.now_ms, node.now_ms)
        if second % 5 == 0:
            (reminder,) = node.create(due_ms=START_MS + YEAR_MS)
            node.do(command_pb2.CancelJob(job=reminder))
            node.do(command_pb2.CloseSession(session=node.open_session()))
        node.advance(1_000)
        if second > 20:
            # Retention starts late, so that its first pass begins with a backlog.
            node.reclaim(limit=limit, age_ms=10_000)
    assert node.machine.counters.jobs_cancelled < 10
    assert len(node.table("sessions")) < 10
