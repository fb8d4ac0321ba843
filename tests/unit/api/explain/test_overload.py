"""An overloaded node in the health report, in explanations, and in the demand."""

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest

from raftsched.client import JobSpec
from raftsched.dispatch.cluster_view import ClusterView, PeerView
from raftsched.internal.v1.report_pb2 import WorkerSlots
from tests.unit.api.explain.support import checked, why
from tests.unit.api.harness import Harness

Overload = Callable[..., None]


@pytest.fixture
def overload(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> Overload:
    """Returns a function that adds two overloaded peers, with the given reports of slots."""
    status = harness.core.status
    peers = [PeerView(node, "", True, 0, worker_delay_ms=400 * node, is_overloaded=True) for node in (2, 3)]

    def begin(*reports: WorkerSlots) -> None:
        async def overloaded() -> ClusterView:
            known = await status()
            return replace(known, peers=(*known.peers, *peers), overload_slots=(WorkerSlots(), *reports))

        monkeypatch.setattr(harness.core, "status", overloaded)

    return begin


async def test_overloaded_nodes_are_one_problem_that_is_not_severe(harness: Harness, overload: Overload) -> None:
    overload()
    [problem] = (await harness.client.health()).problems
    assert (problem.kind, problem.node, problem.severe) == ("NODE_OVERLOADED", 3, False)
    assert problem.summary.startswith("Nodes 2 and 3 are overloaded: workers wait up to 1,200 ms")
    assert problem.next_step.startswith("More workers will not help.")


async def test_why_blames_the_node_for_a_backlog_and_advises_no_workers(harness: Harness, overload: Overload) -> None:
    harness.core.open_session()
    ready, due = await harness.ready(), await harness.create()
    overload()
    for job, reason in (ready, "WORKERS_BUSY"), (due, "FIRE_BACKLOG"):
        found = await why(harness, job, f"NODE_OVERLOADED {reason}")
        assert (found.job_id, found.queue) == (job, "default")
        assert not found.also[0].remedy
    checked(await harness.client.explain_queue("default"), "NODE_OVERLOADED WORKERS_BUSY")
    harness.core.has_quorum = harness.core.is_cut_off = False
    await why(harness, ready, "NO_QUORUM WORKERS_BUSY")


async def test_why_does_not_blame_the_node_for_other_waits(harness: Harness, overload: Overload) -> None:
    harness.core.open_session()
    overload()
    await why(harness, await harness.create(delay=timedelta(hours=1)), "NOT_DUE")
    await why(harness, await harness.ready(queue="unserved"), "NO_WORKER")


@pytest.mark.parametrize("leased", [1, 14], ids=["idle", "prefetching"])
async def test_demand_counts_the_slots_of_each_worker_once(harness: Harness, overload: Overload, leased: int) -> None:
    core, queues = harness.core, ("default", "mail")
    await harness.client.create_many([JobSpec("h")] * 50)
    core.fire()
    moved, small, other = core.open_session(queues=queues), core.open_session(), core.open_session(queues=("other",))
    core.lease(moved, limit=leased)
    gone = other + 1_000
    overload(
        WorkerSlots(most_free={moved: 4, small: 1, other: 9, gone: 9}),
        WorkerSlots(most_free={moved: 3, small: 2}, prefetching=[moved]),
    )
    assert await harness.client.demand(*queues) == 4 + 2


async def test_demand_keeps_a_worker_that_was_never_seen_idle(harness: Harness, overload: Overload) -> None:
    await harness.client.create_many([JobSpec("h")] * 50)
    harness.core.fire()
    harness.core.lease(session := harness.core.open_session(), limit=16)
    overload(WorkerSlots(most_free={session: 2}))
    assert await harness.client.demand("default") == 16


async def test_an_empty_pool_starts_and_an_oversized_pool_shrinks(harness: Harness, overload: Overload) -> None:
    overload()
    assert await harness.client.demand("default") == 0
    await harness.client.create_many([JobSpec("h")] * 5)
    assert await harness.client.demand("default") == 1
    overload(WorkerSlots(most_free={harness.core.open_session(): 2**64 - 1}))
    assert await harness.client.demand("default") == 5
