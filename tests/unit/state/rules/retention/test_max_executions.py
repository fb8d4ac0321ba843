"""The cutoff for `max_executions` follows new executions, and changes of the setting."""

import pytest

from raftsched.state.results import JobChanged
from tests.unit.state.support.machines import Node
from tests.unit.state.support.retention import LONG_MS, TICKS, kept, run_minutes
from tests.unit.state.support.updates import update


@pytest.mark.suite("long")
def test_cutoffs_keep_up_with_very_many_jobs(node: Node) -> None:
    """Each job's execution ids are far apart, and each retention step reads hundreds of jobs."""
    session, jobs, number = node.open_session(ttl_ms=LONG_MS), 100, 40
    node.create(jobs, ticks_ms=TICKS, retention_executions=number)
    for _ in range(3 * number):
        run_minutes(node, session, 1)
        for _ in range(3):
            node.reclaim(limit=2 * jobs)
    # Up to 25 % more may stay, plus those that the current pass has not reached.
    assert len(kept(node)) < 2 * jobs * number


def test_a_lower_max_executions_applies_at_once(node: Node) -> None:
    session = node.open_session(ttl_ms=LONG_MS)
    (job,) = node.create(ticks_ms=TICKS, retention_executions=40)
    run_minutes(node, session, 50)
    node.reclaim_all()
    assert len(kept(node)) == 40
    node.want(JobChanged, update(node, job, retention_executions=8))
    node.reclaim_all()
    assert len(kept(node)) == 8
