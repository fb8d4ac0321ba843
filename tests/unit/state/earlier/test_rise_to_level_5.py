"""Results and errors of earlier levels stay readable while their execution blocks migrate."""

import random
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.rules.retention import compaction
from raftsched.store.executions.block_table import BYTES_PER_RECORD
from tests.unit.state.support import remains
from tests.unit.state.support.machines import MINUTE_MS, Node, ack_command


def store_history(node: Node, counts: list[int]) -> None:
    rng, session = random.Random(0), node.open_session(ttl_ms=60 * MINUTE_MS)
    for count in counts:
        leased = node.run(session, count)
        node.fail(leased.token, leased.executions[:1], error=rng.randbytes(900).hex(), permanent=True)
        ack = ack_command(leased.token, leased.executions[1:])
        ack.blocks[0].results.extend(rng.randbytes(rng.choice((0, 63, 64, 2_100, 50_000))) for _ in range(count - 1))
        node.do(ack)
        node.machine.commit()


def table_bytes(node: Node, name: str) -> int:
    return sum(len(value) for _, value in node.table(name))


@pytest.mark.suite("long")
def test_the_migration_survives_a_kill_in_every_slice_and_reuses_its_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compaction, "SLICE_RECORDS", 500)
    node = Node(tmp_path, level=levels.LEVEL_1)
    for level in (levels.LEVEL_2, levels.LEVEL_3, levels.LEVEL_4):
        store_history(node, [10])
        node.do(command_pb2.SetLevel(level=level))
    store_history(node, [150, *[2] * 10, 150])
    expected = node.table("executions"), node.table("results")
    file_bytes, slices = (tmp_path / "data.mdb").stat().st_size, 0
    node.do(command_pb2.SetLevel(level=levels.LEVEL_5))
    while (due_ms := node.machine.next_deadline_ms()) is not None and due_ms < node.now_ms + MINUTE_MS:
        node.machine.commit()
        node.now_ms, slices = max(node.now_ms, due_ms), slices + 1
        moved_bytes = table_bytes(node, "execution_values")
        node.tick()
        assert table_bytes(node, "execution_values") - moved_bytes < 500 * BYTES_PER_RECORD + (128 << 10)
        undisturbed = node.dump(), node.machine.counters.pack()
        node.reopen()
        node.apply(node.entries.pop())
        assert (node.dump(), node.machine.counters.pack()) == undisturbed
        assert (node.table("executions"), node.table("results")) == expected
    assert slices > 10
    assert table_bytes(node, "execution_blocks") < 20_000
    assert (tmp_path / "data.mdb").stat().st_size < 1.25 * file_bytes
    remains.check(node.machine, deletes=True)
    node.machine.close()
