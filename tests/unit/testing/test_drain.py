"""A test can make a handler see its worker drain."""

import pytest

from raftsched.client import Draining, Snooze, Worker, current_context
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


async def test_a_wait_for_the_drain_times_out_and_never_blocks_an_event_loop() -> None:
    assert not await Draining().wait_async(0.001)
    with pytest.raises(RuntimeError, match="wait_async"):
        Draining().wait()
