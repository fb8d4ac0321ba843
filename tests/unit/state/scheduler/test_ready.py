"""Compares the ready queue with a plain model, and checks its stored blocks."""

import random
from collections import Counter
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.memory.catalog import Profile
from raftsched.state.results import Leased
from raftsched.state.scheduler import blocks, candidates, ring, tenant_queues
from raftsched.store import arrays, keys, rows
from raftsched.store.queues.ready_blocks import BLOCK_HEAD, READY
from raftsched.v1 import limit_pb2
from tests.soak import seeds
from tests.unit.state.support.machines import LEASED, PENDING, QUEUE, Node, replayed
from tests.unit.state.support.workers import open_with, settings_of

TENANTS, HANDLERS = "abcde", "fgh"
SCOPES = {"tenant": limit_pb2.LIMIT_SCOPE_TENANT, "handler": limit_pb2.LIMIT_SCOPE_HANDLER}


def in_state(node: Node, status: int) -> dict[int, Profile]:
    return {
        keys.unpack_id(key): node.machine.catalog.profile(row[rows.EXECUTION_PROFILE])
        for key, row in node.table("executions")
        if row[rows.EXECUTION_STATUS] == status
    }


class Model:
    """Says what the concurrency limits admit, by looking at all leased executions."""

    def __init__(self) -> None:
        self.concurrency: dict[tuple[str, str], int] = {}

    def admits(self, one: Profile, leased: list[Profile]) -> bool:
        limits = {field: self.concurrency.get((field, getattr(one.message, field))) for field in SCOPES}
        return all(
            not limit or sum(getattr(other, field) == getattr(one, field) for other in leased) < limit
            for field, limit in (limits | {"concurrency_key": one.message.concurrency_limit}).items()
        )


def has_its_place(number: int, one: Profile, ready: dict[int, Profile], leased: list[Profile]) -> bool:
    """Whether an execution's key has room for it and for the older ones of its priority, which state the same limit."""
    if not (key := one.concurrency_key):
        return True
    rivals = [other.message for at, other in ready.items() if at < number and other.concurrency_key == key]
    older = [other.concurrency_limit for other in rivals if other.priority == one.message.priority]
    limit = one.message.concurrency_limit
    return set(older) <= {limit} and len(older) + sum(other.concurrency_key == key for other in leased) < limit


def change_something(node: Node, model: Model, held: list[Leased], rng: random.Random) -> None:
    match rng.choice(["create", "create", "limit", "cancel", "end", "end", "end"]):
        case "create":
            key, limit = rng.choice([("", 0), ("", 0), ("k", 1), ("k", 3), ("l", 2)])
            settings = {"handler": rng.choice(HANDLERS), "priority": rng.randrange(3), "concurrency_key": key}
            count, tenants = rng.choice([1, 5, 20]), rng.sample(TENANTS, rng.randint(1, 5))
            node.create(count, tenants=tenants, payloads=[bytes(10)] * count, concurrency_limit=limit, **settings)
            node.fire()
        case "limit":
            field, name = rng.choice([("tenant", rng.choice(TENANTS)), ("handler", rng.choice(HANDLERS))])
            most = model.concurrency[field, name] = rng.choice([1, 3, 100])
            weight = rng.randint(1, 3) if field == "tenant" else 0
            node.do(command_pb2.PutLimit(scope=SCOPES[field], name=name, concurrency=most, weight=weight))
        case "cancel" if ready := list(in_state(node, PENDING)):
            node.do(command_pb2.CancelJob(job=node.execution(rng.choice(ready)).job))
        case _:
            for _ in range(rng.randint(0, len(held))):
                block = held.pop(rng.randrange(len(held)))
                rng.choice([node.ack, node.release])(block.token, block.executions)


def assert_a_restarting_replica_agrees(node: Node, directory: Path, every: int) -> None:
    other = replayed(node, directory, range(0, len(node.entries), every))
    assert (other.machine.digest, other.dump()) == (node.machine.digest, node.dump())
    other.machine.close()


@pytest.fixture
def small_bounds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ring, "CHUNK", 2)
    monkeypatch.setattr(blocks, "SPARSE", 2)
    monkeypatch.setattr(blocks, "_LOADED_AT_ONCE", 50)
    monkeypatch.setattr(tenant_queues, "SHORT_BYTES", 24)
    monkeypatch.setattr(tenant_queues, "MOST_ON_DEMAND", 1)
    monkeypatch.setattr(candidates, "SPARE_TENANTS", 1)
    monkeypatch.setattr(blocks, "MOST_REWRITTEN", 1)


SEEDS = seeds(1, 25)


@pytest.mark.suite("long")
@pytest.mark.usefixtures("small_bounds")
@pytest.mark.parametrize("seed", SEEDS)
def test_worker_groups_get_all_that_limits_admit_and_the_oldest_first(node: Node, tmp_path: Path, seed: int) -> None:
    rng, model = random.Random(seed), Model()
    sessions = {handlers: open_with(node, *handlers) for handlers in (HANDLERS, "fg", "h")}
    held: list[Leased] = []
    for _ in range(60):
        change_something(node, model, held, rng)
        ready, leased = in_state(node, PENDING), list(in_state(node, LEASED).values())
        handlers, limit, room = rng.choice(list(sessions)), rng.choice([2, 7, 40]), rng.choice([3, 100])
        block = node.lease(sessions[handlers], limit, payload_bytes_limit=10 * room)
        taken = {number: ready.pop(number) for number in block.executions}
        for number, one in sorted(taken.items(), key=lambda pair: pair[1].message.concurrency_limit):
            assert one.message.handler in handlers
            assert model.admits(one, leased)
            assert all(number < other for other in ready if ready[other].lane == one.lane)
            leased.append(one)
            assert has_its_place(number, one, ready, [])
        left = [
            one
            for number, one in ready.items()
            if one.message.handler in handlers
            and model.admits(one, leased)
            and has_its_place(number, one, ready, leased)
        ]
        assert len(taken) == min(limit, room) if left else len(taken) <= min(limit, room)
        leasable = node.machine.leasable(QUEUE, node.machine.handlers_of(sessions[handlers]))
        assert bool(left) <= leasable <= len(ready)
        assert len(taken) == min(limit, room) or not leasable
        held += [block] if taken else []
    assert_a_restarting_replica_agrees(node, tmp_path / "other", 7)


def test_large_leases_divide_a_handlers_limit_among_priorities_and_tenants(node: Node) -> None:
    node.do(command_pb2.PutLimit(scope=SCOPES["handler"], name="h", concurrency=20))
    node.create(200, tenants="ab", priority=9)
    node.create(100, tenant="low", priority=1)
    node.fire()
    assert Counter(settings_of(node, node.lease(node.open_session()), "tenant")) == {"a": 9, "b": 9, "low": 2}


def test_a_block_shrinks_to_what_still_waits_and_nothing_outlasts_it(node: Node) -> None:
    node.create(300, tenants=TENANTS)
    node.fire()
    session = node.open_session()
    node.lease(session, 298)
    assert [len(value) for _, value in node.table("ready_blocks")] == [BLOCK_HEAD.size + 2 * READY.itemsize]
    node.lease(session)
    assert node.table("ready_blocks") == node.table("ready_cursors") == []


def test_a_lease_after_a_restart_caches_only_the_current_records_of_a_block(node: Node) -> None:
    node.create(20)
    node.fire()
    earlier = node.lease(session := node.open_session(), 5)
    node.machine.commit()
    node.reopen()
    node.lease(session, 1)
    ids = arrays.id_range(earlier.executions[0], 20)
    assert node.machine._context.executions.cache.missing(ids).tolist() == [*earlier.executions]
    assert node.ack(earlier.token, earlier.executions) == []
