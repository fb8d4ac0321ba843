"""Pauses of queues, the age of the oldest ready execution, and rates."""

from pathlib import Path

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, QueueNotFound
from raftsched.state.results import Done
from raftsched.state.scheduler.queues import QueueStats
from raftsched.v1 import limit_pb2
from tests.unit.state.support.machines import MINUTE_MS, QUEUE, START_MS, Node
from tests.unit.state.support.sealed import SealedNode
from tests.unit.state.support.workers import crash_with_all

PAUSE, RESUME = command_pb2.PauseQueue(queue=QUEUE), command_pb2.ResumeQueue(queue=QUEUE)


def stats(node: Node) -> QueueStats:
    return node.machine.queues.stats(QUEUE, node.now_ms)


def restart(node: Node) -> None:
    node.machine.commit()
    node.reopen()


def ready_for(node: Node, age_ms: int, count: int = 1, **settings: object) -> None:
    node.create(count, **settings)
    node.fire()
    node.advance(age_ms)


def test_a_paused_queue_fires_but_leases_nothing_until_it_is_resumed(node: Node) -> None:
    session = node.open_session(QUEUE, "other")
    in_flight = node.run(session)
    node.want(Done, PAUSE)
    ready_for(node, 0, 2)
    ready_for(node, 0, queue="other")
    restart(node)
    assert (stats(node).ready, stats(node).running, node.machine.leasable(QUEUE)) == (2, 1, 0)
    assert list(node.lease(session, 10, QUEUE, "other").jobs) == [4]
    assert node.ack(in_flight.token, in_flight.executions) == []
    node.want(Done, RESUME)
    assert list(node.lease(session).jobs) == [2, 3]


def test_a_paused_queue_offers_no_suspects_and_no_refill_time(node: Node) -> None:
    ready_for(node, 0)
    crash_with_all(node, 2)
    assert node.machine.has_suspects()
    session = node.open_session()
    node.do(PAUSE)
    assert node.machine.leasable_from_ms(session, QUEUE) is None
    assert not node.lease(session).executions
    node.batch(RESUME, command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name=QUEUE, rate=1))
    ready_for(node, 0, 3)
    node.lease(session)
    node.lease(node.open_session())
    assert node.machine.refill_ms(QUEUE)
    node.do(PAUSE)
    assert node.machine.refill_ms(QUEUE) is None


def test_a_pause_outlives_the_jobs_of_its_queue(node: Node) -> None:
    (job,) = node.create(queue="mail")
    node.batch(command_pb2.PauseQueue(queue="mail"), command_pb2.DeleteJob(job=job), command_pb2.Sweep(limit=1_000))
    ready_for(node, 0, queue="mail")
    assert not node.lease(node.open_session("mail"), 1, "mail").executions


def test_bad_pauses_are_refused(node: Node) -> None:
    for name in ("", "typo", "q" * 600):
        node.refused(QueueNotFound, command_pb2.PauseQueue(queue=name))
        node.refused(QueueNotFound, command_pb2.ResumeQueue(queue=name))
    node.refused(InvalidField, command_pb2.PauseQueue(queue=QUEUE, note="n" * 501))


def test_the_ready_age_excludes_the_wait_for_a_due_time_or_a_backoff(node: Node) -> None:
    node.create(due_ms=START_MS + 60 * MINUTE_MS)
    leased = node.run(node.open_session(), initial_backoff_ms=MINUTE_MS)
    node.fail(leased.token, leased.executions)
    node.advance(MINUTE_MS)
    assert (stats(node).ready, stats(node).oldest_ready_age_ms) == (0, 0)
    node.fire()
    node.advance(3_000)
    restart(node)
    assert (stats(node).ready, stats(node).oldest_ready_age_ms) == (1, 3_000)


def test_the_age_shows_an_old_execution_that_newer_ones_pass(node: Node) -> None:
    ready_for(node, 5_000, 2)
    ready_for(node, 2_000, priority=9)
    ready_for(node, 1_000)
    session, ages_ms = node.open_session(), []
    while node.lease(session, 1).executions:
        ages_ms.append(stats(node).oldest_ready_age_ms)
    assert ages_ms == [8_000, 8_000, 1_000, 0]


def test_the_age_counts_from_a_rewind(node: Node) -> None:
    ready_for(node, 0)
    node.rewind(60 * MINUTE_MS)
    node.advance(4_000)
    assert stats(node).oldest_ready_age_ms == 4_000


def test_executions_that_an_earlier_release_made_ready_have_an_age_too(tmp_path: Path) -> None:
    old = SealedNode(tmp_path, 1)
    ready_for(old, 5_000)
    ready_for(old, 2_000)
    with old.converted() as node:
        ready_for(node, 1_000)
        session = node.open_session()
        for age_ms in (8_000, 3_000, 1_000, 0):
            assert stats(node).oldest_ready_age_ms == age_ms
            node.lease(session, 1)


def test_rates_cover_the_last_minute(node: Node) -> None:
    ready_for(node, 20_000, 240)
    leased = node.lease(node.open_session(), 120)
    node.ack(leased.token, leased.executions[:60])
    node.fail(leased.token, leased.executions[60:90])
    rates = [node.machine.queues.rates(QUEUE, node.now_ms + later_ms) for later_ms in (0, 50_000, 70_000)]
    assert rates == [[4, 2, 1, 0.5], [0, 2, 1, 0.5], [0, 0, 0, 0]]
