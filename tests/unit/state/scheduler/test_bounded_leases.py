"""The cost of a lease follows what it takes, not the number of lanes or blocks that wait."""

import random
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.scheduler import blocks, candidates, tenant_queues
from raftsched.v1 import limit_pb2
from tests.soak import seeds
from tests.unit.state.support.call_counts import calls_of
from tests.unit.state.support.machines import QUEUE, Node, cancel_command, create_command
from tests.unit.state.support.workers import open_with


def names(count: int) -> list[str]:
    return [f"n{number}" for number in range(count)]


def add_lanes(node: Node, tenants: int, keys: int) -> None:
    keyed = partial(create_command, tenants, tenants=names(tenants), concurrency_limit=1)
    node.batch(*[keyed(concurrency_key=key) for key in names(keys)])
    node.fire(2_000)


def tenants_share_a_key(node: Node, size: int) -> int:
    add_lanes(node, size, 1)
    return node.open_session()


def keys_are_exhausted_at_a_restart(node: Node, size: int) -> int:
    add_lanes(node, 2, size)
    node.lease(session := node.open_session())
    node.machine.commit()
    node.reopen()
    return session


def shared_keys_are_freed(node: Node, size: int) -> int:
    add_lanes(node, 10, size // 4)
    leased = node.lease(session := node.open_session())
    node.ack(leased.token, leased.executions)
    return session


def a_tenant_with_many_keys_reaches_its_limit(node: Node, size: int) -> int:
    add_lanes(node, 1, size)
    node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="n0", concurrency=1, weight=1))
    return node.open_session()


def a_tenant_with_shared_keys_reaches_its_limit(node: Node, size: int) -> int:
    session = shared_keys_are_freed(node, size)
    for name in names(8):
        node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name=name, concurrency=1, weight=1))
    return session


def a_waiting_tenant_lacks_the_shared_keys(node: Node, size: int) -> int:
    node.create(2, tenant="other", concurrency_key="own", concurrency_limit=1)
    node.fire()
    node.lease(node.open_session())
    return shared_keys_are_freed(node, size)


def few_of_the_waiting_tenants_have_the_freed_key(node: Node, size: int) -> int:
    node.create(size, tenants=[f"other{name}" for name in names(size)], concurrency_key="held", concurrency_limit=1)
    node.fire()
    node.lease(node.open_session())
    return shared_keys_are_freed(node, 8)


def jobs_that_wait_for_a_key_are_cancelled(node: Node, size: int) -> int:
    add_lanes(node, size, 1)
    node.lease(session := tenants_share_a_key(node, size))
    node.batch(*map(cancel_command, range(2, size)))
    return session


def only_other_workers_can_use_the_shared_keys(node: Node, size: int) -> int:
    keyed = partial(create_command, 6, concurrency_limit=1)
    node.batch(*[keyed(tenants=names(size + 6)[at : at + 6], concurrency_key=f"k{at}") for at in range(size // 2)])
    node.fire(2_000)
    return open_with(node, "other")


def only_tenants_at_their_limits_have_the_freed_keys(node: Node, size: int) -> int:
    node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="*", concurrency=1, weight=1))
    node.create(size, tenants=[f"other{name}" for name in names(size)], concurrency_key="held", concurrency_limit=1)
    add_lanes(node, 6, size // 2)
    node.lease(session := node.open_session())
    return session


def each_job_of_a_key_is_past_its_deadline(node: Node, size: int) -> int:
    node.create(3 * size, concurrency_key="k", concurrency_limit=1, start_deadline_ms=1_000)
    node.fire(2_000)
    node.advance(2_000)
    return node.open_session()


def a_handler_is_mistyped(node: Node, size: int) -> int:
    node.create(handler="mistyped")
    node.create(size, tenants=names(size))
    node.fire()
    return open_with(node, "h")


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    "prepare",
    [
        tenants_share_a_key,
        keys_are_exhausted_at_a_restart,
        shared_keys_are_freed,
        a_tenant_with_many_keys_reaches_its_limit,
        a_tenant_with_shared_keys_reaches_its_limit,
        a_waiting_tenant_lacks_the_shared_keys,
        few_of_the_waiting_tenants_have_the_freed_key,
        jobs_that_wait_for_a_key_are_cancelled,
        only_other_workers_can_use_the_shared_keys,
        only_tenants_at_their_limits_have_the_freed_keys,
        each_job_of_a_key_is_past_its_deadline,
        a_handler_is_mistyped,
    ],
)
@pytest.mark.parametrize("limit", [5, 11])
def test_a_lease_costs_the_same_with_ten_times_the_lanes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, prepare: Callable[[Node, int], int], limit: int
) -> None:
    # These bounds must lie below the smaller size, because the cost rises up to them.
    monkeypatch.setattr(tenant_queues, "MOST_ON_DEMAND", 20)
    monkeypatch.setattr(candidates, "SPARE_TENANTS", 8)
    calls = []
    for size in (50, 500):
        node = Node(tmp_path / str(size))
        session = prepare(node, size)
        with closing(node.machine):
            calls.append(calls_of(partial(node.lease, session, limit)))
    assert calls[1] < 1.2 * calls[0], calls


def test_blocks_that_become_sparse_together_are_rewritten_a_few_at_a_time(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(blocks, "MOST_REWRITTEN", 2)
    for tenant in names(5):
        node.create(64, tenant=tenant)
        node.fire()
    session, whole = node.open_session(), set(node.table("ready_blocks"))
    for count, unchanged in ((5 * 60, 3), (5, 1), (5, 0)):
        node.lease(session, count)
        assert len(whole.intersection(node.table("ready_blocks"))) == unchanged


def test_the_cursors_of_a_former_worker_group_are_deleted(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(candidates, "SPARE_TENANTS", 1)
    node.create(handler="mistyped")
    node.create(40, tenants=names(20))
    node.fire()
    node.lease(former := open_with(node, "h"), 2)
    assert len(before := node.table("ready_cursors")) == 2
    node.do(command_pb2.CloseSession(session=former))
    node.lease(open_with(node, "h", "new"), 1)
    assert len(after := node.table("ready_cursors")) == 2
    assert dict(before).keys().isdisjoint(dict(after))
    node.lease(node.open_session())
    assert not node.table("ready_cursors")


def run_with_shared_keys(node: Node, rng: random.Random, *, reserves: bool) -> None:
    sessions, held = [open_with(node, *handlers) for handlers in ("fg", "f", "g")], []
    if reserves:
        node.do(command_pb2.SetSlots(sessions=[{"session": one, "slots": 8} for one in sessions]))
    for _ in range(80):
        node.advance(150)
        tenants = rng.sample(names(12), rng.randint(1, 12))
        keyed = {"concurrency_key": rng.choice("abcdef"), "concurrency_limit": rng.choice([1, 1, 3])}
        settings = {"handler": rng.choice("fg"), "priority": rng.choice([0, 0, 1]), **rng.choice([keyed] * 5 + [{}])}
        node.create(len(tenants), tenants=tenants, **settings)
        node.fire()
        if rng.random() < 0.2:
            of_tenant = {"scope": limit_pb2.LIMIT_SCOPE_TENANT, "name": tenants[0], "weight": rng.randint(1, 3)}
            of_handler = {"scope": limit_pb2.LIMIT_SCOPE_HANDLER, "name": "f", "weight": 1}
            node.do(
                command_pb2.PutLimit(concurrency=rng.choice([1, 2, 9]), **rng.choice([of_tenant] * 3 + [of_handler]))
            )
        session, limit = rng.choice(sessions), rng.choice([1, 4, 50])
        held.append(node.lease(session, limit))
        if len(held[-1].executions) < limit and not reserves:
            assert not node.machine.leasable(QUEUE, node.machine.handlers_of(session))
        while held and rng.random() < 0.6:
            block = held.pop(rng.randrange(len(held)))
            rng.choice([node.ack, node.release])(block.token, block.executions)


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(2, 24))
def test_leases_are_the_same_however_lazily_tenants_are_indexed(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(candidates, "SPARE_TENANTS", seed % 3)
    monkeypatch.setattr(tenant_queues, "MOST_ON_DEMAND", seed % 3)
    run_with_shared_keys(node, random.Random(seed), reserves=seed % 2 == 0)
    monkeypatch.setattr(tenant_queues, "MOST_ON_DEMAND", 1_000)
    other = Node(tmp_path / "other")
    for number, entry in enumerate(node.entries):
        other.apply(entry)
        if number % 50 == 0:
            other.drop_memory()
    other.machine.close()
    assert other.machine.digest == node.machine.digest
