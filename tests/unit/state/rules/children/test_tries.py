"""A step's failed try counts like a failed attempt, and costs its job no attempt."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsched.dispatch.worker_messages import lease_message
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, sleeps
from raftsched.model.circuit_settings import CURRENT
from raftsched.model.limits import HOUR_MS
from raftsched.model.retry import PAUSED_CLASS
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.executions import get_execution
from raftsched.state.queries.failing import failing_jobs
from raftsched.state.results import Acknowledged, Done, KeyClaimed, Retried
from raftsched.store import rows
from raftsched.v1.alert_pb2 import ALERT_KIND_REPEATED_FAILURES
from raftsched.v1.child_pb2 import WAIT_OUTCOME_DONE
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER
from tests.unit.state.support.alerts import alert_events, put_rule
from tests.unit.state.support.flows import DECLINED, Flow
from tests.unit.state.support.machines import QUEUE, Node

DOWN = {"message": "refused", "error_class": "ConnectionError"}
PAUSE = {"signal": f"{sleeps.SIGNAL}/charge", "timeout_ms": HOUR_MS}


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    made = Node(tmp_path / "state", level=levels.FAILED_TRIES)
    yield made
    made.check()
    made.machine.close()


class Trying(Flow):
    """A flow whose step "charge" is retried. It runs on the given worker, and its lease lasts an hour."""

    def __init__(self, node: Node, session: int = 0, **settings: Any) -> None:
        self.node, self.session = node, session or node.open_session(QUEUE, ttl_ms=HOUR_MS)
        (self.job,) = node.create(due_ms=node.now_ms, **settings)
        self.lease()

    def fail_try(self, repeat: int = 0, *, is_retried: bool = True) -> KeyClaimed:
        claimed = self.node.want(KeyClaimed, self.claim("charge", repeat=repeat))
        self.node.advance(1)
        self.node.want(Done, self.completion("charge", repeat=repeat, error=DOWN, is_retried=is_retried))
        return claimed


def failing(node: Node) -> list[int]:
    node.machine.commit()
    return [job.id for job in failing_jobs(node.machine.view(), node.now_ms).jobs]


def open_circuits(node: Node) -> list[bool]:
    """Returns for each whether it is a breaker."""
    return [one.is_breaker for one in node.machine.queues.limits.circuits.described().values()]


def fail_second_steps(node: Node, count: int, *, is_retried: bool = True) -> int:
    """Returns the session of the only worker."""
    session = node.open_session(QUEUE, ttl_ms=HOUR_MS)
    for _ in range(count):
        assert not open_circuits(node)
        flow = Trying(node, session)
        flow.step("reserve")
        assert not flow.fail_try(is_retried=is_retried).is_spared
        flow.suspend(**PAUSE)
    return session


def trip_breaker(node: Node) -> Trying:
    """Returns the first probe."""
    node.do(command_pb2.PutLimit(scope=LIMIT_SCOPE_HANDLER, name="*", circuit_breaker=True))
    session = fail_second_steps(node, CURRENT.breaker_jobs)
    assert open_circuits(node) == [True]
    node.advance(CURRENT.handler_probe_ms)
    return Trying(node, session)


@pytest.mark.parametrize("is_retried", [True, False], ids=["reported", "shown by its pause"])
def test_a_pause_is_a_backoff_that_costs_no_attempt(node: Node, is_retried: bool) -> None:
    flow = Trying(node, max_attempts=1)
    for repeat in range(3):
        flow.fail_try(repeat, is_retried=is_retried)
        flow.suspend(**PAUSE, repeat=repeat)
        # A report may arrive twice.
        flow.snooze()
        record = get_execution(node.machine.view(), flow.id)
        assert record is not None
        assert record.failure is not None
        assert (record.failure.error_class, record.row.error) == ("ConnectionError", "ConnectionError: refused")
        assert (flow.state, record.row.failures, bool(record.waiting)) == (ExecutionState.FAILED, 0, True)
        assert failing(node) == [flow.job]
        node.want(Retried, command_pb2.RetryNow(execution=flow.id))
        flow.lease()
        assert flow.check(**PAUSE, repeat=repeat) == WAIT_OUTCOME_DONE
    assert flow.step("charge", 3)
    assert failing(node) == []
    flow.suspend(signal="paid")
    assert flow.state == ExecutionState.SNOOZED


def test_a_try_that_pauses_in_place_is_failing_and_keeps_its_entry_in_a_later_run(node: Node) -> None:
    flow = Trying(node)
    flow.fail_try()
    assert failing(node) == [flow.job]
    flow.lose_lease()
    flow.fail_try(1)
    assert [entry.repeat for entry in flow.entries()] == [0, 1]


def test_a_run_that_leaves_its_pauses_is_between_tries_and_keeps_its_other_failures(node: Node) -> None:
    flow = Trying(node, max_attempts=2, max_elapsed_ms=10_000)
    flow.retry()
    for name in ("pay", "mail"):
        node.want(KeyClaimed, flow.claim(name))
    flow.fail_try()
    node.want(Done, flow.completion("pay", error=DECLINED, concurrent=True))
    node.want(Done, flow.completion("mail", concurrent=True))
    assert not node.execution(flow.id).flags & rows.FAILING_STEP
    report = command_pb2.FailedExecution(execution=flow.id, token=flow.token, snooze=True, retry_after_ms=HOUR_MS)
    report.error, report.error_classes[:] = "charge", [PAUSED_CLASS]
    # A report may arrive twice.
    for _ in range(2):
        assert not node.want(Acknowledged, command_pb2.Fail(failures=[report])).stale
        row = node.execution(flow.id)
        assert (flow.state, row.failures, row.error) == (ExecutionState.FAILED, 0, "ConnectionError: refused")
        assert (row.changed_ms, failing(node)) == (node.now_ms + HOUR_MS, [flow.job])
    assert flow.outcomes() == "handled DONE handled"
    node.advance(20_000)
    node.want(Retried, command_pb2.RetryNow(execution=flow.id))
    flow.lease()
    assert flow.step("charge", 1)
    assert failing(node) == []


def test_a_cancel_ends_a_pause(node: Node) -> None:
    flow = Trying(node)
    flow.fail_try()
    flow.suspend(**PAUSE)
    node.do(command_pb2.CancelExecution(execution=flow.id))
    assert (flow.state, failing(node)) == (ExecutionState.CANCELLED, [])


def test_progress_after_a_failed_attempt_keeps_the_count_of_tries(node: Node) -> None:
    flow = Trying(node)
    flow.retry()
    flow.fail_try(is_retried=False)
    flow.suspend(**PAUSE)
    assert (flow.state, failing(node)) == (ExecutionState.FAILED, [flow.job])


def test_repeated_tries_raise_an_alert_although_the_run_goes_on(node: Node) -> None:
    node.do(put_rule(ALERT_KIND_REPEATED_FAILURES, failures=3))
    flow = Trying(node)
    for repeat in range(3):
        assert alert_events(node) == []
        flow.fail_try(repeat)
        node.do(flow.completion("charge", repeat=repeat, error=DOWN, is_retried=True))
    assert alert_events(node) == [f"+{flow.job}"]
    flow.step("charge", 3)
    flow.finish()
    assert alert_events(node) == [f"+{flow.job}", f"-{flow.job}"]


def test_the_last_try_counts_as_the_attempt_that_it_fails(node: Node) -> None:
    node.do(put_rule(ALERT_KIND_REPEATED_FAILURES, failures=2))
    flow = Trying(node)
    flow.fail_try()
    flow.fail_try(1, is_retried=False)
    assert alert_events(node) == []
    flow.die()
    assert alert_events(node) == [f"+{flow.job}"]


@pytest.mark.parametrize("is_retried", [True, False], ids=["reported", "shown by its pause"])
def test_failing_second_steps_pace_their_handler_and_a_pause_earns_no_probe(node: Node, is_retried: bool) -> None:
    session = fail_second_steps(node, CURRENT.handler_streak, is_retried=is_retried)
    assert open_circuits(node) == [False]
    node.advance(CURRENT.handler_probe_ms)
    probe = Trying(node, session)
    assert not probe.fail_try(is_retried=is_retried).is_spared
    probe.suspend(**PAUSE)
    node.create(due_ms=node.now_ms)
    node.fire()
    assert not node.lease(session).executions


def test_an_open_breaker_spares_tries_until_a_retried_step_succeeds(node: Node) -> None:
    probe = trip_breaker(node)
    probe.step("reserve")
    assert probe.fail_try().is_spared
    assert open_circuits(node) == [True]
    probe.step("charge", 1)
    assert open_circuits(node) == []


def test_no_completion_stands_for_a_claim_under_an_open_breaker(node: Node) -> None:
    probe = trip_breaker(node)
    node.do(probe.claim("reserve", uses_own_key=True))
    node.want(Done, probe.completion("reserve", claims_next=True))


@pytest.mark.parametrize("has_step", [True, False])
def test_a_probe_that_sleeps_closes_the_breaker_if_it_has_finished_a_step(node: Node, has_step: bool) -> None:
    probe = trip_breaker(node)
    if has_step:
        probe.step("charge")
    probe.suspend(signal=sleeps.SIGNAL, timeout_ms=HOUR_MS)
    assert open_circuits(node) == ([] if has_step else [True])


def test_failed_tries_eject_a_broken_worker(node: Node) -> None:
    node.open_session(QUEUE, ttl_ms=HOUR_MS, worker="healthy")
    broken = fail_second_steps(node, CURRENT.worker_streak)
    assert [*node.machine.ejections] == [broken]


def test_a_try_counts_for_nothing_after_its_lease_has_ended(node: Node) -> None:
    flow = Trying(node)
    node.do(flow.claim("charge"))
    late = flow.completion("charge", error=DOWN, is_retried=True)
    flow.lose_lease()
    node.want(Done, late)
    assert (flow.outcomes(), failing(node)) == ("handled", [])


def test_a_replay_begins_without_a_failing_step(node: Node) -> None:
    flow = Trying(node)
    flow.fail_try()
    flow.die()
    flow.replay()
    assert not node.execution(flow.id).flags & rows.FAILING_STEP


@pytest.mark.parametrize("level", [levels.LOWEST, levels.DETAILED_JOURNALS])
def test_a_lease_announces_the_details_that_journals_store(tmp_path: Path, level: int) -> None:
    is_detailed = level >= levels.DETAILED_JOURNALS
    flow = Trying(node := Node(tmp_path / "either", level=level))
    flow.step("charge", end_order=2)
    flow.check(signal=sleeps.SIGNAL, timeout_ms=0, sleep={"name": "nap"})
    step, sleep = flow.entries()
    assert (step.end_order, sleep.sleep.name) == ((2, "nap") if is_detailed else (0, ""))
    batch = lease_message(node.run(flow.session, max_attempts=7), level=level)[0].lease_batch
    assert (batch.has_detailed_journals, batch.kinds[0].retry.max_attempts) == (is_detailed, 7)
    node.machine.close()


def test_a_pause_is_a_snooze_below_the_level(tmp_path: Path) -> None:
    flow = Trying(node := Node(tmp_path / "earlier", level=levels.LOWEST))
    flow.fail_try()
    assert flow.outcomes() == "FAILED"
    flow.suspend(**PAUSE)
    assert (flow.state, failing(node)) == (ExecutionState.SNOOZED, [])
    node.machine.close()
