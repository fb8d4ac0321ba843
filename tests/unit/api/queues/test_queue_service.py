"""QueueService, through the client."""

from datetime import timedelta

import pytest

from raftsched.client import InvalidField, NodeTooOld, QueueNotFound
from raftsched.state.queries import queues
from tests.unit.api.desk import Desk


async def test_a_queue_ages_while_the_cluster_is_idle(desk: Desk) -> None:
    assert (await desk.client.get_queue("default")).oldest_ready_age is None
    for _ in range(3):
        await desk.ready()
    desk.core.lease(desk.core.open_session(), limit=1)
    desk.advance(seconds=30)
    queue = await desk.client.get_queue("default")
    assert (queue.ready, queue.running, queue.workers, queue.oldest_ready_age) == (2, 1, 1, timedelta(seconds=30))
    assert (queue.rates.ready_per_s, queue.rates.leased_per_s) == (0.05, 0.017)


async def test_a_pause_keeps_its_time_and_a_late_copy_changes_nothing(desk: Desk) -> None:
    client, began = desk.client, desk.now
    await client.pause_queue("default", note="first", request_id="one")
    desk.advance(seconds=5)
    await client.pause_queue("default", note="zweite Prüfung")
    queue = await client.pause_queue("default")
    assert (queue.pause_time, queue.paused_by, queue.pause_note) == (began, "ann (stated)", "zweite Prüfung")
    assert not (await client.resume_queue("default")).paused
    assert not (await client.pause_queue("default", note="first", request_id="one")).paused
    assert [record.action async for record in client.audit()] == ["queue.resume", "queue.pause", "queue.pause"]


async def test_pages_join_the_queues_of_jobs_workers_and_pauses(desk: Desk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queues, "MAX_EXAMINED", 2)
    await desk.ready(queue="mail.b")
    await desk.create(queue="a", cron="@daily")
    sessions = [desk.core.open_session(queues=served) for served in (("mail", "mail.b"), ("x", "y", "z"), ("mail",))]
    await desk.client.pause_queue("z")
    for wanted, names in (
        ({}, "a mail mail.b x y z"),
        ({"prefix": "mail"}, "mail mail.b"),
        ({"busy": True}, "mail.b z"),
    ):
        assert [queue.name async for queue in desk.client.queues(page_size=1, **wanted)] == names.split()
    assert [worker.session async for worker in desk.client.workers(page_size=2)] == sessions
    assert [worker.session async for worker in desk.client.workers(queue="mail", page_size=1)] == sessions[::2]


async def test_typos_bad_names_and_level_1_are_refused(desk: Desk) -> None:
    for call in (desk.client.get_queue, desk.client.pause_queue, desk.client.resume_queue):
        for name, error in (("typo", QueueNotFound), ("", InvalidField), ("No Queue", InvalidField)):
            with pytest.raises(error):
                await call(name)
    desk.core.machine.level = 1
    with pytest.raises(NodeTooOld):
        await desk.client.pause_queue("default")


async def test_a_pause_waits_for_the_level_of_a_new_cluster(desk: Desk, monkeypatch: pytest.MonkeyPatch) -> None:
    await desk.client.create("h")
    machine = desk.core.machine
    level, machine.level = machine.level, 1

    async def catch_up(*_: object) -> None:
        machine.level = level

    monkeypatch.setattr("raftsched.api.core_gate.CoreGate.wait_readable", catch_up)
    assert (await desk.client.pause_queue("default")).paused
