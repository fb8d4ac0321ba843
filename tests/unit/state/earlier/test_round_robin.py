"""How levels 4 and 5 divide a queue's executions among priorities, weighted tenants and handlers."""

from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import InvalidField
from raftsched.state.earlier.round_robin.keyed_lanes import MOST_OPEN_SHARERS
from raftsched.state.earlier.scheduler.round_robin import LOWER_PRIORITY_EVERY
from raftsched.state.results import Leased, LimitStored
from raftsched.state.scheduler.limits import Allowance
from raftsched.state.scheduler.ring import Ring
from raftsched.v1 import limit_pb2
from tests.soak import examples
from tests.unit.state.support.machines import Node, create_command
from tests.unit.state.support.workers import open_with


@pytest.fixture
def node_level() -> int:
    return levels.LEVEL_5


def put_weight(node: Node, tenant: str, weight: int) -> None:
    command = command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name=tenant, weight=weight)
    node.want(LimitStored, command)


def priorities(node: Node, leased: Leased) -> list[int]:
    return [node.machine.profile(number).priority for number in leased.profiles]


def tenants(node: Node, leased: Leased) -> list[str]:
    return [node.machine.profile(number).tenant for number in leased.profiles]


def handlers(node: Node, leased: Leased) -> list[str]:
    return [node.machine.profile(number).handler for number in leased.profiles]


# --- priorities ---


def test_of_ten_executions_one_goes_to_a_lower_priority(node: Node) -> None:
    node.create(100, priority=9)
    node.create(100, priority=1)
    node.fire()
    session = node.open_session()
    leased = [number for _ in range(40) for number in priorities(node, node.lease(session, 1))]
    assert leased == ([9] * 9 + [1]) * 4


def test_one_large_lease_is_allocated_like_many_small_ones(node: Node) -> None:
    node.create(100, priority=9)
    node.create(100, priority=1)
    node.fire()
    assert Counter(priorities(node, node.lease(node.open_session(), 40))) == {9: 36, 1: 4}


def test_lower_priorities_share_their_tenth_round_robin(node: Node) -> None:
    for priority in (9, 5, 2, 0):
        node.create(200, priority=priority)
    node.fire()
    session = node.open_session()
    leased = [number for _ in range(60) for number in priorities(node, node.lease(session, 1))]
    assert leased[9::10] == [5, 2, 0, 5, 2, 0]
    assert Counter(leased)[9] == 54


def test_lower_priorities_share_the_tenth_of_one_that_runs_out(node: Node) -> None:
    for priority in (9, 5, 1):
        node.create(180, priority=priority)
    node.fire()
    assert Counter(priorities(node, node.lease(node.open_session(), 205))) == {9: 180, 5: 10 + 5, 1: 10}


def test_a_lower_priority_that_fills_each_lease_does_not_take_over_a_shared_limit(node: Node) -> None:
    node.want(LimitStored, command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_HANDLER, name="h", concurrency=1))
    node.create(10, priority=9)
    node.create(10, priority=1)
    node.create(200, priority=1, handler="unlimited")
    node.fire()
    session = node.open_session()
    for _ in range(9):
        leased = node.lease(session, 20)
        assert Counter(priorities(node, leased)) == {9: 1, 1: 19}
        node.ack(leased.token, leased.executions)


def test_a_queue_with_one_priority_stores_no_priority_cursor(node: Node) -> None:
    node.create(50, priority=3)
    node.fire()
    session = node.open_session()
    node.lease(session, 45)
    node.create(50, priority=7)
    node.fire()
    assert priorities(node, node.lease(session, 9)) == [7] * 9


def test_the_priority_cursor_survives_a_restart(node: Node) -> None:
    node.create(50, priority=9)
    node.create(50, priority=1)
    node.fire()
    session = node.open_session()
    node.lease(session, 7)
    node.machine.commit()
    node.reopen()
    assert priorities(node, node.lease(session, 1)) == [9]
    assert priorities(node, node.lease(session, 1)) == [9]
    assert priorities(node, node.lease(session, 1)) == [1]


def test_a_lease_cut_short_by_payloads_does_not_invert_priorities(node: Node) -> None:
    node.create(60, priority=9, payloads=[bytes(100)] * 60)
    node.create(60, priority=1, payloads=[bytes(100)] * 60)
    node.fire()
    session = node.open_session()
    leased = [
        number for _ in range(10) for number in priorities(node, node.lease(session, 1_000, payload_bytes_limit=500))
    ]
    assert Counter(leased) == {9: 45, 1: 5}


@pytest.mark.suite("long")
@settings(max_examples=15, deadline=None)
@given(
    ready=st.dictionaries(st.integers(0, 9), st.integers(1, 120), min_size=2, max_size=6),
    limits=st.lists(st.integers(1, 40), min_size=5, max_size=40),
)
def test_no_priority_waits_for_more_than_the_stated_number_of_others(ready: dict[int, int], limits: list[int]) -> None:
    with TemporaryDirectory() as directory:
        node = Node(Path(directory) / "state", level=levels.LEVEL_5)
        for priority, count in ready.items():
            node.create(count, priority=priority)
        node.fire(10_000)
        session = node.open_session()
        left = dict(ready)
        waited = dict.fromkeys(ready, 0)
        # The largest number of lower priorities that existed while a priority waited.
        lower = dict.fromkeys(ready, 0)
        for limit in limits:
            others = len([priority for priority, count in left.items() if count]) - 1
            leased = Counter(priorities(node, node.lease(session, limit)))
            assert sum(leased.values()) == min(limit, sum(left.values()))
            for priority, count in leased.items():
                left[priority] -= count
            for priority in ready:
                if leased[priority] or not left[priority]:
                    waited[priority] = lower[priority] = 0
                else:
                    waited[priority] += sum(leased.values())
                    lower[priority] = max(lower[priority], others)
                    assert waited[priority] < LOWER_PRIORITY_EVERY * lower[priority]
        node.machine.close()


@pytest.mark.suite("long")
@settings(max_examples=examples(6), deadline=None)
@given(limits=st.lists(st.integers(1, 25), min_size=1, max_size=12))
def test_how_a_number_is_split_into_leases_does_not_change_the_shares(limits: list[int]) -> None:
    def shares(parts: list[int]) -> tuple[Counter[int], Counter[str]]:
        with TemporaryDirectory() as directory:
            node = Node(Path(directory) / "state", level=levels.LEVEL_5)
            put_weight(node, "b", 3)
            for priority in (9, 4, 0):
                for tenant in ("a", "b"):
                    node.create(sum(limits) + 1, priority=priority, tenant=tenant)
            node.fire(10_000)
            session = node.open_session()
            blocks = [node.lease(session, part) for part in parts]
            names = [node.machine.profile(number) for block in blocks for number in block.profiles]
            node.machine.close()
            return Counter(name.priority for name in names), Counter(
                name.tenant for name in names if name.priority == 9
            )

    assert shares(limits) == shares([1] * sum(limits))


# --- tenants ---


def test_a_tenants_quantum_equals_its_weight(node: Node) -> None:
    for tenant in ("a", "b", "c"):
        node.create(60, tenant=tenant)
    put_weight(node, "b", 3)
    node.fire()
    session = node.open_session()
    leased = [tenant for _ in range(20) for tenant in tenants(node, node.lease(session, 1))]
    assert leased == ["a", "b", "b", "b", "c"] * 4


def test_an_unfinished_quantum_continues_in_the_next_lease(node: Node) -> None:
    put_weight(node, "a", 4)
    for tenant in ("a", "b"):
        node.create(60, tenant=tenant)
    node.fire()
    session = node.open_session()
    assert tenants(node, node.lease(session, 3)) == ["a"] * 3
    node.machine.commit()
    node.reopen()
    assert tenants(node, node.lease(session, 3)) == ["a", "a", "b"]
    assert tenants(node, node.lease(session, 4)) == ["a", "a", "a", "b"]


def test_over_many_leases_tenants_get_shares_by_weight(node: Node) -> None:
    for tenant, weight in (("a", 1), ("b", 5), ("c", 2)):
        put_weight(node, tenant, weight)
        node.create(1_000, tenant=tenant)
    node.fire(10_000)
    session = node.open_session()
    leased = Counter(tenant for size in [7, 100, 13, 200] * 2 for tenant in tenants(node, node.lease(session, size)))
    assert leased == {"a": 80, "b": 400, "c": 160}


def test_an_idle_tenant_leaves_its_share_to_the_others(node: Node) -> None:
    put_weight(node, "rich", 100)
    node.create(2, tenant="rich")
    node.create(20, tenant="poor")
    node.fire()
    leased = node.lease(node.open_session(), 10)
    assert Counter(tenants(node, leased)) == {"rich": 2, "poor": 8}


def test_only_a_tenant_may_have_a_weight_and_at_most_one_hundred(node: Node) -> None:
    for command, field in (
        (command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="a", weight=101), "limit.weight"),
        (command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name="a", weight=1), "limit.weight"),
    ):
        assert node.refused(InvalidField, command).field == field


# --- handlers of a tenant ---


def test_a_tenants_handlers_are_served_round_robin_and_oldest_first(node: Node) -> None:
    first = node.create(30, handler="many")
    node.fire()
    second = node.create(3, handler="few")
    node.fire()
    session = node.open_session()
    blocks = [node.lease(session, 1) for _ in range(8)]
    assert [name for block in blocks for name in handlers(node, block)] == ["many", "few"] * 3 + ["many", "many"]
    jobs = [job for block in blocks for job in block.jobs]
    assert jobs[0::2][:3] + jobs[6:] == [first[0], first[1], first[2], first[3], first[4]]
    assert jobs[1:6:2] == second


def test_the_cost_of_a_lease_does_not_grow_with_a_thousand_handlers(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(300):
        node.create(1, handler=f"h{number}")
    node.fire()
    session = node.open_session()
    steps, after = [], Ring.after
    monkeypatch.setattr(Ring, "after", lambda ring, position: steps.append(position) or after(ring, position))
    node.lease(session, 2)
    assert len(steps) == 2 * 2


def test_a_few_lanes_give_many_executions_in_a_few_turns(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.create(1_000, tenants="ab")
    node.fire()
    steps, after = [], Ring.after
    monkeypatch.setattr(Ring, "after", lambda ring, position: steps.append(position) or after(ring, position))
    assert Counter(tenants(node, node.lease(node.open_session(), 900))) == {"a": 450, "b": 450}
    assert len(steps) <= 10


def test_a_turn_does_not_visit_each_handler_of_other_workers(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.want(LimitStored, command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_HANDLER, name="h25", concurrency=100))
    node.batch(*[create_command(2, tenants="ab", handler=f"h{number}") for number in range(50)])
    node.create(100, tenants="ab", handler="h25")
    node.fire()
    session = open_with(node, "h25")
    steps, after = [], Ring.after
    monkeypatch.setattr(Ring, "after", lambda ring, position: steps.append(position) or after(ring, position))
    assert Counter(tenants(node, node.lease(session, 100))) == {"a": 50, "b": 50}
    assert len(steps) <= 3 * 100


def test_a_turn_does_not_visit_each_freed_key_of_other_workers(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    names = [f"t{number}" for number in range(2 * MOST_OPEN_SHARERS)]
    for key in "abcde":
        node.create(len(names), tenants=names, handler="keyed", concurrency_key=key, concurrency_limit=1)
    node.create(len(names), tenants=names)
    node.fire()
    keyed = node.lease(open_with(node, "keyed"))
    node.ack(keyed.token, keyed.executions)
    session = open_with(node, "h")
    visits, key_left = [], Allowance.key_left
    monkeypatch.setattr(Allowance, "key_left", lambda own, key, *rest: visits.append(key) or key_left(own, key, *rest))
    assert sorted(tenants(node, node.lease(session))) == sorted(names)
    assert len(visits) == len(set(visits))


def test_a_queue_is_shared_once_it_had_a_second_lane(node: Node) -> None:
    for queue, other in (("one", {}), ("one", {"max_attempts": 7}), ("two", {}), ("two", {"tenant": "t"})):
        node.create(1, queue=queue, **other)
    node.create(1, queue="three", priority=1)
    node.create(1, queue="three", priority=2)
    for handler in ("h", "other"):
        node.create(1, queue="four", handler=handler)
    node.fire()
    for _ in range(2):
        assert [node.machine.is_shared(queue) for queue in ("one", "two", "three", "four", "none")] == [
            False,
            True,
            True,
            True,
            False,
        ]
        node.machine.commit()
        node.reopen()
