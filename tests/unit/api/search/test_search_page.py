"""A page has the same items however it is cut into slices, and shows no row that has changed since it was read."""

import asyncio
import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.api.search import search_page
from raftsched.api.search.search_page import SearchPage
from raftsched.internal.v1 import command_pb2
from raftsched.state.queries.search import jobs
from raftsched.state.queries.search.progress import Progress
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.store.pacing import PAUSE_RATIO
from raftsched.v1.job_pb2 import Job, JobFilter
from tests.soak import seeds
from tests.unit.state.support.machines import Node
from tests.unit.store.fake_node import FakeNode
from tests.waiting import DEADLINE_S


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    for name in ("SLICE_S", "READ_AHEAD_S", "PAGE_S", "PAGE_LONGEST_S"):
        monkeypatch.setattr(search_page, name, DEADLINE_S)
    made = Node(tmp_path)
    with closing(made.machine):
        yield made


def current(view: View, job: int, job_row: bytes) -> Job:
    assert job_table.get(view, keys.pack_id(job)) == job_row
    return Job(id=job)


@pytest.mark.parametrize("seed", seeds(4, 12))
async def test_each_match_is_listed_once_and_as_it_is(node: Node, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    rng, wanted = random.Random(seed), []
    for name in ("SLICE_COST", "READ_AHEAD_COST", "PAGE_MAX_COST"):
        monkeypatch.setattr(search_page, name, rng.choice([1, 7, 50, 400]))
    for _ in range(5):
        wanted += node.create(rng.randint(1, 50), handler="wanted")
        node.create(rng.randint(1, 100), handler="other")
    node.machine.commit()
    listed, position = [], 0
    while position is not None:
        limit = rng.choice([1, 10, 1_000])
        page = SearchPage(lambda view, at: jobs.by_id(view, JobFilter(handler="wanted"), at), current, limit=limit)
        filling = asyncio.create_task(page.fill(node.store, position))
        while not filling.done():
            if rng.random() < 0.3 and (soon := wanted[len(listed) + len(page.items) :][:3]):
                node.do(command_pb2.PauseJob(job=rng.choice(soon)))
                node.machine.commit()
            await asyncio.sleep(0)
        assert len(page.items) <= limit
        listed, position = listed + [job.id for job in page.items], filling.result()
    assert listed == wanted


async def test_slices_use_the_steps_that_were_read_ahead(node: Node) -> None:
    created, starts = list(node.create(30)), []
    node.machine.commit()

    def scan(view: View, after_id: int) -> Iterator[Progress[int]]:
        starts.append(after_id)
        return jobs.by_id(view, JobFilter(), after_id)

    page = SearchPage(scan, current, limit=10, match_cost=search_page.SLICE_COST)
    assert await page.fill(node.store, 0) == created[9]
    assert ([job.id for job in page.items], starts) == (created[:10], [0, created[9]])


async def test_a_search_on_the_event_loop_pauses_while_the_node_is_busy(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(search_page, "SLICE_COST", 1)
    created, busy = list(node.create(5)), FakeNode()
    node.machine.commit()
    node.store.pace, sleep = busy.pace(), asyncio.sleep

    def costly(view: View, job: int, job_row: bytes) -> Job:
        busy.read_for(0.002)
        return current(view, job, job_row)

    async def pass_time(seconds: float) -> None:
        busy.sleep(seconds)
        await sleep(0)

    monkeypatch.setattr(asyncio, "sleep", pass_time)
    page = SearchPage(lambda view, at: jobs.by_id(view, JobFilter(), at), costly, limit=10)
    assert await page.fill(node.store, 0) is None
    assert [job.id for job in page.items] == created
    assert busy.jobs_s >= 0.99 * PAUSE_RATIO * (busy.reads_s - 0.002)


@pytest.mark.parametrize("on_thread", [False, True])
async def test_a_slow_page_ends_early_and_still_advances(
    node: Node, monkeypatch: pytest.MonkeyPatch, on_thread: bool
) -> None:
    monkeypatch.setattr(search_page, "PAGE_LONGEST_S", 0)
    monkeypatch.setattr(search_page, "SLICE_S", 0)
    created, pages, position = list(node.create(5)), [], 0
    node.machine.commit()
    while position is not None and len(pages) < 20:
        page = SearchPage(lambda view, at: jobs.by_id(view, JobFilter(), at), current, limit=10)
        position = await page.fill(node.store, position, on_thread=on_thread)
        pages.append([job.id for job in page.items])
    assert [page for page in pages if page] == [[job] for job in created]
