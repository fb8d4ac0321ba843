"""The lease commands of one entry are stored together, and grant what they would grant in separate entries."""

import random
from pathlib import Path

import pytest

from raftsched.internal.v1.command_pb2 import LeaseMany, SetSlots
from raftsched.state.results import Leased, LeasedMany
from raftsched.store.queues.circuit_rows import Circuit, HandlerPool
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER, LIMIT_SCOPE_TENANT
from tests.unit.state.support.limits import put
from tests.unit.state.support.machines import QUEUE, Node
from tests.unit.state.support.workers import crash_with_all

SERVICES = [(QUEUE,), (QUEUE, "b"), ("c",)]
FEATURES = ["limits", "keys", "deadlines", "suspects", "ejections"]


def open_sessions(node: Node, features: list[str]) -> list[list[int]]:
    if "suspects" in features:
        node.create(6)
        node.fire()
        crash_with_all(node, 2)
    if "limits" in features:
        put(node, LIMIT_SCOPE_TENANT, "x", concurrency=4)
        put(node, LIMIT_SCOPE_HANDLER, "g", rate_per_s=10, burst=5)
    sessions = [[node.open_session(*queues) for _ in range(2)] for queues in SERVICES]
    node.do(SetSlots(sessions=[{"session": one, "slots": 8} for own in sessions[1:] for one in own]))
    if "ejections" in features:
        ejection = Circuit(9, opened_ms=node.now_ms, rate=500, expires_ms=node.now_ms + 60_000)
        node.machine._context.worker_circuits.put(sessions[0][0], HandlerPool(QUEUE, "h"), ejection)
    return sessions


def add_work(node: Node, rng: random.Random, features: list[str]) -> None:
    for queue in (QUEUE, "b", "c"):
        node.create(rng.randint(1, 15), queue=queue, handler=rng.choice("gh"), tenants="xyz")
        if "keys" in features:
            node.create(2, queue=queue, concurrency_key=rng.choice("kl"), concurrency_limit=2)
    if "deadlines" in features:
        node.create(4, queue="b", due_ms=node.now_ms, start_deadline_ms=1_000)
    node.fire()


def random_lease(rng: random.Random, sessions: list[list[int]]) -> LeaseMany:
    command = LeaseMany(queues=SERVICES[service := rng.randrange(len(SERVICES))])
    for session in sessions[service]:
        share = command.shares.add(session=session, limit=rng.randint(1, 3), prefetch=rng.randrange(2))
        share.most_leased, share.probe = rng.choice([0, 5]), rng.choice(["", "h"])
    return command


def history(node: Node, features: list[str], *, together: bool) -> list[object]:
    rng, sessions, seen = random.Random(str(features)), open_sessions(node, features), list[object]()
    for _ in range(4):
        add_work(node, rng, features)
        node.advance(600)
        commands, leases = [random_lease(rng, sessions) for _ in range(5)], list[Leased]()
        for result in node.batch(*commands) if together else map(node.do, commands):
            assert isinstance(result, LeasedMany)
            seen.append({at: (one.session, one.executions, one.tenants) for at, one in result.leases.items()})
            leases += result.leases.values()
        assert [one.token for one in leases] == sorted({one.token for one in leases})
        for one in leases[::2]:
            assert node.ack(one.token, one.executions) == []
        seen += node.table("share_accounts"), node.table("limits")
    node.check()
    return seen


@pytest.mark.parametrize("features", [[], *([one] for one in FEATURES), FEATURES], ids="+".join)
def test_adjacent_leases_grant_what_separate_ones_do(node: Node, tmp_path: Path, features: list[str]) -> None:
    other = Node(tmp_path / "other")
    assert history(node, features, together=True) == history(other, features, together=False)
    other.machine.close()
