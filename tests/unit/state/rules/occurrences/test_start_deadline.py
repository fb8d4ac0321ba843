"""Start deadlines: an occurrence that no worker has leased in time never starts."""

from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.store import keys, rows
from raftsched.v1 import execution_pb2, job_pb2
from tests.unit.state.support.firing_paths import on_both_paths
from tests.unit.state.support.machines import CANCELLED, MINUTE_MS, PENDING, RUNNING, START_MS, SUCCEEDED, Node

pytestmark = on_both_paths

DEADLINE = execution_pb2.SKIP_REASON_START_DEADLINE
LINE: dict[str, Any] = {"handler": "shell.run", "labels": {"crontab.source": "root"}}
LATE = 10_000


def test_an_execution_that_no_worker_leases_is_recorded_as_skipped(node: Node) -> None:
    (job,) = node.create(every_ms=MINUTE_MS, due_ms=START_MS, start_deadline_ms=LATE)
    node.fire()
    assert node.machine.next_deadline_ms() == START_MS + LATE
    node.advance(LATE)
    node.tick()
    (execution,) = node.executions_of(job)
    assert (execution.status, execution.attempt) == (CANCELLED, 0)
    assert node.skipped(job) == [(START_MS, START_MS, 1, DEADLINE)]
    assert node.machine.next_deadline_ms() is None
    node.check()


@pytest.mark.parametrize("every_min", [1, 4, 7, 10])
def test_a_run_always_waits_for_a_worker_that_is_away(node: Node, every_min: int) -> None:
    (job,) = node.create(every_ms=every_min * MINUTE_MS, start_deadline_ms=10 * MINUTE_MS, **LINE)
    for _ in range(25):
        node.fire()
        node.tick()
        assert [one.status for one in node.executions_of(job)].count(PENDING) == 1
        node.advance(MINUTE_MS)
    node.check()


@pytest.mark.parametrize("settings", [{}, LINE | {"max_runs": 3}, LINE | {"catch_up": job_pb2.CATCH_UP_POLICY_NONE}])
def test_any_other_run_waits_until_its_deadline(node: Node, settings: dict[str, Any]) -> None:
    (job,) = node.create(every_ms=7 * MINUTE_MS, start_deadline_ms=10 * MINUTE_MS, **settings)
    node.fire()
    node.advance(7 * MINUTE_MS)
    node.fire()
    assert [(one.scheduled_for_ms, one.status) for one in node.executions_of(job)] == [(START_MS, PENDING)]


def test_a_run_that_expires_with_a_tick_causes_no_overlap(node: Node) -> None:
    node.create(every_ms=MINUTE_MS, start_deadline_ms=MINUTE_MS)
    node.fire()
    node.advance(MINUTE_MS)
    node.fire()
    assert node.lease(node.open_session()).scheduled_for_ms == (START_MS + MINUTE_MS,)


def test_no_tick_takes_the_place_of_a_trigger(node: Node) -> None:
    (job,) = node.create(due_ms=START_MS + MINUTE_MS, every_ms=10 * MINUTE_MS, start_deadline_ms=9 * MINUTE_MS, **LINE)
    node.do(command_pb2.TriggerJob(job=job))
    node.advance(MINUTE_MS)
    node.fire()
    assert node.lease(node.open_session()).scheduled_for_ms == (START_MS,)


def test_a_run_keeps_its_place_among_a_workers_backlog_until_its_deadline(node: Node) -> None:
    (job,) = node.create(every_ms=7 * MINUTE_MS, start_deadline_ms=10 * MINUTE_MS, **LINE)
    session = node.open_session(ttl_ms=60 * MINUTE_MS)
    node.fire()
    node.advance(7 * MINUTE_MS)
    node.fire()
    assert node.lease(session).scheduled_for_ms == (START_MS,)
    assert [reason for *_, reason in node.skipped(job)] == [execution_pb2.SKIP_REASON_OVERLAP]


def test_a_lease_that_comes_too_late_gets_nothing(node: Node) -> None:
    (job,) = node.create(due_ms=START_MS, start_deadline_ms=LATE)
    (other,) = node.create(due_ms=START_MS)
    node.fire()
    session = node.open_session(ttl_ms=100_000)
    node.advance(LATE)
    leased = node.lease(session)
    assert [node.execution(number).job for number in leased.executions] == [other]
    assert node.skipped(job) == [(START_MS, START_MS, 1, DEADLINE)]
    node.tick()
    node.check()


def test_a_started_execution_has_no_start_deadline(node: Node) -> None:
    (job,) = node.create(due_ms=START_MS, start_deadline_ms=LATE, initial_backoff_ms=1_000)
    node.fire()
    session = node.open_session(ttl_ms=1_000_000)
    node.advance(LATE - 1)
    leased = node.lease(session)
    assert isinstance(leased, Leased)
    node.fail(leased.token, leased.executions)
    node.advance(5_000)
    node.tick()
    node.fire()
    assert node.executions_of(job)[0].status == PENDING
    again = node.lease(session)
    assert again.executions == leased.executions
    node.start(again.token, again.executions)
    node.advance(MINUTE_MS)
    node.tick()
    assert node.executions_of(job)[0].status == RUNNING
    node.ack(again.token, again.executions)
    assert node.skipped(job) == []
    assert node.executions_of(job)[0].status == SUCCEEDED


def test_an_execution_released_unstarted_still_has_its_deadline(node: Node) -> None:
    (job,) = node.create(every_ms=MINUTE_MS, due_ms=START_MS, start_deadline_ms=LATE)
    node.fire()
    leased = node.lease(node.open_session(ttl_ms=1_000_000))
    node.advance(LATE)
    node.tick()
    node.release(leased.token, leased.executions)
    node.tick()
    (execution,) = node.executions_of(job)
    assert (execution.status, execution.attempt) == (CANCELLED, 0)
    assert node.skipped(job) == [(START_MS, START_MS, 1, DEADLINE)]
    node.check()


def test_a_released_execution_with_an_earlier_attempt_has_no_deadline(node: Node) -> None:
    (job,) = node.create(due_ms=START_MS, start_deadline_ms=LATE, initial_backoff_ms=1_000)
    node.fire()
    session = node.open_session(ttl_ms=1_000_000)
    node.fail(node.lease(session).token, [1])
    node.advance(LATE)
    node.fire()
    node.release(node.lease(session).token, [1])
    node.tick()
    assert (node.state_of(1), node.skipped(job)) == (PENDING, [])
    assert list(node.lease(session).attempts) == [2]


def test_an_occurrence_that_fires_too_late_has_no_execution(node: Node) -> None:
    (job,) = node.create(every_ms=MINUTE_MS, due_ms=START_MS, start_deadline_ms=LATE)
    node.advance(LATE)
    node.fire()
    assert node.executions_of(job) == []
    assert node.skipped(job) == [(START_MS, START_MS, 1, DEADLINE)]
    node.check()


def test_a_one_off_that_fires_too_late_is_cancelled(node: Node) -> None:
    (job,) = node.create(due_ms=START_MS, start_deadline_ms=LATE, names=["n"])
    node.advance(LATE)
    node.fire()
    assert node.job(job).state == rows.JOB_FIRED
    (execution,) = node.executions_of(job)
    assert execution.status == CANCELLED
    assert node.skipped(job) == [(START_MS, START_MS, 1, DEADLINE)]
    node.check()


def test_the_deadline_also_counts_in_the_overlap_queue(node: Node) -> None:
    (job,) = node.create(
        every_ms=MINUTE_MS, due_ms=START_MS, start_deadline_ms=LATE, overlap=job_pb2.OVERLAP_POLICY_QUEUE
    )
    node.fire()
    leased = node.lease(node.open_session(ttl_ms=1_000_000))
    node.advance(MINUTE_MS)
    node.fire()
    prefix = keys.extra(keys.pack_id(job), keys.EXTRA_WAITING)
    assert [key for key, _ in node.table("extras") if key.startswith(prefix)]
    node.advance(LATE)
    node.tick()
    assert node.table("extras") == []
    assert node.skipped(job) == [(START_MS + MINUTE_MS, START_MS + MINUTE_MS, 1, DEADLINE)]
    node.ack(leased.token, leased.executions)
    assert len(node.executions_of(job)) == 1
