"""What is written once for many entries must not depend on when a replica commits or restarts."""

import random
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1.command_pb2 import RecordTimings
from raftsched.state.memory import feed
from raftsched.state.queries.queues import queue_history
from raftsched.store.environment import Store
from raftsched.store.queues import history_rows
from raftsched.store.writer import Writer
from tests.unit.state.support.machines import QUEUE, Node


@pytest.mark.suite("long")
def test_replicas_agree_whenever_they_commit(node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(feed, "KEEP_BYTES", 2_000)
    monkeypatch.setattr(feed, "_DROPPED_PART", 4)
    monkeypatch.setattr(history_rows, "MAX_ROWS", 3)
    rng, session = random.Random(1), node.open_session()
    for turn in range(30):
        leased = node.run(session, 2, tenants=[str(turn)])
        node.ack(leased.token, leased.executions[:1])
        node.fail(leased.token, leased.executions[1:], permanent=True)
        if turn % 7 == 0:
            bucket_ms, figures = history_rows.bucket_of(node.now_ms), history_rows.Figures(waits=1).pack()
            node.do(RecordTimings(batch=turn, bucket_ms=bucket_ms, queues=[QUEUE], figures=[figures]))
        node.advance(history_rows.BUCKET_MS // 5)
    other = Node(tmp_path / "other")
    for entry in node.entries:
        other.apply(entry)
        if (chance := rng.random()) < 0.3:
            other.machine.commit()
        if chance < 0.1:
            other.reopen()
    with closing(other.machine):
        assert (other.machine.digest, other.dump()) == (node.machine.digest, node.dump())


def test_a_read_before_the_commit_sees_all_outcomes(node: Node) -> None:
    leased = node.run(node.open_session(), 3)
    for execution in leased.executions:
        node.ack(leased.token, [execution])
    assert [one.succeeded for one in queue_history(node.machine.view(), QUEUE, node.now_ms).values()] == [3]


def test_the_cache_of_prefixes_follows_writes_commits_and_aborts(tmp_path: Path) -> None:
    with closing(Store(tmp_path)) as store:
        writer, table = Writer(store), store.tables.declared
        assert not writer.has_rows(table, b"a")
        writer.put(table, b"ab", b"")
        store.commit()
        assert [writer.has_rows(table, prefix) for prefix in (b"", b"a", b"aa")] == [True, True, False]
        writer.delete(table, b"ab")
        assert not writer.has_rows(table, b"a")
        store.abort()
        assert writer.has_rows(table, b"a")
