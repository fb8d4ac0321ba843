"""The simulator's check for executions that fire too early is exact to the millisecond."""

from dataclasses import replace
from pathlib import Path

import pytest

from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.v1 import execution_pb2
from tests.sim.checks.due_times import DueTimes
from tests.sim.world.timeline import Violation
from tests.unit.state.support.machines import MINUTE_MS, START_MS, Node

pytestmark = pytest.mark.suite("short")

SCHEDULED_MS = START_MS + 10 * MINUTE_MS
WINDOW_MS = 5_000


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path)


def fired(node: Node, *, is_around: bool) -> list[tuple[int, rows.ExecutionRow]]:
    """Fires some jobs with jitter. Returns each execution with its offset from scheduled time to due time."""
    jobs = node.create(12, due_ms=SCHEDULED_MS, jitter_ms=WINDOW_MS, jitter_around=is_around)
    due_ms = {keys.unpack_id(key[keys.DUE_JOB]): keys.due_ms_of(key) for key, _ in node.table("due")}
    node.now_ms = SCHEDULED_MS + WINDOW_MS
    node.fire()
    return [(due_ms[job] - SCHEDULED_MS, node.executions_of(job)[0]) for job in jobs]


def began(node: Node, times: DueTimes, row: rows.ExecutionRow, at_ms: int, *, is_updated: bool = False) -> None:
    context = node.machine._context
    context.now_ms = at_ms
    times.began(context, 1, row, is_updated=is_updated)


def assert_earliest(
    node: Node, times: DueTimes, row: rows.ExecutionRow, at_ms: int, *, is_updated: bool = False
) -> None:
    began(node, times, row, at_ms, is_updated=is_updated)
    with pytest.raises(Violation, match="fired 1 ms early"):
        began(node, times, row, at_ms - 1, is_updated=is_updated)


@pytest.mark.parametrize("is_around", [False, True])
def test_a_run_a_millisecond_before_it_is_due_is_too_early(node: Node, is_around: bool) -> None:
    times, found = DueTimes(), fired(node, is_around=is_around)
    for offset_ms, row in found:
        assert_earliest(node, times, row, SCHEDULED_MS + offset_ms)
    assert any(offset_ms > 0 for offset_ms, _ in found)
    assert any(offset_ms < 0 for offset_ms, _ in found) == is_around
    assert (times.early > 0) == is_around


def test_an_update_may_end_a_jitter_delay_but_not_before_the_scheduled_time(node: Node) -> None:
    for offset_ms, row in fired(node, is_around=True):
        assert_earliest(node, DueTimes(), row, SCHEDULED_MS + min(0, offset_ms), is_updated=True)


def test_a_replay_may_start_as_early_as_its_original_but_a_backfill_may_not(node: Node) -> None:
    for offset_ms, row in fired(node, is_around=True):
        replay = replace(row, cause=execution_pb2.EXECUTION_CAUSE_REPLAY)
        assert_earliest(node, DueTimes(), replay, SCHEDULED_MS + min(0, offset_ms))
        backfill = replace(row, cause=execution_pb2.EXECUTION_CAUSE_BACKFILL)
        assert_earliest(node, DueTimes(), backfill, SCHEDULED_MS)


def test_a_run_that_was_due_before_a_jitter_change_is_not_too_early(node: Node) -> None:
    early = next((offset_ms, row) for offset_ms, row in fired(node, is_around=True) if offset_ms < -1)
    (exact,) = node.create(1, due_ms=SCHEDULED_MS)
    context, (offset_ms, row) = node.machine._context, early
    old = job_table.get(context.writer, keys.pack_id(row.job))
    new = job_table.get(context.writer, keys.pack_id(exact))
    changed = replace(row, profile=node.job(exact).profile)
    for changed_ms, earliest_ms in (
        (SCHEDULED_MS + offset_ms, SCHEDULED_MS + offset_ms),
        (SCHEDULED_MS + offset_ms - 1, SCHEDULED_MS),
    ):
        times = DueTimes()
        context.now_ms = changed_ms
        times.changed(context, row.job, old, new)
        assert_earliest(node, times, changed, earliest_ms)


def test_a_schedule_change_ends_the_jitter_delay_of_past_ticks_only(
    node: Node,
) -> None:
    offset_ms, row = max(fired(node, is_around=False), key=lambda found: found[0])
    context = node.machine._context
    old = job_table.get(context.writer, keys.pack_id(row.job)) or b""
    new = old[: rows.JOB_SCHEDULE.start] + keys.pack_small_id(7) + old[rows.JOB_SCHEDULE.stop :]
    for changed_ms, earliest_ms in ((SCHEDULED_MS, SCHEDULED_MS), (SCHEDULED_MS - 1, SCHEDULED_MS + offset_ms)):
        times = DueTimes()
        context.now_ms = changed_ms
        times.changed(context, row.job, old, new)
        assert_earliest(node, times, row, earliest_ms)
