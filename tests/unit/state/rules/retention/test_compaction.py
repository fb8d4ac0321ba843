"""Tick commands remove what deleted executions have left in the blocks that they shared."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.rules.retention import compaction
from raftsched.store import keys
from raftsched.store.executions import blocks, pointers, repacking
from tests.unit.state.support.machines import MINUTE_MS, Node, ack_command


def run_timers(node: Node, for_ms: int, least_ms: int = compaction.SLICE_MS) -> int:
    """Proposes Tick whenever the leader would, and returns how often that was."""
    end_ms, ticks = node.now_ms + for_ms, 0
    while (due_ms := node.machine.next_deadline_ms()) is not None and due_ms <= end_ms:
        node.now_ms, ticks = max(node.now_ms, due_ms), ticks + 1
        node.tick()
        assert ticks <= 1 + for_ms // least_ms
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


def test_a_deleted_job_leaves_a_live_block_in_the_next_slice_despite_a_backlog(node: Node) -> None:
    session = node.open_session(ttl_ms=60 * MINUTE_MS)
    leased = node.run(session, 40)
    ack = ack_command(leased.token, leased.executions[:20])
    ack.blocks[0].results.extend([b"secret", b"secret" * 100, *[b"kept"] * 18])
    node.do(ack)
    fail = command_pb2.Fail()
    for at, execution in enumerate(leased.executions[20:]):
        error = "kept" if at else "secret" * 100
        fail.failures.add(token=leased.token, execution=execution, error=error, permanent=True)
    node.do(fail)
    node.create(3_000)
    node.fire(limit=3_000)
    node.lease(session, limit=600)
    assert run_timers(node, compaction.SLICE_MS) == 1
    for at in (0, 1, 20):
        node.do(command_pb2.DeleteJob(job=leased.jobs[at]))
    assert "secret" in str(node.dump())
    run_timers(node, compaction.SLICE_MS)
    assert "secret" not in str(node.dump())
    assert len(node.table("results")) == 18


def test_a_pass_speeds_up_to_keep_its_deadline(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(blocks, "MOST_EXECUTIONS", 2)
    monkeypatch.setattr(repacking, "FEWEST_EXECUTIONS", 0)
    monkeypatch.setattr(compaction, "SLICE_RECORDS", 64 * compaction.BLOCKS_PER_SLICE)
    monkeypatch.setattr(compaction, "PASS_MS", 1_000)
    leased = node.run(node.open_session(ttl_ms=60 * MINUTE_MS), 200)
    ack = ack_command(leased.token, leased.executions)
    ack.blocks[0].results.extend([b"secret", b"kept"] * 100)
    node.do(ack)
    node.batch(*(command_pb2.DeleteJob(job=job) for job in leased.jobs[2::2]))
    node.tick()
    # The pass is already beyond this job's block.
    node.do(command_pb2.DeleteJob(job=leased.jobs[0]))
    node.machine.commit()
    node.reopen()
    assert run_timers(node, 2 * compaction.PASS_MS, compaction.LEAST_SLICE_MS) == 25
    assert "secret" not in str(node.dump())
