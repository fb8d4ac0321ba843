"""The retention of the records of skipped occurrences."""

import pytest

from raftsched.model.limits import YEAR_MS
from tests.unit.state.support.machines import MINUTE_MS, Node
from tests.unit.state.support.retention import LONG_MS, TICKS, kept, succeed_all


@pytest.fixture
def session(node: Node) -> int:
    return node.open_session(ttl_ms=LONG_MS)


def test_skipped_ranges_expire_by_age(node: Node, session: int) -> None:
    (job,) = node.create(ticks_ms=TICKS)
    node.create(ticks_ms=TICKS, retention_age_ms=YEAR_MS)
    for _ in range(3):
        node.advance(5 * MINUTE_MS)
        succeed_all(node, session)
    before = {number: node.skipped(number) for number in (job, job + 1)}
    assert [len(found) for found in before.values()] == [3, 3]
    node.reclaim_all(age_ms=7 * MINUTE_MS)
    assert node.skipped(job) == before[job][1:]
    assert node.skipped(job + 1) == before[job + 1]


def test_skipped_ranges_reach_as_far_back_as_the_executions_kept_by_count(node: Node, session: int) -> None:
    (job,) = node.create(ticks_ms=TICKS, retention_executions=2)
    node.create(ticks_ms=TICKS)
    for _ in range(5):
        # Four ticks are missed, the fifth runs.
        node.advance(5 * MINUTE_MS)
        succeed_all(node, session)
    before = {number: node.skipped(number) for number in (job, job + 1)}
    assert [len(found) for found in before.values()] == [5, 5]
    node.reclaim_all()
    times_ms = [row.scheduled_for_ms for row in map(node.execution, kept(node)) if row.job == job]
    assert len(times_ms) == 2
    oldest_ms = min(times_ms)
    assert node.skipped(job) == [found for found in before[job] if found[1] >= oldest_ms] == before[job][-1:]
    assert node.skipped(job + 1) == before[job + 1]
