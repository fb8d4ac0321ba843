"""Plain entries, which workers register as schedules."""

import asyncio
import itertools
import os
import signal
import threading
from contextlib import closing
from pathlib import Path

import pytest
from celery.beat import BeatLazyFunc
from celery.schedules import crontab, schedule

from raftsched.celery.beat.entries import PlainEntries
from raftsched.celery.options import Options
from raftsched.celery.protocol import End
from raftsched.client import Context, ExecutionState, JobState, Role, Snooze, SyncClient, TlsFiles, Worker
from tests.cluster.celery.beat.support import (
    every,
    senders,
    sent,
    settled_ticks,
    start_beat,
    ticks,
    use_django,
    wait_logged,
)
from tests.cluster.celery.conftest import NewShop
from tests.cluster.celery.shop import Shop
from tests.cluster.harness import Cluster
from tests.waiting import until


def assert_each_tick_was_sent_once(shop: Shop, entry: str, at_least: int) -> int:
    """Pauses the schedule, and returns the number of its messages. Beat names the others that it has sent."""
    count = len(settled_ticks(shop, entry, at_least))

    def others() -> int:
        logs = "".join(one.log_path.read_text() for one in shop.processes if one.name.startswith("beat"))
        assert "Message Error" not in logs
        return logs.count(f"beat sends the entry {entry!r}")

    until(lambda: len(sent(shop, entry)) == count + others(), "each tick has one message")
    ids = [headers["id"] for headers in sent(shop, entry)]
    assert len(set(ids)) == len(ids)
    return len(ids)


def test_beat_fills_the_queue_without_workers_even_while_one_is_stuck_with_a_tick(
    new_shop: NewShop, node: Cluster
) -> None:
    shop = new_shop(node, beat_schedule=every(1, "plain"))
    beat = start_beat(shop)
    wait_logged(beat, "leaves the entry 'plain'")
    until(lambda: ticks(shop, "plain") and sent(shop, "plain"), "beat takes ticks")

    name, is_held, is_released = "beat:shop:plain", threading.Event(), threading.Event()
    stuck = Worker(list(node.addresses.values()), namespace=shop.namespace, queues=[f"{shop.namespace}.celery.beat"])

    @stuck.handler(name)
    def hold(_context: Context) -> None:
        is_held.set()
        is_released.wait()
        stuck.reconfigure(concurrency=0)
        raise Snooze(0)

    thread = threading.Thread(target=asyncio.run, args=[stuck.serve()])
    thread.start()
    try:
        until(is_held.is_set, "the other worker holds a tick")
        wait_logged(beat, "for its skipped tick", times=2)
    finally:
        is_released.set()
        stuck.stop()
        thread.join()
    assert_each_tick_was_sent_once(shop, "plain", 2)
    assert set(senders(shop, "plain")) == {beat.pid}
    assert beat.terminate() == 0


def test_a_schedule_on_two_machines_and_a_leftover_beat_sends_one_task_for_each_tick(
    new_shop: NewShop, node: Cluster
) -> None:
    shop = new_shop(node, beat_schedule=every(1, "plain") | every(0.9, "fast"))
    # The solo worker is blocked, and the other has no free slot.
    held = [f"held{number}" for number in range(3)]
    for name in held:
        shop.send("hold", name, priority=9)
    workers = [shop.start_worker(f"--pool={pool}", waits=False) for pool in ("solo", "threads")]
    shop.wait_started(*held)
    until(lambda: ticks(shop, "plain"))
    beat = start_beat(shop)
    wait_logged(beat, "leaves the entry 'plain'")
    until(lambda: len(sent(shop, "plain")) >= 5 and sent(shop, "fast"))
    shop.release(*held)

    shop.wait_started("plain", times=assert_each_tick_was_sent_once(shop, "plain", 5))
    assert set(senders(shop, "plain")) <= {beat.pid, *(worker.pid for worker in workers)}
    assert set(senders(shop, "fast")) == {beat.pid}
    wait_logged(workers[0], "the entry 'fast' of beat_schedule runs only while `celery beat` does")


def test_a_repeated_tick_sends_once_although_its_message_differs(shop: Shop) -> None:
    counter = BeatLazyFunc(next, itertools.count())
    options = {"expires": 60, "queue": "reports", "priority": 3}
    shop.app.conf.beat_schedule = {
        "lazy": {"task": "elsewhere.report", "schedule": 60, "args": ["lazy", counter], "options": options},
        "broken": {"task": "shop.note", "schedule": 60, "kwargs": {"unknown": 1}},
    }
    entries = PlainEntries(shop.app, Options((), beat=True))
    first, repeat, second = (entries.send("beat:shop:lazy", tick) for tick in ("7@1000", "7@1000", "7@2000"))
    assert first == repeat
    assert [(f"sent {one['id']}", one["argsrepr"]) for one in sent(shop, "lazy")] == [
        (first.text, "['lazy', 0]"),
        (second.text, "['lazy', 2]"),
    ]
    (job,) = shop.jobs(first.text.removeprefix("sent "))
    assert (job.handler, job.queue, job.priority) == ("elsewhere.report", f"{shop.namespace}.reports", 3)
    failed = entries.send("beat:shop:broken", "8@1000")
    assert (failed.end, failed.classes[0]) == (End.RETRIED, "TypeError")


def test_the_cluster_accepts_every_form_of_translation(shop: Shop) -> None:
    """A refused schedule would end the worker at its start."""
    shop.app.conf.update(timezone="Asia/Kathmandu", beat_cron_starting_deadline=0)
    rarest = crontab(day_of_week="mon", day_of_month=29, month_of_year=2)
    forms = [rarest, crontab("*/5", "9-17"), 1.0005, schedule(7_200, relative=True), schedule(86_400, relative=True)]
    for number, form in enumerate(forms):
        shop.app.add_periodic_task(form, shop.call("note", f"né {number}"))
    jobs = PlainEntries(shop.app, Options((), shop.namespace, beat=True)).schedules.values()
    assert len(shop.client.create_many(jobs)) == len(forms)
    for job in jobs:
        shop.client.cancel(job.handler)


@pytest.mark.soak
def test_an_entry_catches_up_once_and_leaves_with_the_last_worker_that_has_it(new_shop: NewShop, node: Cluster) -> None:
    shop = new_shop(node, beat_schedule=every(1, "old", "kept"))
    worker = shop.start_worker()
    shop.wait_started("old", "kept")
    # Ticks also come during the warm shutdown.
    shop.send("note", "long", 3)
    shop.wait_started("long")
    os.kill(worker.pid, signal.SIGTERM)
    until(lambda: not worker.alive)
    assert worker.exit_code == 0
    job = shop.client.get("beat:shop:kept")
    until(lambda: sum(one.count for one in shop.client.skipped(job.id)) >= 4, "ticks pass without a worker")
    assert sum(one.state is not ExecutionState.SUCCEEDED for one in ticks(shop, "kept")) == 1

    shop.settings["beat_schedule"] = every(1, "kept")
    shop.start_worker("--pool=solo")
    until(lambda: shop.client.get("beat:shop:old").state is JobState.PAUSED, "the removed entry is dormant", 60)
    shop.client.cancel("beat:shop:old")
    until(lambda: {one.state for one in ticks(shop, "old")} == {ExecutionState.SUCCEEDED, ExecutionState.CANCELLED})
    assert len(settled_ticks(shop, "kept", 3)) == len(sent(shop, "kept"))


def test_without_the_option_workers_run_only_schedules_that_the_cluster_has(new_shop: NewShop, node: Cluster) -> None:
    shop = new_shop(node, {"beat": None}, beat_schedule=every(1, "plain"))
    options = shop.settings["broker_transport_options"]
    unasked, beat = shop.start_worker(), start_beat(shop)
    until(lambda: senders(shop, "plain")[:2] == [beat.pid] * 2, "beat sends the entry")
    assert (beat.terminate(), unasked.terminate()) == (0, 0)
    assert not [*shop.client.list(recurring=True, linearizable=True)]

    options["beat"] = True
    asked = shop.start_worker()
    until(lambda: ticks(shop, "plain"), "the entry has a schedule")
    assert asked.terminate() == 0

    options["beat"] = None
    later = shop.start_worker()
    until(lambda: later.pid in senders(shop, "plain"), "a worker without the option sends the entry")
    assert later.terminate() == 0

    shop.settings["beat_schedule"] = every(1, "renamed")
    renamed = shop.start_worker()
    until(lambda: renamed.pid in senders(shop, "renamed"), "such a worker sends the entry under its new name")


@pytest.mark.soak
def test_a_lone_solo_worker_sends_between_its_tasks(new_shop: NewShop, node: Cluster) -> None:
    shop = new_shop(node, beat_schedule=every(1, "plain"))
    for number in range(60):
        shop.send("note", f"slow{number}", 1.5)
    shop.start_worker("--pool=solo")
    assert len(settled_ticks(shop, "plain", 4)) == len(sent(shop, "plain"))
    assert shop.starts["slow59"] == 0


@pytest.mark.soak
def test_beat_takes_over_once_workers_no_longer_register(new_shop: NewShop, node: Cluster) -> None:
    shop = new_shop(node, beat_schedule=every(1, "plain"))
    worker = shop.start_worker()
    shop.wait_started("plain")
    assert worker.terminate() == 0
    shop.settings["broker_transport_options"]["beat"] = False
    shop.start_worker()
    beat = start_beat(shop)
    until(lambda: shop.client.get("beat:shop:plain").state is JobState.CANCELLED, "the schedule is removed", 60)
    before = len(sent(shop, "plain"))
    until(lambda: senders(shop, "plain")[before:][:2] == [beat.pid] * 2, "beat sends the entry")


@pytest.mark.soak
def test_a_scheduler_on_the_command_line_leaves_the_plain_entries_to_workers(
    new_shop: NewShop, node: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop = new_shop(node, beat_schedule=every(1, "plain") | every(0.5, "fast"))
    worker = shop.start_worker()
    shop.wait_started("plain")
    use_django(shop, monkeypatch)
    beat = start_beat(shop, "-S", "django")
    wait_logged(beat, "set beat_scheduler")
    wait_logged(beat, "leaves the entry 'plain'", times=3)
    assert set(senders(shop, "fast")) == {beat.pid}
    assert worker.terminate() == 0
    before = len(sent(shop, "plain"))
    until(lambda: senders(shop, "plain")[before:][:2] == [beat.pid] * 2, "beat takes the ticks")
    assert_each_tick_was_sent_once(shop, "plain", 3)
    wait_logged(start_beat(shop), "stop the wrong one")


@pytest.mark.soak
def test_the_role_application_needs_the_queue_of_ticks(new_shop: NewShop, tmp_path: Path) -> None:
    with closing(Cluster(tmp_path / "cluster", nodes=1, protected=True)) as cluster:
        protection = cluster.start().protection
        assert protection is not None
        access = {"credentials": TlsFiles(protection.authority), "token": protection.admin_token}

        def shop_with(name: str, *queues: str) -> Shop:
            with SyncClient(list(cluster.addresses.values()), **access) as admin:
                token = admin.create_token(name, Role.APPLICATION, namespace=name, queues=queues).token
            return new_shop(
                cluster,
                {"namespace": name, "token": token},
                broker_use_ssl={"ca_certs": str(protection.authority)},
                beat_schedule=every(1, "plain") | every(0.5, "fast"),
            )

        allowed = shop_with("a", "a.celery", "a.celery.beat")
        allowed.start_worker()
        start_beat(allowed)
        allowed.wait_started("plain", "fast", times=2)

        denied = shop_with("b", "b.celery")
        wait_logged(denied.start_worker(), "allow it the queue b.celery.beat")
        denied.send("note", "task", ignore_result=True)
        denied.wait_started("task")
        beat = start_beat(denied)
        until(lambda: not beat.alive)
        assert beat.exit_code
        assert "b.celery.beat" in beat.tail()
