"""Sessions are leased only executions that their workers have handlers for."""

import random
from collections import Counter
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.handler_sets import HANDLER_MISSING_CLASS
from raftsched.state.results import Done, Leased
from raftsched.state.rules.executions.missing_handlers import REMEMBERED_MS
from raftsched.state.scheduler.ring import Ring
from raftsched.store import keys
from raftsched.v1 import limit_pb2
from tests.soak import seeds
from tests.unit.state.support.machines import DEAD_LETTER, PENDING, QUEUE, Node
from tests.unit.state.support.updates import update
from tests.unit.state.support.workers import crash, open_with, settings_of


def refuse(node: Node, leased: Leased) -> None:
    """Fails executions as a worker does that has declared no handlers, and lacks theirs."""
    command = command_pb2.Fail()
    for execution in leased.executions:
        command.failures.add(token=leased.token, execution=execution, error_classes=[HANDLER_MISSING_CLASS])
    node.do(command)


def test_an_execution_waits_for_a_worker_with_its_handler(node: Node) -> None:
    for handler in ("new", "old"):
        node.create(2, handler=handler)
    node.fire()
    old = open_with(node, "old", "never.used")
    assert settings_of(node, node.lease(old), "handler") == ["old"] * 2
    assert not node.lease(old).executions
    assert node.machine.leasable(QUEUE, node.machine.handlers_of(old)) == 0
    assert list(node.lease(open_with(node, "old", "new")).attempts) == [1, 1]


def test_named_handlers_accumulate_and_are_removed_with_their_session(node: Node) -> None:
    session = open_with(node, "a")
    node.want(Done, command_pb2.NameHandlers(session=session, handlers=["b"]))
    assert [worker_group.names for worker_group in node.machine.worker_groups_of(QUEUE)] == [{"a", "b"}]
    node.do(command_pb2.CloseSession(session=session))
    node.want(Done, command_pb2.NameHandlers(session=session, handlers=["c"]))
    assert (node.table("session_handlers"), node.machine.worker_groups_of(QUEUE)) == ([], ())


@pytest.mark.parametrize("handlers", [[], [""], ["a\0b"], ["x" * 201], [f"h{number}" for number in range(10_001)]])
def test_bad_names_are_refused(node: Node, handlers: list[str]) -> None:
    node.refused(InvalidField, command_pb2.NameHandlers(session=node.open_session(), handlers=handlers))


@pytest.mark.parametrize("by", ["tenant", "handler"])
def test_another_worker_group_does_not_move_the_cursor(node: Node, by: str) -> None:
    for name in ("a", "b", "c"):
        node.create(10, **{"handler": name, by: name})
    node.fire()
    both, other = open_with(node, "a", "b"), open_with(node, "c")
    got = []
    for _ in range(6):
        got += settings_of(node, node.lease(both, 1), by)
        node.lease(other, 1)
    assert got == ["a", "b"] * 3
    node.lease(node.open_session())
    assert node.table("ready_cursors") == []


def test_priorities_count_among_the_executions_that_a_worker_can_run(node: Node) -> None:
    for handler, priority in (("other", 9), ("mine", 5), ("mine", 1)):
        node.create(30, handler=handler, priority=priority)
    node.fire()
    session = open_with(node, "mine")
    assert Counter(settings_of(node, node.lease(session, 1), "priority")[0] for _ in range(20)) == {5: 18, 1: 2}


def test_a_lease_does_not_scan_the_lanes_of_other_handlers(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.create(300, handler="nobodys", tenants=[f"t{number}" for number in range(300)])
    node.create(1, handler="mine", tenant="last")
    node.fire()
    node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_HANDLER, name="mine", concurrency=5))
    steps, after = [], Ring.after
    monkeypatch.setattr(Ring, "after", lambda ring, position: steps.append(position) or after(ring, position))
    assert len(node.lease(open_with(node, "mine")).executions) == 1
    assert len(steps) <= 15


def test_a_worker_that_names_no_handlers_costs_no_attempt_and_is_asked_again_much_later(node: Node) -> None:
    old = node.open_session(ttl_ms=2 * REMEMBERED_MS)
    refuse(node, node.run(old, handler="new", max_attempts=1))
    assert (node.state_of(1), node.execution(1).attempt, node.table("attempts")) == (PENDING, 0, [])
    known = node.run(old, handler="old")
    assert settings_of(node, known, "handler") == ["old"]
    node.advance(REMEMBERED_MS)
    node.renew(old, known.token)
    assert list(node.lease(old).executions) == [1]


def test_a_worker_that_refuses_a_handler_it_has_named_fails_the_attempt(node: Node) -> None:
    refuse(node, node.run(open_with(node, "h"), max_attempts=1))
    assert node.state_of(1) == DEAD_LETTER


def test_a_replay_uses_the_jobs_current_handler_and_queue(node: Node) -> None:
    leased = node.run(node.open_session(), handler="typo")
    node.fail(leased.token, leased.executions, permanent=True)
    node.do(update(node, 1, handler="right", queue="other"))
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(1)))
    assert settings_of(node, node.lease(node.open_session("other"), 1, "other"), "handler") == ["right"]


@pytest.mark.parametrize(("has", "runs"), [(["new"], "new"), (["old", "new"], "old")])
def test_an_execution_that_no_worker_can_run_follows_its_jobs_update(node: Node, has: list[str], runs: str) -> None:
    session = open_with(node, *has)
    node.create(20, handler="old")
    node.fire()
    node.do(update(node, 1, handler="new"))
    node.check()
    assert settings_of(node, node.lease(session, 1), "handler") == [runs]


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(1, 4))
def test_a_replica_that_keeps_restarting_leases_the_same(node: Node, tmp_path: Path, seed: int) -> None:
    """Worker groups' views, throttling and the counts of suspects exist only in memory, and must not affect leases."""
    rng = random.Random(seed)
    node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_HANDLER, name="a", concurrency=3))
    node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="x", rate=500, burst=2, weight=2))
    assert len(node.table("limits")) == 2
    for _ in range(25):
        node.create(3, handler=rng.choice("abc"), tenant=rng.choice("xyz"), priority=rng.randrange(2))
        node.fire()
        workers = {open_with(node, *names): names for names in rng.sample(["a", "ab", "bc", "abc"], 2)}
        for session in rng.choices(list(workers), k=6):
            leased = node.lease(session, rng.randint(1, 4))
            assert set(settings_of(node, leased, "handler")) <= set(workers[session])
            if rng.random() < 0.3:
                rng.choice((node.ack, node.release, node.fail))(leased.token, leased.executions[:2])
        node.check()
        crash(node)
    other = Node(tmp_path / "other", node_id=9)
    for entry in node.entries:
        other.apply(entry)
        if rng.random() < 0.3:
            other.drop_memory()
    assert other.machine.digest == node.machine.digest
    other.machine.close()
