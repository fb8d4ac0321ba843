"""The history of queues: exact counts, timings that count once, and a bounded table."""

from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.limits import DAY_MS
from raftsched.state.queries.queues import queue_history
from raftsched.state.results import Done
from raftsched.store.queues import history_rows
from raftsched.store.queues.history_rows import BUCKET_MS, Figures, bucket_of
from tests.unit.state.support.machines import QUEUE, Node, replayed

WAITED = Figures(waits=2, wait_sum_ms=30, longest_wait_ms=20)


def history(node: Node, queue: str = QUEUE) -> list[Figures]:
    return list(queue_history(node.machine.view(), queue, node.now_ms).values())


def timings(node: Node, batch: int, queues: int = 1) -> command_pb2.RecordTimings:
    names = [QUEUE, *(f"q{number}" for number in range(1, queues))]
    figures = [WAITED.pack()] * queues
    return command_pb2.RecordTimings(batch=batch, bucket_ms=bucket_of(node.now_ms), queues=names, figures=figures)


def test_every_replica_counts_each_outcome_once(node: Node, tmp_path: Path) -> None:
    leased = node.run(node.open_session(), 5)
    for _ in range(2):
        node.ack(leased.token, leased.executions[:3])
        node.fail(leased.token, leased.executions[3:4])
    node.advance(2 * BUCKET_MS)
    node.ack(leased.token, leased.executions[4:])
    node.machine.commit()
    node.reopen()
    assert history(node) == [Figures(3, 1), Figures(), Figures(1, 0)]
    assert history(node, "other") == [Figures()] * 3
    assert replayed(node, tmp_path / "replica").table("queue_history") == node.table("queue_history")


def test_a_second_copy_of_timings_adds_nothing(node: Node) -> None:
    for batch in (1, 2, 1):
        node.want(Done, timings(node, batch))
    assert history(node) == [Figures(waits=4, wait_sum_ms=60, longest_wait_ms=20)]


def test_malformed_timings_write_nothing(node: Node) -> None:
    node.refused(InvalidField, command_pb2.RecordTimings(queues=["a"], figures=[b"short"]))
    node.refused(InvalidField, timings(node, 1, queues=501))
    node.want(Done, command_pb2.RecordTimings(bucket_ms=node.now_ms + BUCKET_MS, queues=["a"], figures=[WAITED.pack()]))
    assert node.table("queue_history") == []


def test_time_steps_are_deleted_after_a_day(node: Node) -> None:
    steps = DAY_MS // BUCKET_MS + 1
    for batch in range(2 * steps):
        node.advance(BUCKET_MS)
        node.want(Done, timings(node, batch))
    assert history(node) == [WAITED] * steps
    assert len(node.table("queue_history")) == 2 * steps


def test_a_full_table_evicts_its_oldest_time_steps(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history_rows, "MAX_ROWS", 30)
    for batch in range(6):
        node.advance(BUCKET_MS)
        node.want(Done, timings(node, batch, queues=9))
    assert (len(node.table("queue_history")), history(node)) == (30, [WAITED] * 3)


def test_future_time_steps_are_deleted_after_a_rewind(node: Node) -> None:
    node.advance(DAY_MS)
    node.want(Done, timings(node, 1))
    node.rewind(DAY_MS)
    node.want(Done, timings(node, 2))
    assert (len(node.table("queue_history")), history(node)) == (2, [WAITED])
