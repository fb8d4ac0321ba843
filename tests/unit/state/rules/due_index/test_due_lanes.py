"""Firing specific due rows ahead of older rows, and the scan that reports the lanes of due rows."""

from collections import Counter

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import InvalidField
from raftsched.state.results import Fired
from raftsched.state.scheduler import lanes
from raftsched.store import id_columns, keys, rows
from tests.unit.state.support.machines import ALL_SHARDS, MINUTE_MS, QUEUE, START_MS, Node


def fire_ahead(node: Node, *due_keys: bytes) -> Fired:
    return node.want(Fired, command_pb2.Fire(ahead=b"".join(due_keys)))


def test_requested_rows_fire_ahead_of_older_due_rows(node: Node) -> None:
    older = node.create(3, due_ms=START_MS)
    newer = node.create(3, due_ms=START_MS + 1_000)
    node.advance(1_000)
    named = [keys.due(job, START_MS + 1_000) for job in newer[:2]]
    assert fire_ahead(node, *named) == Fired(2, more=False)
    assert [node.job(job).state for job in older + newer] == [rows.JOB_WAITING] * 3 + [rows.JOB_FIRED] * 2 + [
        rows.JOB_WAITING
    ]


def test_requested_rows_that_are_missing_or_not_due_are_ignored(node: Node) -> None:
    (due,) = node.create(due_ms=START_MS)
    (later,) = node.create(due_ms=START_MS + 1)
    named = [keys.due(due, START_MS), keys.due(later, START_MS + 1), keys.due(later + 1, START_MS)]
    assert fire_ahead(node, *named, *named).count == 1
    assert node.job(later).state == rows.JOB_WAITING
    before = node.dump()
    assert fire_ahead(node, *named).count == 0
    assert node.dump() == before


def test_recurring_jobs_and_retries_can_fire_ahead_too(node: Node) -> None:
    (job,) = node.create(every_ms=MINUTE_MS, due_ms=START_MS)
    node.fire()
    leased = node.lease(node.open_session(ttl_ms=3_600_000))
    node.fail(leased.token, leased.executions)
    node.advance(MINUTE_MS)
    due_keys = [key for key, _ in node.table("due")]
    assert sorted(key[keys.DUE_EXECUTION] for key in due_keys) == [
        keys.NO_EXECUTION,
        id_columns.pack_ids(leased.executions),
    ]
    assert fire_ahead(node, *due_keys).count == 2
    assert node.machine.ready_by_queue["default"] == 1, "the other occurrence is skipped"
    assert node.job(job).scheduled_for_ms == START_MS + 2 * MINUTE_MS


@pytest.mark.parametrize("column", [bytes(25), bytes(27), bytes(26 * 10_001)])
def test_a_malformed_column_is_refused(node: Node, column: bytes) -> None:
    assert node.refused(InvalidField, command_pb2.Fire(ahead=column)).field == "ahead"


def test_a_scan_reports_the_lanes_of_all_shards_in_firing_order(node: Node) -> None:
    second = [keys.due(job, START_MS + 10) for job in node.create(70, due_ms=START_MS + 10, tenant="b")]
    first = [keys.due(job, START_MS) for job in node.create(100, due_ms=START_MS, tenant="a")]
    node.create(1, due_ms=START_MS + 20, tenant="b")
    whole = node.machine.scan_due(ALL_SHARDS, b"", START_MS + 10, 170)
    assert (whole.keys_except(()), whole.following) == (first + second, None)
    assert whole.keys_except({whole.lanes[0]}) == second
    cut = node.machine.scan_due(ALL_SHARDS, b"", START_MS + 10, 104)
    assert cut.keys_except(()) == first + second[:4]
    assert cut.following is not None
    assert node.machine.scan_due(ALL_SHARDS, cut.following, START_MS + 10, 104).keys_except(()) == second[4:]


@pytest.mark.parametrize("node_level", [levels.LOWEST, levels.HIGHEST])
def test_a_scan_names_lanes_as_the_ready_queue_does(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the higher level splits lanes by namespace."""
    monkeypatch.setattr(lanes, "FULL", 70)
    node.create(70, tenant="a", priority=3)
    node.create(2, tenant="a", handler="other", queue="other")
    node.create(71, concurrency_key="db", concurrency_limit=5)
    scanned = node.machine.scan_due(ALL_SHARDS, b"", START_MS, 200).lanes
    node.fire()
    assert Counter(scanned) == dict(node.machine.lane_counts([QUEUE, "other"]))
    assert node.machine.full_lanes() == {scanned[0], scanned[-1]}


def test_a_lane_is_full_while_it_has_very_many_ready_executions(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lanes, "FULL", 20)
    node.create(19, due_ms=START_MS, tenant="a")
    node.create(5, due_ms=START_MS, tenant="b")
    node.fire()
    assert not node.machine.has_full_lane
    node.create(2, due_ms=START_MS, tenant="a")
    node.fire()
    assert node.machine.has_full_lane
    (full,) = {lane for lane, _ in node.machine.lane_counts([QUEUE]) if node.machine.ready_in(lane) == 21}
    session = node.open_session()
    node.machine.commit()
    node.reopen()
    assert node.machine.has_full_lane
    node.lease(session, 4)
    assert node.machine.ready_in(full) < 20
    assert not node.machine.has_full_lane
