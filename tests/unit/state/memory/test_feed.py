"""The change feed records each change once, in order, alike on every replica, and within its bound."""

from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.client import EventBatch
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import FeedPositionLost
from raftsched.state.memory import feed
from raftsched.state.queries.feed import FeedFilter, read_batch
from raftsched.store import id_columns, keys
from raftsched.store.records import feed_rows
from raftsched.v1 import event_pb2
from tests.unit.state.support.machines import MINUTE_MS, Node, cancel_command, replayed
from tests.unit.state.support.sealed import SealedNode


def batch_of(node: Node, after_index: int = 0, **wanted: Any) -> event_pb2.WatchEventsResponse:
    node.machine.commit()
    return read_batch(node.machine.view(), after_index, FeedFilter(**wanted))


def events(node: Node, after_index: int = 0, **wanted: Any) -> list[str]:
    return [event.type.lower() for event in EventBatch(batch_of(node, after_index, **wanted))]


def test_each_step_of_an_execution_is_one_event(node: Node) -> None:
    session = node.open_session()
    leased = node.run(session)
    node.start(leased.token, [1])
    node.fail(leased.token, [1])
    node.advance(2_000)
    node.fire()
    node.fail(node.lease(session).token, [1], permanent=True)
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(1)))
    token = node.lease(session).token
    node.ack(token, [2])
    node.ack(token, [2])
    steps = "pending leased running failed pending leased dead_letter pending replayed leased succeeded"
    assert events(node) == ["job_created", *(f"execution_{step}" for step in steps.split())]


def test_each_change_of_a_job_is_one_event_that_outlives_the_job(node: Node) -> None:
    (job,) = node.create(every_ms=MINUTE_MS)
    pause, resume = command_pb2.PauseJob(job=job), command_pb2.ResumeJob(job=job)
    node.batch(pause, pause, resume, resume, pause, cancel_command(job), command_pb2.DeleteJob(job=job))
    steps = "created paused resumed paused skipped cancelled deleted"
    assert events(node, handler="h") == [f"job_{step}" for step in steps.split()]


def test_a_block_is_one_event_with_one_range(node: Node) -> None:
    leased = node.run(node.open_session(), 1_000)
    node.ack(leased.token, leased.executions)
    assert [(event.count, len(event.ids)) for event in batch_of(node).events] == [(1_000, 1)] * 4
    assert [(event.count, len(event.ids)) for event in batch_of(node, counts_only=True).events] == [(1_000, 0)] * 4


def test_filters_pick_single_executions_out_of_a_block(node: Node) -> None:
    for number in range(12):
        node.create(2, handler=f"h{number % 3}", tenants=("a", "b"))
    node.fire()
    pending = frozenset({event_pb2.EVENT_TYPE_EXECUTION_PENDING})
    for wanted, jobs in (({"handler": "h1"}, [3, 4, 9, 10, 15, 16, 21, 22]), ({"jobs": frozenset({4, 7})}, [4, 7])):
        found = EventBatch(batch_of(node, 0, types=pending, **wanted))
        assert {one.job_id: one.execution_id for one in found} == {job: node.job(job).last_execution for job in jobs}
    assert events(node, namespace="other") == events(node, queue="other") == []


def test_old_events_are_dropped_and_their_reader_gets_an_error(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(feed, "KEEP_BYTES", 1_000)
    for _ in range(30):
        node.create()
        node.machine.commit()
        node.reopen()
    with pytest.raises(FeedPositionLost) as lost:
        events(node)
    kept_after = int(lost.value.metadata["kept_after"])
    assert 5 < len(events(node, kept_after)) == 30 - kept_after < 20
    twin = replayed(node, tmp_path / "twin")
    assert twin.machine.digest == node.machine.digest
    twin.machine.close()


def test_a_feed_that_began_after_the_first_jobs_says_that_their_events_are_lost(tmp_path: Path) -> None:
    earlier = SealedNode(tmp_path, level=1)
    earlier.create()
    with earlier.converted() as node:
        node.fire()
        assert events(node, 2) == ["execution_pending"]
        with pytest.raises(FeedPositionLost):
            events(node, 0)


@given(st.lists(st.tuples(st.integers(1, 70_000), st.integers(1, 300)), max_size=5))
def test_ranges_hold_exactly_the_ids_of_their_column(runs: list[tuple[int, int]]) -> None:
    ids = [first + offset for first, count in runs for offset in range(count)]
    found = feed_rows.consecutive(id_columns.pack_ids(ids))
    assert [first + offset for first, count in found for offset in range(count)] == ids
