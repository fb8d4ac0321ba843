"""Commands see the same due jobs and retries, however the rows of the due index group them."""

from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Fired
from raftsched.state.rules import row_budget
from raftsched.store import keys
from tests.unit.state.support.machines import ALL_SHARDS, MINUTE_MS, START_MS, Node
from tests.unit.state.support.sealed import SealedNode


def test_a_backlog_in_the_due_rows_of_an_earlier_release_fires_in_order(tmp_path: Path) -> None:
    old = SealedNode(tmp_path, 3)
    failed = old.run(old.open_session(ttl_ms=3_600_000), 40)
    old.fail(failed.token, failed.executions)
    old.create(150, every_ms=MINUTE_MS, jitter_ms=2_000)
    plain = old.create(150, due_ms=START_MS + 1_500)
    old.advance(2_000)
    fire = command_pb2.Fire(shards=ALL_SHARDS, limit=50)
    old.want(Fired, fire)
    with old.converted() as node:
        node.do(command_pb2.CancelJob(job=plain[70]))

        def overdue() -> list[bytes]:
            return sorted(
                key[keys.DUE_MS.start :] for key, _ in node.table("due") if keys.due_ms_of(key) <= node.now_ms
            )

        assert len(overdue()) == 340 - 50 - 1
        while before := overdue():
            assert node.want(Fired, fire).more == (len(before) > 50)
            assert overdue() == before[50:]
        assert node.machine.ready_by_queue["default"] == 340 - 1


@pytest.mark.suite("long")
def test_a_rewind_repairs_a_row_with_many_retries_in_several_steps(node: Node) -> None:
    # The jobs of shard 1 are due first, and their retries share one row.
    for _ in range(20):
        node.create(63, due_ms=START_MS + MINUTE_MS)
        node.create(64)
        node.machine.counters.jobs += keys.SHARDS * keys.ADJACENT_IDS - 127
    node.fire(limit=2_000)
    session = node.open_session(ttl_ms=3_600_000)
    for _ in range(2):
        leased = node.lease(session, 640)
        node.fail(leased.token, leased.executions)
    assert len(node.dump()["due"]) == 2
    node.rewind(600_000)
    while node.machine.rewind.phase:
        node.machine.commit()
        node.tick()
        assert node.machine.dirty_ops < row_budget.MAX_ROWS + 500
    node.advance(1_000)
    node.fire(limit=2_000)
    assert node.machine.ready_by_queue["default"] == 1_280
