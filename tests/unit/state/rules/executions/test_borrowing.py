"""A parent runs although its own descendants fill a concurrency limit, and only then."""

import random
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.store import keys
from raftsched.v1 import limit_pb2
from tests.unit.state.support import limits
from tests.unit.state.support.machines import CANCELLED, QUEUE, Node, cancel_command, create_command
from tests.unit.state.support.parents import CHILDREN, Parent

KEY = {"concurrency_key": "db", "concurrency_limit": 1}


def limited(node: Node) -> dict[str, str]:
    """Returns the settings of a tenant that runs one execution at a time."""
    limits.put(node, limit_pb2.LIMIT_SCOPE_TENANT, "acme", concurrency=1)
    return {"tenant": "acme"}


def pass_a_second(node: Node) -> None:
    node.advance(1_000)
    node.fire()
    node.tick()


def lease(parent: Parent, queue: str = QUEUE) -> Leased:
    parent.node.fire()
    return parent.node.lease(parent.session, 10, queue)


def behind_child(node: Node, **settings: Any) -> tuple[Parent, Leased]:
    """Returns a parent whose wait has timed out a second ago, and the lease of its child."""
    parent = Parent(node, **settings)
    parent.spawn(1, **settings)
    parent.suspend(through_spawn=1, timeout_ms=1_000)
    child = lease(parent, CHILDREN)
    pass_a_second(node)
    pass_a_second(node)
    return parent, child


@pytest.mark.parametrize("limit", ["TENANT acme", "TENANT *", "QUEUE default", "HANDLER h", ""])
def test_only_the_parent_passes_a_limit_that_its_child_fills_but_never_a_key(node: Node, limit: str) -> None:
    settings = {"tenant": "acme"} if limit else KEY
    if limit:
        scope, name = limit.split()
        limits.put(node, limit_pb2.LimitScope.Value(f"LIMIT_SCOPE_{scope}"), name, concurrency=1)
    parent = Parent(node, **settings)
    page = parent.page(0)
    page.create.CopyFrom(create_command(3, **settings))
    node.do(page)
    parent.suspend(through_spawn=1, timeout_ms=1_000)
    assert len(lease(parent).executions) == 1
    pass_a_second(node)
    pass_a_second(node)
    node.check()
    node.machine.commit()
    node.reopen()
    assert [*lease(parent).executions] == [parent.id] * (settings != KEY)
    assert not lease(parent).executions


@pytest.mark.parametrize("cause", ["signal", "fail_fast", "retry", "replay", "lost lease"])
def test_it_does_not_matter_why_the_parent_is_ready(node: Node, cause: str) -> None:
    parent, other_session = Parent(node, **limited(node)), node.open_session(QUEUE, CHILDREN)
    parent.spawn(2, **limited(node))
    if cause == "signal":
        parent.suspend(signal="stop")
        node.do(command_pb2.SignalJob(job=parent.job, signal="stop"))
    elif cause == "fail_fast":
        parent.suspend(through_spawn=1, fail_fast=True)
        parent.run_children(1, fail=True)
    elif cause == "lost lease":
        node.do(command_pb2.CloseSession(session=parent.session))
    else:
        node.fail(parent.token, [parent.id], permanent=cause == "replay")
    if cause == "replay":
        node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(parent.id)))
    parent.session = other_session
    assert lease(parent, CHILDREN).executions
    pass_a_second(node)
    pass_a_second(node)
    assert lease(parent).jobs == (parent.job,)


def test_each_ancestor_borrows_from_a_grandchild(node: Node) -> None:
    parent = Parent(node, **limited(node))
    ancestors = set()
    for _ in range(3):
        ancestors.add(parent.id)
        parent.spawn(1, **limited(node))
        parent.suspend(through_spawn=1, timeout_ms=1_000)
        parent.lease(CHILDREN)
    pass_a_second(node)
    pass_a_second(node)
    assert {one for queue in (QUEUE, CHILDREN, CHILDREN) for one in lease(parent, queue).executions} == ancestors


def test_the_parent_waits_if_another_job_has_taken_the_place_since(node: Node) -> None:
    parent, child = behind_child(node, **limited(node))
    node.release(child.token, child.executions)
    node.create(queue="other", **limited(node))
    stranger = lease(parent, "other")
    for _ in range(3):
        assert not lease(parent).executions
        node.check()
        pass_a_second(node)
    node.ack(stranger.token, stranger.executions)
    assert lease(parent, CHILDREN).executions
    for _ in range(4):
        pass_a_second(node)
    assert lease(parent).executions == (parent.id,)


def test_a_rate_limit_still_applies(node: Node) -> None:
    limits.put(node, limit_pb2.LIMIT_SCOPE_TENANT, "acme", concurrency=1, rate_per_s=0.25, burst=2)
    parent, _ = behind_child(node, tenant="acme")
    assert not lease(parent).executions
    node.advance(2_000)
    assert lease(parent).executions == (parent.id,)


def test_a_released_parent_borrows_again_even_after_a_clock_rewind(node: Node) -> None:
    parent, _ = behind_child(node, **limited(node))
    assert not node.release(lease(parent).token, [parent.id])
    node.rewind(3_600_000)
    node.tick()
    node.tick()
    assert lease(parent).executions == (parent.id,)


def test_a_cancelled_borrower_leaves_no_timer(node: Node) -> None:
    parent, _ = behind_child(node, **limited(node))
    node.do(cancel_command(parent.job))
    node.advance(2_000)
    node.tick()
    assert parent.state == CANCELLED
    assert keys.BORROWING not in {key[0] for key, _ in node.table("deadlines")}


@pytest.mark.suite("long")
def test_a_replica_that_keeps_restarting_grants_the_same_leases(node: Node, tmp_path: Path) -> None:
    """Throttling is not stored, so it must not affect which borrowers a lease gets."""
    rng, parents = random.Random(1), []
    for number in range(6):
        settings = {"tenant": f"t{number % 2}", "concurrency_key": f"k{number}", "concurrency_limit": 1}
        parents.append(parent := Parent(node, **settings))
        parent.spawn(2, **settings | {"concurrency_key": f"child{number}"})
        parent.suspend(signal="stop")
    children = lease(parent, CHILDREN)
    limits.put(node, limit_pb2.LIMIT_SCOPE_TENANT, "*", concurrency=1, rate_per_s=1, burst=2)
    limits.put(node, limit_pb2.LIMIT_SCOPE_HANDLER, "h", concurrency=1, rate_per_s=2, burst=3)
    node.batch(*(command_pb2.SignalJob(job=one.job, signal="stop") for one in parents))
    borrowed = set()
    for turn in range(30):
        node.advance(rng.choice((0, 0, 500)))
        node.tick()
        borrowed.update((leased := lease(parent)).executions)
        if leased.executions and turn < 10:
            node.release(leased.token, leased.executions)
    assert (len(children.executions), borrowed) == (6, {one.id for one in parents})
    replica = Node(tmp_path / "replica")
    for entry in node.entries[len(replica.entries) :]:
        replica.apply(entry)
        replica.drop_memory()
    assert replica.machine.digest == node.machine.digest
    replica.machine.close()
