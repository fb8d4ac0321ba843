"""A concurrency key is a lock: its executions start oldest first, and it earns them no share."""

from collections import Counter
from functools import partial
from unittest import mock

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.state.scheduler import key_queues, reservations
from raftsched.store import keys
from tests.unit.state.support.limits import counts
from tests.unit.state.support.machines import QUEUE, Node, create_command
from tests.unit.state.support.workers import crash, crash_with_all, open_with

keyed = partial(create_command, concurrency_key="k", concurrency_limit=1)


def run_all(node: Node, *queues: str) -> list[int]:
    jobs, session = [], node.open_session(*queues)
    while (leased := node.lease(session, 100, *queues)).jobs:
        jobs += leased.jobs
        node.ack(leased.token, leased.executions)
    return jobs


def test_the_order_holds_across_handlers_tenants_and_queues(node: Node) -> None:
    node.batch(keyed(3), keyed(2, handler="g"), keyed(2, tenant="t"), keyed(2, queue="other"), keyed(1))
    node.fire()
    assert run_all(node, "other", QUEUE) == [*range(1, 11)]


def test_the_order_holds_whichever_node_fires_first(node: Node) -> None:
    node.do(keyed(keys.ADJACENT_IDS + 3))
    node.fire(10, shards=[1])
    node.fire(shards=[0])
    assert run_all(node) == [*range(1, keys.ADJACENT_IDS + 4)]


def test_a_job_waits_for_an_older_one_of_another_service_until_that_is_cancelled(node: Node) -> None:
    node.batch(keyed(1, handler="update"), keyed(1, handler="delete"))
    node.fire()
    assert not node.lease(session := open_with(node, "delete")).jobs
    assert node.machine.ready_handlers(QUEUE) == {"update", "delete"}
    node.do(command_pb2.CancelJob(job=1))
    assert node.lease(session).jobs == (2,)


def test_a_released_job_keeps_its_place(node: Node) -> None:
    node.batch(keyed(1), keyed(2, handler="g"))
    node.fire()
    leased = node.lease(node.open_session())
    node.release(leased.token, leased.executions)
    assert run_all(node) == [1, 2, 3]


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("limit", "beside"), [(1, ()), (3, (2, 3))])
def test_a_suspect_keeps_one_place(node: Node, limit: int, beside: tuple[int, ...], restarts: bool) -> None:
    node.batch(keyed(1, handler="update", concurrency_limit=limit), keyed(5, concurrency_limit=limit))
    node.fire()
    for _ in range(2):
        assert node.lease(open_with(node, "update")).jobs == (1,)
        crash(node)
    if restarts:
        node.machine.commit()
        node.reopen()
    assert node.lease(session := open_with(node, "h")).jobs == beside
    assert node.machine.first_of_key(0, 1) == 1
    node.do(command_pb2.CancelJob(job=1))
    assert node.machine.leasable(QUEUE, node.machine.handlers_of(session)) == 1
    assert node.lease(session).jobs == (limit + 1,)


def test_a_lower_priority_does_not_take_the_place_of_a_suspect(node: Node) -> None:
    node.do(keyed(1, handler="update", priority=9))
    node.fire()
    crash_with_all(node, 2)
    node.do(keyed(1))
    node.fire()
    assert not node.lease(session := open_with(node, "h")).jobs
    assert node.machine.first_of_key(0, 1) == 1
    node.do(command_pb2.CancelJob(job=1))
    assert node.lease(session).jobs == (2,)


def test_a_key_goes_on_once_its_poison_job_is_a_dead_letter(node: Node) -> None:
    node.do(keyed(3))
    node.fire()
    crash_with_all(node, 2)
    while (leased := node.lease(node.open_session())).jobs == (1,):
        crash(node)
    node.ack(leased.token, leased.executions)
    assert [*leased.jobs, *run_all(node)] == [2, 3]


@pytest.mark.parametrize("terms", [{}, {"concurrency_limit": 2}, {"concurrency_limit": 9, "concurrency_rate": 1_000}])
def test_priorities_share_a_key_across_worker_pools_while_their_workers_ask(node: Node, terms: dict[str, int]) -> None:
    node.batch(keyed(50, handler="low", **terms), keyed(50, handler="high", priority=9, **terms))
    node.fire()
    low, high = open_with(node, "low"), open_with(node, "high")
    node.do(command_pb2.SetSlots(sessions=[{"session": one, "slots": 4} for one in (low, high)]))
    starts = Counter[int]()
    while starts.total() < 20:
        leases = [leased for one in (low, high) if (leased := node.lease(one, 4)).jobs]
        assert leases
        node.advance(1_000)
        for leased in leases:
            starts[leased.session] += len(leased.jobs)
            node.ack(leased.token, leased.executions)
    assert starts == {low: 2, high: 18}
    assert not node.lease(low, 4).jobs
    node.advance(reservations.PATIENCE_MS)
    assert node.lease(low, 4).jobs


def test_a_reserved_key_is_free_after_a_lease_that_went_on_to_other_keys(node: Node) -> None:
    node.batch(keyed(1), keyed(1, handler="high", priority=9), keyed(1, concurrency_key="other"))
    node.fire()
    low, high = open_with(node, "h"), open_with(node, "high")
    node.do(command_pb2.SetSlots(sessions=[{"session": high, "slots": 4}]))
    assert node.lease(low, 1).jobs == (3,)
    assert node.lease(high).jobs == (2,)


def test_a_key_for_each_job_earns_a_handler_nothing(node: Node) -> None:
    node.batch(*[keyed(1, concurrency_key=f"k{number}") for number in range(50)], create_command(50, handler="g"))
    node.fire()
    leased = node.lease(node.open_session(), 10)
    assert counts(node, leased) == {"h": 5, "g": 5}
    assert leased.jobs[:5] == (1, 2, 3, 4, 5)


def test_a_large_payload_that_no_worker_accepts_keeps_only_one_place(node: Node) -> None:
    large = keyed(1, concurrency_limit=3, payloads=[bytes(SMALL_PAYLOAD_MAX_BYTES + 1)])
    node.batch(large, keyed(5, concurrency_limit=3))
    node.fire()
    assert node.lease(open_with(node, "h")).jobs == (2, 3)


def test_the_work_of_a_lease_does_not_grow_with_the_limit_of_a_key(node: Node) -> None:
    node.do(keyed(600, concurrency_limit=500))
    node.fire()
    with mock.patch.object(key_queues, "except_for", wraps=key_queues.except_for) as compare:
        leased = node.lease(node.open_session(), 2)
        node.ack(leased.token, leased.executions)
    assert max(len(call.args[0]) for call in compare.call_args_list) == 2
    assert run_all(node) == [*range(3, 601)]
