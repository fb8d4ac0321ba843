from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import HOUR_MS
from raftsched.node.conversion.archive import sealed_module
from raftsched.state.commands import cancelled_backlog
from raftsched.state.queries import bulk_search
from raftsched.state.results import JobCancelled
from raftsched.state.rules.executions import unfinished
from raftsched.store import keys, rows
from raftsched.v1 import bulk_pb2, job_pb2
from tests.unit.state.support.machines import CANCELLED, LEASED, SUCCEEDED, Node, cancel_command, minutely
from tests.unit.state.support.sealed import SealedNode


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unfinished, "MAX_EXECUTIONS", 2)
    monkeypatch.setattr(cancelled_backlog, "SLICE_ROWS", 2)


def backlog(node: Node, count: int, **settings: int) -> int:
    (job,) = node.create(ticks_ms=minutely(3, first=600), overlap=job_pb2.OVERLAP_POLICY_ALLOW, **settings)
    node.batch(*[command_pb2.TriggerJob(job=job, key=f"{job} {number}") for number in range(count)])
    return job


def run_timers(node: Node) -> None:
    for _ in range(20):
        node.tick()
        node.machine.commit()
        node.reopen()
    node.check()


def is_over(node: Node) -> bool:
    has_timer = any(key[0] == keys.CANCELLATION for key, _ in node.table("deadlines"))
    return not has_timer and not node.machine._context.cancelling


@pytest.mark.parametrize(("count", "overlap_limit"), [(7, 0), (8, 0), (8, 10)])
def test_a_backlog_is_cancelled_in_steps_without_a_worker(node: Node, count: int, overlap_limit: int) -> None:
    job = backlog(node, count, overlap_limit=overlap_limit)
    node.want(JobCancelled, cancel_command(job))
    node.tick()
    assert node.machine.ready_by_queue["default"] >= count - 4
    run_timers(node)
    assert [row.status for row in node.executions_of(job)] == [CANCELLED] * count
    assert is_over(node)


def test_a_leased_execution_may_finish_but_does_not_wait_again(node: Node) -> None:
    job = backlog(node, 8)
    token = node.lease(node.open_session(ttl_ms=HOUR_MS), 4).token
    node.fail(token, [1])
    node.want(JobCancelled, cancel_command(job))
    run_timers(node)
    assert [node.state_of(number) for number in range(1, 6)] == [CANCELLED, LEASED, LEASED, LEASED, CANCELLED]
    assert node.machine.next_deadline_ms() == node.now_ms + cancelled_backlog.RECHECK_MS
    assert node.fail(token, [2]) == node.ack(token, [3]) == node.release(token, [4]) == []
    node.advance(cancelled_backlog.RECHECK_MS)
    run_timers(node)
    assert [node.state_of(number) for number in (2, 3, 4)] == [CANCELLED, SUCCEEDED, CANCELLED]
    assert is_over(node)


@pytest.mark.parametrize("event", ["delete", "rewind"])
def test_the_backlog_ends_despite_an_event_in_between(node: Node, event: str) -> None:
    job = backlog(node, 15)
    node.want(JobCancelled, cancel_command(job))
    if event == "delete":
        node.do(command_pb2.DeleteJob(job=job))
    else:
        node.rewind(HOUR_MS)
    run_timers(node)
    assert not node.machine.ready_by_queue.get("default")
    assert is_over(node)


def test_the_backlogs_of_an_earlier_releases_cancels_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sealed_module("state.rules.executions.unfinished"), "MAX_EXECUTIONS", 2)
    earlier = SealedNode(tmp_path, level=3)
    for _ in range(5):
        earlier.want(JobCancelled, cancel_command(backlog(earlier, 6)))
    with earlier.converted() as node:
        assert node.machine.ready_by_queue["default"] == 20
        run_timers(node)
        assert {node.state_of(number) for number in range(1, 31)} == {CANCELLED}
        assert is_over(node)


def test_a_completed_job_is_cancelled_if_its_waiting_runs_lie_behind_finished_ones(node: Node) -> None:
    (job,) = node.create(every_ms=1_000, overlap=job_pb2.OVERLAP_POLICY_ALLOW, max_runs=3)
    for _ in range(4):
        node.fire()
        node.advance(1_000)
    token = node.lease(node.open_session(), 3).token
    assert node.release(token, [1]) == node.ack(token, [2, 3]) == []
    assert node.job(job).state == rows.JOB_COMPLETED
    node.want(JobCancelled, cancel_command(job))
    for _ in range(5):
        node.tick()
    assert [node.state_of(number) for number in (1, 2, 3)] == [CANCELLED, SUCCEEDED, SUCCEEDED]
    assert is_over(node)


@pytest.mark.parametrize(("runs", "overlap_limit", "waiting"), [(3, 0, 1), (3, 10, 1), (2, 0, 0), (3, 10, 0)])
def test_a_bulk_cancel_finds_a_completed_job_whose_waiting_run_lies_behind_finished_ones(
    node: Node, monkeypatch: pytest.MonkeyPatch, runs: int, overlap_limit: int, waiting: int
) -> None:
    monkeypatch.setattr(bulk_search, "HISTORY_SEARCH_MAX", unfinished.MAX_EXECUTIONS)
    (job,) = node.create(
        every_ms=1_000, overlap=job_pb2.OVERLAP_POLICY_ALLOW, overlap_limit=overlap_limit, max_runs=runs
    )
    for _ in range(4):
        node.fire()
        node.advance(1_000)
    token = node.lease(node.open_session(), runs).token
    assert node.release(token, [1][:waiting]) == node.ack(token, [1, 2, 3][waiting:runs]) == []
    assert node.job(job).state == rows.JOB_COMPLETED
    action = bulk_pb2.BulkAction(kind=bulk_pb2.BULK_KIND_CANCEL_JOBS, jobs={"namespace": "default"}, newest_id=job)
    items, _ = bulk_search.find_items(node.machine._context.writer.view(), action, 0, limit=10, max_cost=10_000)
    assert list(items) == [job] * waiting
