"""Compares the ready queue with a plain model, and checks its stored blocks and the migration of a backlog."""

import random
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.commands import set_level
from raftsched.state.earlier.round_robin import keyed_lanes
from raftsched.state.memory.catalog import Profile
from raftsched.state.results import Leased
from raftsched.state.scheduler import blocks, candidates, ring, tenant_queues
from raftsched.store import arrays, keys, rows
from raftsched.store.queues.ready_blocks import BLOCK_HEAD, READY
from raftsched.v1 import limit_pb2
from tests.soak import seeds
from tests.unit.state.support.machines import LEASED, PENDING, QUEUE, Node, replayed
from tests.unit.state.support.workers import crash_with_all, open_with, settings_of

TENANTS, HANDLERS = "abcde", "fgh"
SCOPES = {"tenant": limit_pb2.LIMIT_SCOPE_TENANT, "handler": limit_pb2.LIMIT_SCOPE_HANDLER}


def in_state(node: Node, status: int) -> dict[int, Profile]:
    return {
        keys.unpack_id(key): node.machine.catalog.profile(row[rows.EXECUTION_PROFILE])
        for key, row in node.table("executions")
        if row[rows.EXECUTION_STATUS] == status
    }


def lane_of(one: Profile) -> tuple[int, ...]:
    return one.handler, one.message.concurrency_limit, one.concurrency_key


def following(members: Any, last: Any) -> Any:
    return min(members, key=lambda member: (member <= last, member))


class Model:
    """Chooses one execution at a time as level 5 does, by looking at all of them."""

    def __init__(self) -> None:
        self.concurrency: dict[tuple[str, str], int] = {}
        self.weights: dict[str, int] = {}
        # By () for the queue, by (rank,), and by (rank, tenant).
        self.cursors: dict[tuple[int, ...], Any] = {}

    def admits(self, one: Profile, leased: list[Profile]) -> bool:
        limits = {field: self.concurrency.get((field, getattr(one.message, field))) for field in SCOPES}
        return all(
            not limit or sum(getattr(other, field) == getattr(one, field) for other in leased) < limit
            for field, limit in (limits | {"concurrency_key": one.message.concurrency_limit}).items()
        )

    def forget_empty(self, ready: dict[int, Profile]) -> None:
        used = {(255 - one.message.priority, one.tenant)[:depth] for one in ready.values() for depth in range(3)}
        self.cursors = {path: cursor for path, cursor in self.cursors.items() if path in used}

    def choose(self, ready: dict[int, Profile], leased: list[Profile]) -> list[int]:
        if not (ready := {number: one for number, one in ready.items() if self.admits(one, leased)}):
            return []
        rank, *lower = sorted({255 - one.message.priority for one in ready.values()})
        if lower:
            last, lead = self.cursors.get((), (0, 0))
            if lead == 9:
                rank = last = following(lower, last)
            self.cursors[()] = last, (lead + 1) % 10
        ready = {number: one for number, one in ready.items() if 255 - one.message.priority == rank}
        weights = {one.tenant: self.weights.get(one.message.tenant, 1) for one in ready.values()}
        tenant, used = self.cursors.get((rank,), (-1, 0))
        if not used or tenant not in weights:
            tenant, used = following(weights, tenant), 0
        self.cursors[rank,] = tenant, (used + 1 if used < weights[tenant] else 1) % weights[tenant]
        lanes = {number: lane_of(one) for number, one in ready.items() if one.tenant == tenant}
        lane = self.cursors[rank, tenant] = following(lanes.values(), self.cursors.get((rank, tenant), ()))
        return [min(number for number in lanes if lanes[number] == lane)]


def has_its_place(node: Node, number: int, one: Profile, ready: dict[int, Profile], leased: list[Profile]) -> bool:
    """Whether an execution's key has room for it and for the older ones of its priority, which state the same limit."""
    if node.machine.level < levels.FAIR_SHARES or not (key := one.concurrency_key):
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
            weight = model.weights[name] = rng.randint(1, 3) if field == "tenant" else 0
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
    monkeypatch.setattr(keyed_lanes, "MOST_OPEN_SHARERS", 1)
    monkeypatch.setattr(candidates, "SPARE_TENANTS", 1)
    monkeypatch.setattr(blocks, "MOST_REWRITTEN", 1)


SEEDS = seeds(1, 25)


@pytest.mark.suite("long")
@pytest.mark.usefixtures("small_bounds")
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("node_level", [levels.LEVEL_5])
def test_single_leases_follow_the_model(node: Node, tmp_path: Path, seed: int) -> None:
    rng, model, session = random.Random(seed), Model(), node.open_session()
    held: list[Leased] = []
    for _ in range(60):
        change_something(node, model, held, rng)
        ready, leased = in_state(node, PENDING), list(in_state(node, LEASED).values())
        model.forget_empty(ready)
        for _ in range(rng.randrange(5)):
            block = node.lease(session, 1)
            assert list(block.executions) == model.choose(ready, leased)
            if block.executions:
                held.append(block)
                leased.append(ready.pop(block.executions[0]))
                model.forget_empty(ready)
    assert_a_restarting_replica_agrees(node, tmp_path / "other", 23)


@pytest.mark.suite("long")
@pytest.mark.usefixtures("small_bounds")
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("node_level", [levels.LEVEL_5, levels.HIGHEST])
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
            assert has_its_place(node, number, one, ready, [])
        left = [
            one
            for number, one in ready.items()
            if one.message.handler in handlers
            and model.admits(one, leased)
            and has_its_place(node, number, one, ready, leased)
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


@pytest.mark.parametrize("node_level", [levels.LEVEL_5])
def test_a_tenant_does_not_catch_up_on_the_turns_that_it_was_throttled_for(node: Node) -> None:
    node.do(command_pb2.PutLimit(scope=SCOPES["tenant"], name="a", concurrency=1))
    node.create(200, tenants="ab")
    node.fire()
    session = node.open_session()
    node.lease(session, 50)
    node.do(command_pb2.DeleteLimit(scope=SCOPES["tenant"], name="a"))
    assert Counter(settings_of(node, node.lease(session, 20), "tenant")) == {"a": 10, "b": 10}


@pytest.mark.parametrize("node_level", [levels.LEVEL_5])
def test_a_cancelled_lane_no_longer_waits_for_its_concurrency_key(node: Node) -> None:
    _, waiting = node.create(2, concurrency_key="k", concurrency_limit=1)
    node.fire()
    node.lease(node.open_session())
    assert node.machine._context.ready._throttled_by_key
    node.do(command_pb2.CancelJob(job=waiting))
    assert not node.machine._context.ready._throttled_by_key


@pytest.mark.parametrize("node_level", [levels.LEVEL_5])
def test_a_block_shrinks_to_what_still_waits_and_nothing_outlasts_it(node: Node) -> None:
    node.create(300, tenants=TENANTS)
    node.fire()
    session = node.open_session()
    node.lease(session, 298)
    assert [len(value) for _, value in node.table("ready_blocks")] == [BLOCK_HEAD.size + 2 * READY.itemsize]
    assert len(node.table("ready_cursors")) == 2 + 2
    node.lease(session)
    assert node.table("ready_blocks") == node.table("ready_cursors") == []


@pytest.mark.parametrize("node_level", [levels.LEVEL_1, levels.LEVEL_3])
def test_a_backlog_is_served_while_it_migrates(node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(set_level, "MIGRATED_AT_ONCE", 7)
    node.create(3, handler="crashes")
    node.fire()
    if node.first_level > levels.LEVEL_1:
        crash_with_all(node, 2)
        assert node.machine.has_suspects()
    jobs = node.create(60, tenants=TENANTS) + node.create(20, priority=1) + node.create(5, queue="last")
    node.fire()
    node.advance(5_000)
    since_ms = node.machine.queues.ready_since_ms.copy()
    for level in range(node.first_level, levels.LEVEL_4):
        node.do(command_pb2.SetLevel(level=level + 1))
    session = node.open_session(QUEUE, "last")
    assert list(node.lease(session, 2, "last").jobs) == jobs[80:82]
    node.batch(*[command_pb2.CancelJob(job=job) for job in jobs[:80:10]])
    assert node.table("ready")
    while node.machine.next_deadline_ms() == node.now_ms:
        node.tick(100)
        node.check()
    assert node.table("ready") == node.table("mixed_runs") == node.table("suspects") == []
    assert node.machine.queues.ready_since_ms["last"] == since_ms["last"]
    assert dict(node.machine.ready_by_queue) == {QUEUE: 3 + 80 - 8, "last": 3}
    assert_a_restarting_replica_agrees(node, tmp_path / "other", 2)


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
