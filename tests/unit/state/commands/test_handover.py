"""A Celery worker's reports: a failure whose retry is another job, and a task that it returns unstarted."""

from raftsched.internal.v1 import command_pb2
from raftsched.model.retry import RETURNED_CLASS
from raftsched.state.queries.history_survey import HistorySurvey
from raftsched.state.results import Leased
from tests.unit.state.support.absences import states
from tests.unit.state.support.machines import Node
from tests.unit.state.support.retention import kept


def hand_over(node: Node, leased: Leased, count: int = 1) -> None:
    fail = command_pb2.Fail()
    for execution in leased.executions[:count]:
        failure = fail.failures.add(token=leased.token, execution=execution, error="down", error_classes=["OSError"])
        failure.permanent, failure.cancels, failure.retry_after_ms = True, True, 5_000
    node.do(fail)


def test_it_is_cancelled_when_its_retry_is_due_and_an_ordinary_retry_is_not(node: Node) -> None:
    leased = node.run(node.open_session(), 2, max_attempts=2)
    hand_over(node, leased)
    node.fail(leased.token, [2])
    hand_over(node, leased)
    assert states(node, [1, 2]) == ["FAILED", "FAILED"]
    assert "another job" in str(node.do(command_pb2.RetryNow(execution=1)))
    node.check()

    node.advance(5_000)
    node.fire()
    assert states(node, [1, 2]) == ["CANCELLED", "PENDING"]
    assert (node.execution(1).error, node.execution(1).failures) == ("down", 1)
    assert node.table("dead_letters") == []
    node.advance(10)
    node.do(command_pb2.Evict(limit=10, executions=10, value_bytes=1_000, min_age_ms=10))
    assert kept(node) == [2]
    node.check()


def test_it_begins_no_streak(node: Node) -> None:
    leased = node.run(node.open_session(), 120)
    node.advance(10)
    hand_over(node, leased, 120)
    context = node.machine._context
    assert (context.worker_circuits.all.count, context.limits.circuits.by_slot) == (0, {})


def test_a_requested_cancel_does_not_wait(node: Node) -> None:
    leased = node.run(node.open_session())
    node.do(command_pb2.Started(blocks=[{"token": leased.token, "executions": (1).to_bytes(8)}]))
    node.do(command_pb2.CancelExecution(execution=1))
    assert states(node, [1]) == ["RUNNING"]
    hand_over(node, leased)
    assert states(node, [1]) == ["CANCELLED"]


def test_a_returned_task_keeps_its_place_while_no_node_fires(node: Node) -> None:
    leased = node.run(session := node.open_session(), fifo=True)
    node.create(fifo=True)
    node.fire()
    returned = {"snooze": True, "retry_after_ms": 1, "error_classes": [RETURNED_CLASS]}
    node.do(command_pb2.Fail(failures=[{"token": leased.token, "execution": 1, **returned}]))
    assert node.lease(session).executions[0] == 1


def test_the_size_budget_counts_it_as_removable(node: Node) -> None:
    hand_over(node, node.run(node.open_session(), payloads=[bytes(50_000)]))
    node.advance(5_000)
    node.fire()
    survey = HistorySurvey(node.machine.view(), stored=1, newest=1, old_until_ms=node.machine.now_ms)
    assert survey.advance(node.machine.view())
    assert sum(size.old_bytes for size in survey.sizes.values()) > 50_000


def test_a_requeue_leaves_no_copy_of_its_message(node: Node) -> None:
    leased = node.run(session := node.open_session())
    for _ in range(3):
        node.do(command_pb2.TriggerJob(job=1, payload=bytes(100_000), ignore_overlap=True))
        hand_over(node, leased)
        leased = node.lease(session)
        assert [*leased.payloads] == [bytes(100_000)]
        assert sum(len(value) for _, value in node.table("execution_payloads")) < 101_000
        node.check()
