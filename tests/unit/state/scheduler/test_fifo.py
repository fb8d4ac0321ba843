"""Jobs with `fifo` start in due order across handlers, and have one share together."""

import random
from typing import Any

import numpy as np
import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER, LIMIT_SCOPE_QUEUE, LIMIT_SCOPE_TENANT
from tests.soak import seeds
from tests.unit.state.support.limits import put
from tests.unit.state.support.machines import ALL_SHARDS, QUEUE, Node
from tests.unit.state.support.slots import Worker, add_backlog
from tests.unit.state.support.workers import open_with, settings_of


def add(node: Node, *runs: tuple[str, int], **settings: Any) -> None:
    for handler, count in runs:
        node.create(count, handler=handler, fifo=True, **settings)
    node.fire(10_000)


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(1, 2))
def test_leases_of_any_size_take_the_oldest_of_many_handlers(node: Node, seed: int) -> None:
    rng = random.Random(seed)
    runs = [(f"h{rng.randrange(30)}", rng.choice((1, 1, 2, 40, 300))) for _ in range(60)]
    add(node, *runs)
    sessions, jobs = [node.open_session(), node.open_session()], list[int]()
    while len(jobs) < sum(count for _, count in runs):
        shares = [command_pb2.LeaseShare(session=one, limit=rng.choice((1, 7, 400))) for one in sessions]
        blocks = [
            [node.execution(one).job for one in own.executions] for own in node.lease_many(shares, QUEUE).values()
        ]
        assert all(block == sorted(block) for block in blocks)
        jobs += sorted(job for block in blocks for job in block)
        if rng.random() < 0.2:
            node.machine.commit()
            node.reopen()
    assert jobs == list(range(1, len(jobs) + 1))


def test_later_slow_jobs_do_not_delay_earlier_quick_ones(node: Node) -> None:
    add_backlog(node, "quick", 40, 100, handler="mail", fifo=True)
    add_backlog(node, "slow", 20, 5_000, handler="export", fifo=True)
    (worker := Worker(node, 4)).run(2_000)
    assert worker.starts == ["quick"] * 40 + ["slow"] * 4


@pytest.mark.parametrize("rival", [{"handler": "a"}, {"handler": "other"}, {"tenant": "other", "fifo": True}])
def test_they_get_the_share_of_one_handler(node: Node, rival: dict[str, Any]) -> None:
    for handler in "abc" * 5:
        add_backlog(node, "fifo", 3, 1_000, handler=handler, fifo=True)
    add_backlog(node, "rival", 200, 250, **rival)
    assert Worker(node, 4).run(10_000) == pytest.approx({"fifo": 2, "rival": 2}, abs=0.2)


@pytest.mark.parametrize("obstacle", ["limit", "key", "worker"])
def test_a_handler_that_cannot_run_blocks_no_other(node: Node, obstacle: str) -> None:
    if obstacle == "limit":
        put(node, LIMIT_SCOPE_HANDLER, "a", concurrency=1)
    add(node, ("a", 9), **({"concurrency_key": "k", "concurrency_limit": 1} if obstacle == "key" else {}))
    add(node, ("b", 2), ("c", 1), ("b", 9))
    session = open_with(node, "b", "c") if obstacle == "worker" else node.open_session()
    handlers = settings_of(node, node.lease(session, 5), "handler")
    assert "".join(handlers) == ("bbcbb" if obstacle == "worker" else "abbcb")


@pytest.mark.parametrize(("scope", "name"), [(LIMIT_SCOPE_QUEUE, QUEUE), (LIMIT_SCOPE_TENANT, "t")])
def test_a_full_limit_goes_to_the_oldest(node: Node, scope: Any, name: str) -> None:
    put(node, scope, name, concurrency=4)
    add(node, ("a", 3), ("b", 9), ("c", 9), tenant="t")
    assert "".join(settings_of(node, node.lease(node.open_session(), 100), "handler")) == "aaab"


def test_a_released_execution_keeps_its_place(node: Node) -> None:
    add(node, ("a", 2), ("b", 2), ("a", 2))
    block = node.lease(session := node.open_session(), 3)
    node.release(block.token, list(block.executions))
    assert node.lease(session, 4).executions == (1, 2, 3, 4)


def test_a_node_fires_the_older_jobs_of_other_nodes_shards_too(node: Node) -> None:
    node.create(3, handler="a", fifo=True)
    node.do(command_pb2.Fire(shards=ALL_SHARDS[-1:], limit=10))
    assert node.machine.ready_by_queue[QUEUE] == 3


def test_no_job_fires_ahead_of_a_backlog_in_its_own_line(node: Node) -> None:
    for settings in ({"handler": "a"}, {"handler": "b"}, {"handler": "b", "tenant": "other"}):
        node.create(1, fifo=True, **settings)
    scanned = node.machine.scan_due(ALL_SHARDS, b"", node.now_ms, 10)
    assert scanned.keys_except({scanned.lanes[0]}, np.zeros(1 << 20, np.bool_)) == scanned.entries.due_keys()[2:]
