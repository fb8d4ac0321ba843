"""The default limit of tenants and the rates of concurrency keys, whose buckets exist only while they are not full."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.commands import lease
from raftsched.state.results import LimitStored, Reclaimed
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_TENANT as OF_TENANT
from tests.unit.state.support.limits import counts, delete, put
from tests.unit.state.support.machines import QUEUE, Node
from tests.unit.state.support.sealed import SealedNode

# Makes a number of executions ready for the tenant or key with this name, at this rate per second.
Add = Callable[[str, int, float], None]


def ready(node: Node, count: int, **settings: object) -> None:
    node.create(count, due_ms=node.now_ms, **settings)
    node.fire()


def taken(node: Node, session: int, after_ms: int = 0) -> int:
    node.advance(after_ms)
    leased = node.lease(session)
    if leased.executions:
        node.ack(leased.token, leased.executions)
    return len(leased.executions)


def leasable_from_ms(node: Node, session: int) -> int | None:
    return lease.leasable_from_ms(node.machine._context, session, QUEUE)


@pytest.fixture
def session(node: Node) -> int:
    return node.open_session(ttl_ms=3_600_000)


@pytest.fixture(params=["tenant", "key"])
def add(request: pytest.FixtureRequest, node: Node) -> Add:
    def of_tenant(name: str, count: int, per_s: float) -> None:
        put(node, OF_TENANT, "*", concurrency=100, rate_per_s=per_s)
        ready(node, count, tenant=name)

    def of_key(name: str, count: int, per_s: float) -> None:
        ready(node, count, concurrency_key=name, concurrency_limit=100, concurrency_rate=round(per_s * 1000))

    return of_tenant if request.param == "tenant" else of_key


def test_each_name_has_an_exact_bucket_that_survives_a_restart(node: Node, session: int, add: Add) -> None:
    for name in "ab":
        add(name, 30, 3)
    assert taken(node, session) == 6
    assert leasable_from_ms(node, session) == node.now_ms + 334
    node.machine.commit()
    node.reopen()
    assert leasable_from_ms(node, session) == node.now_ms + 334
    assert [taken(node, session, after_ms) for after_ms in (333, 1, 666, 60_000)] == [0, 2, 4, 6]
    node.check()


def test_a_release_refunds_its_token(node: Node, session: int, add: Add) -> None:
    add("a", 9, 2)
    leased = node.lease(session)
    node.release(leased.token, leased.executions[:1])
    assert taken(node, session) == 1


def test_a_rewind_keeps_the_time_to_the_next_token(node: Node, session: int, add: Add) -> None:
    add("a", 9, 1)
    assert taken(node, session, 900_000) == 1
    node.rewind(600_000)
    assert leasable_from_ms(node, session) == node.now_ms + 1_000
    assert [taken(node, session, after_ms) for after_ms in (999, 1)] == [0, 1]


def test_buckets_are_refilled_and_removed_in_bounded_steps(
    node: Node, session: int, add: Add, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in "abcde":
        add(name, 2, 1)
    assert len(node.lease(session, 5).executions) == 5
    monkeypatch.setattr(lease, "MAX_EXECUTIONS", 2)
    node.advance(1_000)
    for expected in (2, 2, 1):
        assert (node.machine.leasable(QUEUE), leasable_from_ms(node, session)) == (0, node.now_ms)
        assert taken(node, session) == expected
    assert node.reclaim().removed == 0
    node.advance(6_000)
    assert [node.reclaim(2).done for _ in range(3)] == [False, False, True]
    assert node.table("buckets") == []


def test_a_name_outlasts_its_jobs_until_its_bucket_is_full(node: Node, session: int, add: Add) -> None:
    add("rare", 1, 0.01)
    taken(node, session)
    for after_ms, is_kept in ((10_000, True), (100_000, False)):
        node.advance(after_ms)
        node.reclaim_all(age_ms=1_000)
        assert node.want(Reclaimed, command_pb2.Sweep(limit=10_000)).done
        node.check()
        assert node.table("jobs") == []
        assert any(b"rare" in key for key, _ in node.table("interned")) == is_kept
    ready(node, 5)
    assert taken(node, session) == 5


def test_the_rates_of_one_key_share_its_time(node: Node, session: int) -> None:
    for handler, rate in (("slow", 500), ("fast", 1_000), ("free", 0)):
        ready(node, 2, handler=handler, concurrency_key="k", concurrency_limit=100, concurrency_rate=rate)
    assert counts(node, node.lease(session)) == {"slow": 1}
    # The jobs without a rate keep their place in the key's order, and then start with the last of the others.
    assert [taken(node, session, 1_000) for _ in range(5)] == [0, 1, 0, 1, 1 + 2]


def test_the_default_limits_each_named_tenant_without_its_own_limit(node: Node, session: int) -> None:
    for tenant in ("a", "*", "own", ""):
        ready(node, 9, tenant=tenant, handler="none")
    first = node.lease(session, 4)
    put(node, OF_TENANT, "*", concurrency=2)
    put(node, OF_TENANT, "own", concurrency=9, rate_per_s=5)
    assert counts(node, node.lease(session)) == {"a": 1, "*": 1, "own": 5, "none": 8}
    node.ack(first.token, first.executions)
    assert counts(node, node.lease(session)) == {"a": 1, "*": 1}
    put(node, OF_TENANT, "*", concurrency=6)
    delete(node, OF_TENANT, "own")
    assert counts(node, node.lease(session)) == {"a": 4, "*": 4, "own": 1}
    node.check()


@pytest.mark.parametrize("own", [{"weight": 3}, {"circuit_breaker": True}, {"rate": 100_000}])
def test_a_tenant_that_sets_no_concurrency_follows_the_default(node: Node, session: int, own: dict[str, Any]) -> None:
    ready(node, 20, tenant="a")
    put(node, OF_TENANT, "*", concurrency=2)
    node.want(LimitStored, command_pb2.PutLimit(scope=OF_TENANT, name="a", **own))
    assert [len(node.lease(session).executions) for _ in range(2)] == [2, 0]
    node.machine.commit()
    node.reopen()
    put(node, OF_TENANT, "*", concurrency=5)
    assert [len(node.lease(session).executions) for _ in range(2)] == [3, 0]
    delete(node, OF_TENANT, "*")
    assert len(node.lease(session).executions) == 15
    node.check()


def test_a_tenant_that_sets_no_rate_follows_the_default(node: Node, session: int) -> None:
    ready(node, 20, tenant="a")
    put(node, OF_TENANT, "a", concurrency=10)
    put(node, OF_TENANT, "*", concurrency=1, rate_per_s=2, burst=3)
    assert [taken(node, session, after_ms) for after_ms in (0, 0, 1_000)] == [3, 0, 2]
    put(node, OF_TENANT, "a", concurrency=9)
    assert taken(node, session) == 0
    put(node, OF_TENANT, "*", concurrency=1)
    assert taken(node, session) == 9
    node.check()


def test_stored_limits_inherit_once_the_level_has_risen(tmp_path: Path) -> None:
    node = Node(tmp_path, level=levels.INHERITED_LIMITS - 1)
    session = node.open_session()
    ready(node, 20, tenant="a")
    put(node, OF_TENANT, "*", concurrency=2)
    node.do(command_pb2.PutLimit(scope=OF_TENANT, name="a", weight=3))
    leased = node.lease(session, 5)
    assert len(leased.executions) == 5
    node.ack(leased.token, leased.executions)
    node.do(command_pb2.SetLevel(level=levels.INHERITED_LIMITS, release="2.0.0"))
    assert taken(node, session) == 2
    node.machine.close()


def test_only_another_rate_or_a_delete_frees_the_tenants(node: Node, session: int) -> None:
    ready(node, 9, tenant="a")
    for concurrency, per_s, expected in ((5, 0.001, 1), (6, 0.001, 0), (6, 2, 2)):
        put(node, OF_TENANT, "*", concurrency=concurrency, rate_per_s=per_s)
        assert taken(node, session) == expected
    delete(node, OF_TENANT, "*")
    assert leasable_from_ms(node, session) <= node.now_ms
    assert taken(node, session) == 6
    node.advance(5_000)
    node.reclaim()
    assert node.table("buckets") == []


def test_each_tenant_under_the_default_gets_its_weight(node: Node, session: int) -> None:
    for tenant in ("a", "b", "own", ""):
        ready(node, 20, tenant=tenant, handler="none")
    node.do(command_pb2.PutLimit(scope=OF_TENANT, name="*", weight=3))
    put(node, OF_TENANT, "own", concurrency=100)
    node.machine.commit()
    node.reopen()
    first = node.lease(session, 32)
    assert counts(node, first) == {"a": 12, "b": 12, "own": 4, "none": 4}
    node.ack(first.token, first.executions)
    delete(node, OF_TENANT, "*")
    assert counts(node, node.lease(session, 8)) == {"a": 2, "b": 2, "own": 2, "none": 2}
    node.check()


def test_a_limit_that_an_earlier_release_wrote_is_the_default_only_once_it_is_put_again(tmp_path: Path) -> None:
    put(old := SealedNode(tmp_path, 3), OF_TENANT, "*", concurrency=1)
    for tenant in ("a", "*"):
        ready(old, 9, tenant=tenant)
    with old.converted() as node:
        leased = node.lease(session := node.open_session(), 5)
        assert counts(node, leased) == {"a": 4, "*": 1}
        node.ack(leased.token, leased.executions)
        put(node, OF_TENANT, "*", concurrency=1)
        assert counts(node, node.lease(session)) == {"a": 1, "*": 1}
