"""QueueService, through the client."""

import random
from datetime import timedelta

import pytest

from raftsched.api.metrics import job_families
from raftsched.client import InvalidField, JobSpec, QueueNotFound
from raftsched.state.queries import backlogs, queues
from raftsched.state.queries.backlogs import queue_figures
from tests.unit.api.harness import Harness


async def test_a_queue_ages_while_the_cluster_is_idle(harness: Harness) -> None:
    assert (await harness.client.get_queue("default")).oldest_ready_age is None
    for _ in range(3):
        await harness.ready()
    harness.core.lease(harness.core.open_session(), limit=1)
    harness.advance(seconds=30)
    queue = await harness.client.get_queue("default")
    assert (queue.ready, queue.running, queue.workers, queue.oldest_ready_age) == (2, 1, 1, timedelta(seconds=30))
    assert (queue.rates.ready_per_s, queue.rates.leased_per_s) == (0.05, 0.017)


@pytest.mark.parametrize(
    ("max_rows", "sample_work", "error"), [(40_000, 15_000, 0), (40_000, 500, 0.01), (30, 500, 0.4)]
)
async def test_due_jobs_that_have_not_fired_count_as_ready(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, max_rows: int, sample_work: int, error: float
) -> None:
    monkeypatch.setattr(backlogs, "MAX_RANGES", max_rows)
    monkeypatch.setattr(backlogs, "SAMPLE_WORK", sample_work)
    client = harness.client
    await client.create_many([JobSpec("h", run_at=harness.now - timedelta(days=1))] * 3_000)
    await harness.create(delay=timedelta(hours=1))
    harness.advance(seconds=20)
    harness.core.fire(limit=100)
    harness.advance(seconds=10)
    queue = await client.get_queue("default")
    assert (queue.ready, queue.oldest_ready_age) == (pytest.approx(3_000, rel=error), timedelta(seconds=30))
    assert [one.ready async for one in client.queues(busy=True)] == [queue.ready]
    assert [one.ready for one in (await client.status()).queues] == [queue.ready]
    assert f"{queue.ready:,} executions has waited 30s" in (await client.explain_queue("default")).summary
    with harness.core.store.read() as view:
        ready, oldest_s, *_ = job_families.queues(
            queue_figures(view, harness.core.machine.queues, harness.core.now_ms), view
        )
    assert [metric.samples[0].value for metric in (ready, oldest_s)] == [queue.ready, 30]


async def test_an_unfired_job_waits_since_the_later_of_its_due_time_and_its_creation(harness: Harness) -> None:
    for delay_s, queue in ((25, "default"), (3, "default"), (-500, "default"), (-900, "mail")):
        await harness.create(run_at=harness.now + timedelta(seconds=delay_s), queue=queue, tenant=f"t{delay_s}")
        harness.advance(seconds=10)
    found = {one.name: (one.ready, one.oldest_ready_age.total_seconds()) async for one in harness.client.queues()}
    assert found == {"default": (3, 27), "mail": (1, 10)}


async def test_each_of_many_queues_has_the_age_of_its_own_longest_wait(harness: Harness) -> None:
    rng, waits_s = random.Random(0), dict[str, list[int]]()
    for left_s in range(100, 20, -2):
        queue, delay_s = f"q{rng.randrange(8)}", rng.randint(-60, 20)
        await harness.create(run_at=harness.now + timedelta(seconds=delay_s), queue=queue)
        waits_s.setdefault(queue, []).append(left_s - max(delay_s, 0))
        harness.advance(seconds=2)
    harness.advance(seconds=20)
    found = {one.name: (one.ready, one.oldest_ready_age.total_seconds()) async for one in harness.client.queues()}
    assert found == {queue: (len(own), max(own)) for queue, own in waits_s.items()}


async def test_the_due_retry_of_a_deleted_job_is_no_backlog(harness: Harness) -> None:
    core, (job,) = harness.core, await harness.client.create_many([JobSpec("h")])
    core.fire()
    core.fail(core.lease(core.open_session(), limit=1), permanent=False)
    await harness.client.delete(job)
    harness.advance(seconds=60)
    assert (await harness.client.get_queue("default")).ready == 0


async def test_a_small_queue_shows_behind_a_sampled_backlog(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backlogs, "SAMPLE_WORK", 500)
    monkeypatch.setattr(backlogs, "COSTLY_WORK", 100)
    await harness.client.create_many([JobSpec("h")] * 3_000)
    await harness.client.create_many([JobSpec("h", queue="mail")] * 3)
    harness.core.open_session(queues=("mail",))
    assert (await harness.client.explain_queue("mail")).reason == "FIRE_BACKLOG"
    await harness.create(queue="mail")
    assert (await harness.client.get_queue("mail")).ready == 3, "a costly count is used again"
    assert (await harness.client.get_queue("mail", linearizable=True)).ready == 4


async def test_a_pause_keeps_its_time_and_a_delayed_duplicate_changes_nothing(harness: Harness) -> None:
    client, began = harness.client, harness.now
    await client.pause_queue("default", note="first", request_id="one")
    harness.advance(seconds=5)
    await client.pause_queue("default", note="zweite Prüfung")
    queue = await client.pause_queue("default")
    assert (queue.pause_time, queue.paused_by, queue.pause_note) == (began, "ann (stated)", "zweite Prüfung")
    assert not (await client.resume_queue("default")).paused
    assert not (await client.pause_queue("default", note="first", request_id="one")).paused
    assert [record.action async for record in client.audit()] == ["queue.resume", "queue.pause", "queue.pause"]


async def test_pages_join_the_queues_of_jobs_workers_and_pauses(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queues, "MAX_EXAMINED", 2)
    await harness.ready(queue="mail.b")
    await harness.create(queue="a", cron="@daily")
    sessions = [harness.core.open_session(queues=served) for served in (("mail", "mail.b"), ("x", "y", "z"), ("mail",))]
    await harness.client.pause_queue("z")
    for wanted, names in (
        ({}, "a mail mail.b x y z"),
        ({"prefix": "mail"}, "mail mail.b"),
        ({"busy": True}, "mail.b z"),
    ):
        assert [queue.name async for queue in harness.client.queues(page_size=1, **wanted)] == names.split()
    assert [worker.session async for worker in harness.client.workers(page_size=2)] == sessions
    assert [worker.session async for worker in harness.client.workers(queue="mail", page_size=1)] == sessions[::2]


async def test_typos_and_bad_names_are_refused(harness: Harness) -> None:
    for call in (harness.client.get_queue, harness.client.pause_queue, harness.client.resume_queue):
        for name, error in (("typo", QueueNotFound), ("", InvalidField), ("No Queue", InvalidField)):
            with pytest.raises(error):
                await call(name)
