import pytest

from raftsched.client.worker.ack_buffer import _MAX_LINGER_S
from raftsched.dispatch.rounds import LONGEST_WAIT_S
from raftsched.internal.v1 import command_pb2
from raftsched.state.commands.run_timeouts import REPORT_GRACE_MS
from raftsched.state.results import LeaseEnded
from raftsched.v1 import worker_pb2
from tests.unit.state.support.machines import DEAD_LETTER, FAILED, LEASED, RUNNING, START_MS, SUCCEEDED, Node


def test_a_run_timeout_counts_as_a_failure_and_notifies_the_worker(node: Node) -> None:
    session = node.open_session(ttl_ms=1_000_000)
    leased = node.run(session, 2, run_timeout_ms=30_000)
    node.advance(5)
    node.start(leased.token, [1], started_ms=START_MS + 5)
    assert node.machine.next_deadline_ms() == START_MS + 30_000 + REPORT_GRACE_MS
    node.now_ms = START_MS + 29_999 + REPORT_GRACE_MS
    node.confirm_running()
    node.tick()
    assert node.state_of(2) == RUNNING
    node.advance(1)
    node.confirm_running()
    node.tick()
    assert node.effects.leases_ended == [
        LeaseEnded(session, leased.token, [1, 2], worker_pb2.CANCEL_REASON_RUN_TIMEOUT, {1: False, 2: False})
    ]
    first, second = node.execution(1), node.execution(2)
    assert (first.status, first.failures, first.error) == (FAILED, 1, "run timeout of 30000 ms exceeded")
    assert (first.started_ms, first.ended_ms) == (START_MS + 5, START_MS + 30_005)
    assert second.status == FAILED
    assert node.ack(leased.token, [1, 2]) == [1, 2]


def test_a_run_timeout_of_the_last_attempt_ends_in_the_dead_letters(node: Node) -> None:
    node.run(node.open_session(ttl_ms=1_000_000), run_timeout_ms=30_000, max_attempts=1)
    node.advance(30_000 + REPORT_GRACE_MS)
    node.confirm_running()
    node.tick()
    assert node.state_of(1) == DEAD_LETTER


def test_an_execution_acknowledged_in_time_does_not_time_out(node: Node) -> None:
    session = node.open_session(ttl_ms=1_000_000)
    leased = node.run(session, 3, run_timeout_ms=30_000)
    node.ack(leased.token, [1, 2])
    node.advance(30_000 + REPORT_GRACE_MS)
    node.confirm_running()
    node.tick()
    assert [node.state_of(number) for number in (1, 2, 3)] == [SUCCEEDED, SUCCEEDED, FAILED]


def test_outcomes_that_were_batched_past_the_run_timeout_still_count(node: Node) -> None:
    leased = node.run(node.open_session(ttl_ms=1_000_000), 3, run_timeout_ms=30_000)
    node.advance(30_000 + round((_MAX_LINGER_S + LONGEST_WAIT_S) * 1_000))
    node.tick()
    assert node.ack(leased.token, [1]) == []
    node.fail(leased.token, [2], permanent=True)
    assert [node.state_of(number) for number in (1, 2, 3)] == [SUCCEEDED, DEAD_LETTER, LEASED]
    node.check()


def test_a_deferred_run_timeout_gets_no_second_grace_period(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.state.commands.run_timeouts.RECHECK_MS", 123)
    node.run(node.open_session(ttl_ms=1_000_000), run_timeout_ms=30_000, max_attempts=1)
    node.advance(30_000 + REPORT_GRACE_MS)
    node.tick()
    assert (node.state_of(1), node.machine.next_deadline_ms()) == (LEASED, node.now_ms + 123)


@pytest.mark.parametrize("late_ms", [0, 3_000])
@pytest.mark.parametrize(("ttl_ms", "timeout_ms"), [(10_000, 0), (60_000, 10_000 - REPORT_GRACE_MS)])
def test_a_node_that_is_behind_delays_expiry(node: Node, ttl_ms: int, timeout_ms: int, late_ms: int) -> None:
    node.run(node.open_session(ttl_ms=ttl_ms), run_timeout_ms=timeout_ms)
    assert node.machine.next_deadline_ms(late_ms) == node.now_ms + 10_000 + late_ms
    for by_ms in (10_000 + late_ms - 1, 1):
        assert node.table("leases")
        node.advance(by_ms)
        if timeout_ms:
            node.confirm_running()
        node.do(command_pb2.Tick(limit=10, grace_ms=late_ms))
    assert not node.table("leases")


def test_no_run_times_out_during_a_new_leaders_grace_period(node: Node) -> None:
    leased = node.run(node.open_session(), 2, run_timeout_ms=30_000)
    node.advance(60_000)
    node.do(command_pb2.LeaderStarted(node=2, term=3, session_grace_ms=10_000))
    node.tick()
    assert node.ack(leased.token, [1]) == []
    assert node.machine.next_deadline_ms() == node.now_ms + 10_000
    node.renew(leased.session, leased.token)
    node.advance(10_000 - 1)
    node.tick()
    assert [node.state_of(number) for number in (1, 2)] == [SUCCEEDED, LEASED]
    node.renew(leased.session, leased.token)
    node.advance(1)
    node.tick()
    assert node.state_of(2) == FAILED


def test_an_acknowledged_block_leaves_no_deadline(node: Node) -> None:
    leased = node.run(node.open_session(), 3, run_timeout_ms=30_000)
    assert len(node.table("deadlines")) == 2
    node.ack(leased.token, [2])
    node.ack(leased.token, [1, 3])
    assert len(node.table("deadlines")) == 1


def test_a_new_lease_has_its_own_deadline(node: Node) -> None:
    session = node.open_session(ttl_ms=1_000_000)
    leased = node.run(session, run_timeout_ms=30_000)
    node.advance(20_000)
    node.release(leased.token, [1])
    node.lease(session)
    node.advance(10_000 + REPORT_GRACE_MS)
    node.tick()
    assert node.state_of(1) == LEASED
    assert node.machine.next_deadline_ms() == START_MS + 50_000 + REPORT_GRACE_MS


def test_timeouts_of_one_block_end_each_at_its_own_time(node: Node) -> None:
    session = node.open_session(ttl_ms=1_000_000)
    node.create(2, run_timeout_ms=10_000)
    node.create(2, run_timeout_ms=20_000)
    node.create(2)
    node.fire()
    assert len(node.lease(session).executions) == 6
    node.advance(10_000 + REPORT_GRACE_MS)
    node.confirm_running()
    node.tick()
    assert sorted(node.state_of(number) for number in range(1, 7)) == [RUNNING] * 4 + [FAILED] * 2
    node.advance(10_000)
    node.confirm_running()
    node.tick()
    assert sorted(node.state_of(number) for number in range(1, 7)) == [RUNNING] * 2 + [FAILED] * 4


def test_a_tick_with_nothing_to_do_changes_nothing(node: Node) -> None:
    node.run(node.open_session(), run_timeout_ms=30_000)
    before = node.dump()
    node.tick()
    assert node.dump() == before
