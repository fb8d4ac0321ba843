"""A test can make a handler see its worker drain."""

from datetime import timedelta

import pytest

from raftsched.client import Draining, RetryAfter, RetryPolicy, Snooze, Worker, current_context
from raftsched.testing import LocalCluster


def test_a_drain_reaches_the_next_or_the_running_attempt_and_no_later_one() -> None:
    app, pages = Worker(), []

    @app.task(name="reindex")
    def reindex() -> None:
        context = current_context()
        for page in range(context.last_progress.value if context.last_progress else 0, 4):
            if context.draining:
                raise Snooze(0)
            pages.append(page)
            context.progress(page + 1)
            if page == 1:
                cluster.drain()

    with LocalCluster(app) as cluster:
        reindex.send()
        cluster.drain()
        assert [ran.snoozed for ran in cluster.advance(1)] == [True, True, False]
    assert pages == [0, 1, 2, 3]


@pytest.mark.parametrize(("drains", "delay_s", "continues"), [(True, 0, True), (True, 1, False), (False, 0, False)])
def test_only_an_undelayed_snooze_at_a_drain_outlasts_max_elapsed(drains: bool, delay_s: int, continues: bool) -> None:
    app = Worker()

    @app.task(name="reindex", retry=RetryPolicy(max_elapsed=timedelta(seconds=10)))
    def reindex() -> None:
        context = current_context()
        if context.attempt == 1:
            raise RetryAfter(10)
        if not context.last_progress:
            context.progress(1)
            if drains:
                cluster.drain()
            raise Snooze(delay_s)

    with LocalCluster(app, raise_errors=False) as cluster:
        reindex.send()
        assert [ran.attempt for ran in cluster.advance(60)] == ([1, 2, 2] if continues else [1, 2])


async def test_a_wait_for_the_drain_times_out_and_never_blocks_an_event_loop() -> None:
    assert not await Draining().await_(0.001)
    with pytest.raises(RuntimeError, match="await_"):
        Draining().wait()
