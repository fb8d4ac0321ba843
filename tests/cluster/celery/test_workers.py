"""The stock worker: its pools, remote control, events and shutdown."""

import os
import signal
import uuid
from pathlib import Path

import httpx
import psutil
import pytest
from celery import states
from celery.exceptions import WorkerLostError

from raftsched.client import ExecutionState, JobState, Role, SyncClient, TlsFiles
from tests.cluster.celery.conftest import NewShop
from tests.cluster.celery.shop import Shop
from tests.cluster.harness import Cluster
from tests.cluster.processes import free_ports
from tests.waiting import DEADLINE_S, sleep_while, until


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", "solo"])
def test_a_pool_runs_tasks_obeys_commands_and_shuts_down_warmly(shop: Shop, pool: str) -> None:
    worker = shop.start_worker(f"--pool={pool}")
    control, reply = shop.app.control, {"destination": [worker.name], "timeout": DEADLINE_S}
    results = [shop.send("add", number, 1) for number in range(30)]
    failed = shop.send("charge", "ada")
    assert [shop.get(result) for result in results] == list(range(1, 31))
    shop.wait_state(failed.id, JobState.DEAD_LETTER)
    assert control.ping(**reply) == [{worker.name: {"ok": "pong"}}]
    assert control.inspect(**reply).conf()[worker.name]["broker_url"].startswith("raftsched://")

    other = shop.send("hold", "other", queue="other")
    control.add_consumer("other", reply=True, **reply)
    shop.wait_started("other")
    if pool != "solo":
        assert [task["id"] for task in control.inspect(**reply).active()[worker.name]] == [other.id]
        control.cancel_consumer("celery", reply=True, **reply)
        until(lambda: [one.queues for one in _status(shop, worker.name)] == [(f"{shop.namespace}.other",)])

    helper = shop.helper_of(worker)
    assert helper is not None
    # A service manager may signal the helper too.
    for pid in (helper.pid, worker.pid):
        os.kill(pid, signal.SIGTERM)
    until(lambda: "Warm shutdown" in worker.tail())
    shop.release("other")
    until(lambda: not worker.alive)
    assert (worker.exit_code, shop.get(other)) == (0, "other")
    assert [job.state for job in shop.jobs(other.id)] == [JobState.SUCCEEDED]
    assert not helper.is_running() or helper.status() == psutil.STATUS_ZOMBIE
    until(lambda: not _status(shop, worker.name))


def _status(shop: Shop, name: str) -> list:
    return [worker for worker in shop.client.status().workers if worker.name == name]


def test_a_worker_leases_no_more_slow_tasks_than_it_has_slots(shop: Shop) -> None:
    for number in range(200):
        shop.send("add", number, 1, priority=9, ignore_result=True)
    names = [f"slow-{number}" for number in range(12)]
    for name in names:
        shop.send("hold", name)
    worker = shop.start_worker("--autoscale=2,1")
    until(lambda: len(shop.starts) == 2 and [one.leased for one in _status(shop, worker.name)] == [2])
    shop.app.control.autoscale(3, 1)
    until(lambda: len(shop.starts) == 3)
    shop.release(*names)
    shop.wait_idle()
    assert (shop.starts, shop.dead_letters()) == (dict.fromkeys(names, 1), {})


def test_a_solo_worker_keeps_nothing_ahead_and_a_custom_consumer_takes_no_slot(
    new_shop: NewShop, node: Cluster
) -> None:
    shop = new_shop(node, has_custom_consumer=True)
    bodies = [f"plain-{number}" for number in range(20)]
    with shop.app.producer_or_acquire() as producer:
        for body in bodies:
            producer.publish(body, exchange="", routing_key="plain", serializer="json")
        worker = shop.start_worker("--pool=solo")
        shop.wait_started(*bodies)
        shop.client.pause_queue(queue := f"{shop.namespace}.celery")
        names = [f"task-{number}" for number in range(100)]
        for name in names:
            shop.send("hold", name, ignore_result=True)
        # Only one task is slow. The next ones are leased ahead, and must go back while it blocks the worker.
        slow = names[80]
        shop.release(*set(names) - {slow})
        shop.client.resume_queue(queue)
        shop.wait_started(slow)
        until(lambda: [one.leased for one in _status(shop, worker.name)] == [len(bodies) + 1])
        shop.release(slow)
        producer.publish("again", exchange="", routing_key="plain", serializer="json")
        shop.wait_started("again", times=2)
        producer.publish("last", exchange="", routing_key="plain", serializer="json")
    shop.wait_idle()
    assert (shop.starts, shop.dead_letters()) == (dict.fromkeys([*bodies, *names, "last"], 1) | {"again": 2}, {})


def test_an_autoscaler_grows_for_countdowns_and_a_strategys_batch_ends_in_a_warm_shutdown(shop: Shop) -> None:
    worker = shop.start_worker("--autoscale=3,1")
    for name in "ab":
        shop.send("hold", name, countdown=0.1)
    shop.wait_started("a", "b")
    shop.release("a", "b")
    last = shop.send("hold_directly", "last")
    shop.wait_started("last")
    until(lambda: list(shop.client.find_executions(text=last.id, state=ExecutionState.RUNNING)))
    os.kill(worker.pid, signal.SIGTERM)
    until(lambda: "Warm shutdown" in worker.tail())
    shop.release("last")
    until(lambda: not worker.alive)
    assert [job.state for job in shop.jobs(last.id)] == [JobState.SUCCEEDED]


def test_terminate_and_a_cold_shutdown_end_running_tasks(shop: Shop) -> None:
    worker = shop.start_worker("--concurrency=3")
    revoked, early, late = shop.send("hold", "revoked"), shop.send("hold", "early"), shop.send("hold_late", "late")
    shop.wait_started("revoked", "early", "late")
    revoked.revoke(terminate=True)
    shop.wait_state(revoked.id, JobState.CANCELLED)
    assert revoked.state == states.REVOKED
    os.kill(worker.pid, signal.SIGQUIT)
    until(lambda: not worker.alive)
    shop.release("early", "late")
    shop.start_worker("--pool=solo")
    assert shop.get(late) == ["late", True]
    assert isinstance(shop.get(early), WorkerLostError)
    assert shop.starts == {"revoked": 1, "early": 1, "late": 2}


def test_a_task_that_ends_during_a_soft_shutdown_has_succeeded(new_shop: NewShop, node: Cluster) -> None:
    shop = new_shop(node, worker_soft_shutdown_timeout=3)
    worker = shop.start_worker()
    results = [shop.send("hold", "early", ignore_result=True), shop.send("hold_late", "late")]
    shop.wait_started("early", "late")
    os.kill(worker.pid, signal.SIGQUIT)
    until(lambda: "Soft Shutdown" in worker.tail())
    shop.release("early", "late")
    until(lambda: not worker.alive)
    assert [job.state for result in results for job in shop.jobs(result.id)] == [JobState.SUCCEEDED] * 2


def test_a_warm_shutdown_returns_a_task_for_which_the_pool_had_no_process(shop: Shop) -> None:
    worker = shop.start_worker("--concurrency=1")
    stubborn = shop.send("stubborn", "busy")
    shop.wait_started("busy")
    stubborn.revoke(terminate=True, signal="SIGUSR1")
    shop.wait_started("busy-cleanup")
    queued = shop.send("note", "queued")
    until(lambda: list(shop.client.find_executions(text=queued.id, state=ExecutionState.RUNNING)))
    os.kill(worker.pid, signal.SIGTERM)
    until(lambda: "Warm shutdown" in worker.tail())
    shop.release("busy-cleanup")
    until(lambda: not worker.alive)
    shop.start_worker("--pool=solo")
    assert (shop.get(queued), shop.starts["queued"]) == ("queued", 1)


def test_a_task_that_has_used_its_rate_limits_token_keeps_its_place(shop: Shop) -> None:
    worker = shop.start_worker("--pool=threads", "--concurrency=1")
    shop.app.control.rate_limit("shop.limited", "30/m", reply=True, destination=[worker.name], timeout=DEADLINE_S)
    shop.send("limited", "first")
    throttled = shop.send("limited", "second")
    until(lambda: throttled.id in worker.tail())
    shop.send("hold", "busy")
    shop.wait_started("busy")
    sleep_while("the token comes, and no slot is free", 3)
    shop.release("busy")
    shop.wait_started("second")
    assert worker.tail().count(f"{throttled.id}] received") == 1


def test_flower_sees_workers_and_tasks(shop: Shop) -> None:
    (port,) = free_ports(1)
    shop.run("flower", "flower", "--address=127.0.0.1", f"--port={port}", "--basic-auth=ops:secret")
    worker = shop.start_worker("--pool=threads", "--task-events")

    def api(path: str) -> dict:
        try:
            return httpx.get(f"http://127.0.0.1:{port}/api/{path}", auth=("ops", "secret"), trust_env=False).json()
        except httpx.ConnectError:
            return {}

    until(lambda: api("workers?status=true").get(worker.name))
    result = shop.send("add", 2, 3)
    until(lambda: api("tasks").get(result.id, {}).get("result") == "5")
    until(lambda: "shop.add" in api("workers?refresh=true").get(worker.name, {}).get("registered", ()))


def test_pings_and_events_stay_out_of_the_log(new_shop: NewShop, single_node: Cluster) -> None:
    shop = new_shop(single_node)
    worker = shop.start_worker("--pool=solo")
    before = shop.client.status()
    for _ in range(30):
        assert shop.app.control.ping([worker.name], timeout=DEADLINE_S)
        with shop.app.events.default_dispatcher() as dispatcher:
            dispatcher.send("task-custom", uuid=str(uuid.uuid4()))
    after = shop.client.status()
    # The worker's session is renewed through the log, a few times meanwhile.
    renewals = (after.replicated_clock - before.replicated_clock).total_seconds() * 4 + 10
    assert after.commit_index - before.commit_index < renewals
    assert after.executions == before.executions


def test_tls_and_the_role_application_are_enough(new_shop: NewShop, tmp_path: Path) -> None:
    with Cluster(tmp_path / "cluster", nodes=1, protected=True).running() as cluster:
        protection = cluster.protection
        assert protection is not None
        addresses, tls = list(cluster.addresses.values()), TlsFiles(protection.authority)
        queues = ["shop.celery", "shop.celery.beat"]
        with SyncClient(addresses, credentials=tls, token=protection.admin_token) as admin:
            token = admin.create_token("shop", Role.APPLICATION, namespace="shop", queues=queues).token
        settings = {"broker_use_ssl": {"ca_certs": str(protection.authority)}}
        shop = new_shop(cluster, {"namespace": "shop", "token": token}, **settings)
        revoked = shop.send("note", "revoked")
        revoked.revoke()
        with shop.app.connection() as connection:
            assert connection.default_channel.queue_declare("celery").message_count == 1
        worker = shop.start_worker("--pool=gevent")
        assert shop.get(shop.send("retry_once", "ada")) == 1
        shop.wait_state(revoked.id, JobState.CANCELLED)
        assert token not in str(shop.app.control.inspect([worker.name], timeout=DEADLINE_S).conf()[worker.name])
        shop.app.control.add_consumer("other")
        until(lambda: "lacks the queue shop.other" in worker.tail())
        assert shop.get(shop.send("add", 1, 2)) == 3

        stranger = new_shop(cluster, {"namespace": "other", "token": token}, **settings)
        refused = stranger.start_worker("--pool=solo", waits=False)
        until(lambda: not refused.alive)
        assert refused.exit_code
        assert "PermissionDenied" in refused.tail(1_000)
