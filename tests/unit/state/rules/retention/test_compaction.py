"""Tick commands remove what deleted executions have left in the blocks that they shared."""

import pytest

from raftsched.state.rules.retention import compaction
from raftsched.store import keys
from raftsched.store.executions import pointers
from tests.unit.state.support.machines import MINUTE_MS, Node, ack_command


def run_timers(node: Node, for_ms: int) -> int:
    """Proposes Tick whenever the leader would, and returns how often that was."""
    end_ms, ticks = node.now_ms + for_ms, 0
    while (due_ms := node.machine.next_deadline_ms()) is not None and due_ms <= end_ms:
        node.now_ms, ticks = max(node.now_ms, due_ms), ticks + 1
        node.tick()
        assert ticks <= 1 + for_ms // compaction.SLICE_MS
    return ticks


def test_an_execution_with_a_long_retention_does_not_keep_the_results_of_others(node: Node) -> None:
    (lasting,) = node.create(retention_age_ms=60 * MINUTE_MS)
    node.create(50)
    node.fire()
    leased = node.lease(node.open_session(ttl_ms=60 * MINUTE_MS))
    ack = ack_command(leased.token, leased.executions)
    ack.blocks[0].results.extend(b"kept" if job == lasting else b"secret" for job in leased.jobs)
    node.do(ack)
    node.advance(MINUTE_MS)
    assert node.reclaim_all(age_ms=1_000) == 50
    assert run_timers(node, MINUTE_MS) == 1
    assert "secret" not in str(node.dump())
    assert node.table("results") == [(keys.pack_id(node.job(lasting).last_execution), b"kept")]


def test_a_long_pointer_log_does_not_outlast_its_backlog(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pointers, "ENTRIES_PER_PAGE", 10_000)
    leased = node.run(node.open_session(ttl_ms=60 * MINUTE_MS), pointers.FEWEST_ENTRIES)
    node.ack(leased.token, leased.executions)
    assert node.table("pointer_log")
    run_timers(node, compaction.CHECKPOINT_MS + compaction.SLICE_MS)
    assert (node.table("pointer_log"), len(node.table("execution_blocks"))) == ([], 1)
    assert not run_timers(node, MINUTE_MS)


def test_the_blocks_of_a_backlog_are_compacted_rarely_but_even_if_it_never_drains(node: Node) -> None:
    node.create(3_000)
    node.fire(limit=3_000)
    session = node.open_session(ttl_ms=60 * MINUTE_MS)
    node.lease(session, limit=600)
    assert run_timers(node, compaction.SLICE_MS) == 1
    node.lease(session, limit=600)
    assert node.table("block_references")
    assert run_timers(node, compaction.CHECKPOINT_MS - 1) == 0
    assert run_timers(node, MINUTE_MS) == 1
    assert not node.table("block_references")
