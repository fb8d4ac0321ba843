"""A session that is restricted to a namespace can lease and acknowledge only that namespace's executions."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.results import Acknowledged, Leased, SessionOpened
from raftsched.store import keys
from raftsched.v1 import worker_pb2
from tests.unit.state.support.machines import ALL_SHARDS, LEASED, QUEUE, SUCCEEDED, Node, ack_command, replayed, wrapped


@pytest.fixture
def node(tmp_path: Path, node_level: int) -> Iterator[Node]:
    node = Node(tmp_path / "state", level=node_level)
    yield node
    node.check()
    other = replayed(node, tmp_path / "other", range(0, len(node.entries), 2))
    assert other.machine.digest == node.machine.digest
    other.machine.close()
    node.machine.close()


def session_of(node: Node, namespace: str) -> int:
    opening = command_pb2.OpenSession(worker="w", queues=[QUEUE], ttl_ms=10_000, namespace=namespace)
    return node.want(SessionOpened, opening).session


def namespaces(node: Node, leased: Leased) -> list[str]:
    return [node.machine.profile(node.execution(one).profile).namespace for one in leased.executions]


def fire_alternating(node: Node, count: int, **settings: object) -> None:
    for number in range(count):
        node.create(1, due_ms=node.now_ms, namespace=("shop", "bank")[number % 2], **settings)
    node.fire()


@pytest.mark.parametrize("settings", [{}, {"concurrency_key": "k", "concurrency_limit": 100}])
@pytest.mark.parametrize("count", [4, 60])
def test_two_namespaces_share_a_queue_and_a_handler(node: Node, count: int, settings: dict[str, object]) -> None:
    shop, bank = session_of(node, "shop"), session_of(node, "bank")
    node.do(command_pb2.NameHandlers(session=shop, handlers=["h"]))
    for _ in range(2):
        fire_alternating(node, count, **settings)
        assert namespaces(node, node.lease(shop)) == ["shop"] * (count // 2)
        node.machine.commit()
        node.reopen()
        assert not node.lease(shop).executions
        assert namespaces(node, node.lease(bank)) == ["bank"] * (count // 2)


@pytest.mark.parametrize("count", [6, 60])
def test_a_backlog_from_before_the_first_restricted_session_is_leased_by_namespace(node: Node, count: int) -> None:
    fire_alternating(node, count)
    shop = session_of(node, "shop")
    node.do(command_pb2.CancelJob(job=1))
    node.do(command_pb2.CancelJob(job=5))
    assert namespaces(node, node.lease(shop)) == ["shop"] * (count // 2 - 2)
    assert namespaces(node, node.lease(node.open_session())) == ["bank"] * (count // 2)


@pytest.mark.parametrize("count", [6, 60])
def test_a_backlog_keeps_its_age_and_is_not_counted_again_when_lanes_are_split(node: Node, count: int) -> None:
    def figures() -> tuple[int, list[float]]:
        queues = node.machine.queues
        return queues.ready_since_ms[QUEUE], queues.rates(QUEUE, node.now_ms)

    fire_alternating(node, count)
    node.now_ms += 20_000
    before = figures()
    session_of(node, "shop")
    while node.machine.catalog.moves_lanes:
        node.tick(4)
    assert figures() == before
    node.machine.commit()
    node.reopen()
    assert figures()[0] == before[0]


def test_the_first_restricted_worker_gets_an_existing_backlog_at_once(node: Node) -> None:
    fire_alternating(node, 6)
    assert namespaces(node, node.lease(session_of(node, "shop"))) == ["shop"] * 3


def test_a_report_about_another_sessions_lease_is_stale(node: Node) -> None:
    shop, bank = session_of(node, "shop"), session_of(node, "bank")
    fire_alternating(node, 2)
    leased = node.lease(bank)
    (execution,) = leased.executions
    block = command_pb2.LeasedBlock(token=leased.token, executions=keys.pack_id(execution))

    def report(session: int, operation: object) -> list[int]:
        command = wrapped(operation)
        command.session = session
        return list(node.want(Acknowledged, command).stale)

    ack = ack_command(leased.token, [execution])
    for operation in (
        ack,
        command_pb2.Started(blocks=[block], started_ms=5),
        command_pb2.Release(blocks=[block]),
        command_pb2.Fail(failures=[command_pb2.FailedExecution(token=leased.token, execution=execution)]),
    ):
        assert report(shop, operation) == [execution]
    report(shop, command_pb2.KeepNotes(notes=[worker_pb2.Note(token=leased.token, execution_id=execution, output="x")]))
    assert (node.state_of(execution), node.table("outputs")) == (LEASED, [])
    assert report(bank, ack) == report(bank, ack) == []
    assert node.state_of(execution) == SUCCEEDED


def test_a_session_that_is_restricted_later_keeps_its_leases_and_handlers(node: Node) -> None:
    session = node.open_session()
    node.do(command_pb2.NameHandlers(session=session, handlers=["h"]))
    fire_alternating(node, 2)
    leased = node.lease(session)
    for namespace in ("shop", "bank"):
        node.do(command_pb2.RestrictSession(session=session, namespace=namespace))
    node.machine.commit()
    node.reopen()
    assert node.machine.handlers_of(session).names == {"h"}
    assert not node.want(Acknowledged, ack_command(leased.token, leased.executions)).stale
    fire_alternating(node, 4)
    assert namespaces(node, node.lease(session)) == ["shop"] * 2


def test_a_sessions_namespace_is_removed_when_the_session_ends(node: Node) -> None:
    node.do(command_pb2.CloseSession(session=session_of(node, "shop")))
    assert not [key for key, _ in node.table("meta") if key.startswith(b"session_namespace")]


@pytest.mark.parametrize("level", [levels.LOWEST, levels.HIGHEST])
def test_firing_tells_namespaces_apart_without_a_restricted_worker(tmp_path: Path, level: int) -> None:
    """Otherwise a due job would not fire before the backlog that its handler has in another namespace."""
    node = Node(tmp_path, level=level)
    node.run(node.open_session())
    for namespace in ("default", "staging"):
        node.create(due_ms=node.now_ms, namespace=namespace)
    node.do(command_pb2.SetLevel(level=levels.LEVEL_9, release="2.0.0"))
    assert node.machine.is_shared(QUEUE)
    assert len(set(node.machine.scan_due(ALL_SHARDS, b"", node.now_ms, 10).lanes)) == 2
    node.machine.close()
