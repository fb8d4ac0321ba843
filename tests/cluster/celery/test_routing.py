"""Bindings that services share, and messages that are too large for a payload."""

import os
import shutil
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from celery import chord
from kombu import Exchange, Queue
from kombu.exceptions import OperationalError

from raftsched.celery import large_messages, large_values, sends
from raftsched.celery.body_registry import LABEL, REGISTRY, sending_key
from raftsched.celery.broker import Broker, BrokerUnavailable
from raftsched.celery.helper_process.bodies import sweep
from raftsched.client import Client, ExecutionState, JobState, KeyWrite
from raftsched.client.errors import DisksNearlyFull, InvalidField
from tests.cluster.celery.conftest import NewShop
from tests.cluster.celery.shop import Shop
from tests.cluster.harness import Cluster
from tests.waiting import until

LARGE = "x" * 4_300_000


def queues_of(shop: Shop, task_id: str) -> list[str]:
    return sorted(job.queue.partition(".")[2] for job in shop.jobs(task_id))


def bodies_of(shop: Shop) -> list[str]:
    return [reference for reference, _ in shop.client.set_members(REGISTRY, linearizable=True)]


def has_parts(shop: Shop, reference: str) -> bool:
    return bool(shop.client.read_keys(large_values.keys_of(reference)[-1:]))


@pytest.fixture
def services(new_shop: NewShop, node: Cluster) -> tuple[Shop, Any]:
    """A sender, and a channel of another service. Their options differ, so they share nothing but the cluster."""
    shop = new_shop(node)
    other = new_shop(node, {"namespace": shop.namespace, "send_timeout": 30})
    return shop, other.app.connection_for_write().default_channel


@pytest.mark.parametrize(("kind", "key"), [("direct", "order.placed"), ("topic", "order.#"), ("fanout", "")])
def test_a_send_reaches_the_queues_that_others_have_bound(services: tuple[Shop, Any], kind: str, key: str) -> None:
    shop, channel = services
    billing, mail = (Queue(name, Exchange("events", kind), key)(channel) for name in ("billing", "mail"))

    def reached() -> list[str]:
        route = {"exchange": "events", "routing_key": "order.placed"}
        return queues_of(shop, shop.send("add", 1, 1, **route).id)

    billing.declare()
    assert reached() == ["billing"]
    mail.declare()
    assert reached() == ["billing", "mail"]
    billing.queue_unbind()
    assert reached() == ["mail"]
    with shop.app.connection_for_write() as connection:
        connection.default_channel.queue_delete("mail")
    with pytest.raises(InvalidField, match="leads to no queue"):
        reached()


def test_a_repeat_creates_each_job_once_although_the_bindings_have_changed(services: tuple[Shop, Any]) -> None:
    shop, channel = services
    for name in ("mail", "billing"):
        Queue(name, Exchange("events", "topic"), "#")(channel).declare()
        with sends.repeatable(shop.namespace):
            shop.send("add", 1, 1, exchange="events", routing_key="order", task_id="once")
    assert queues_of(shop, "once") == ["billing", "mail"]


def test_the_usual_send_makes_no_call_for_bindings(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("members", "write_keys"):
        monkeypatch.delattr(Broker, name)
    assert queues_of(shop, shop.send("add", 1, 1, queue="mail").id) == ["mail"]


def test_a_large_message_runs_and_leaves_nothing(served: Shop) -> None:
    pages = [os.urandom(1_100_000).hex() for _ in range(2)]
    result = chord([served.call("echo", page) for page in pages], served.app.signature("shop.echo"), app=served.app)()
    assert served.get(result) == pages
    (job,) = served.jobs(result.id)
    until(lambda: not bodies_of(served), "the body is deleted")
    assert not has_parts(served, job.labels[LABEL])


def test_a_message_without_its_body_does_not_run(served: Shop) -> None:
    result = served.send("echo", LARGE, countdown=3_600)
    (job,) = served.jobs(result.id)
    served.client.write_keys(large_values.deletes(job.labels[LABEL])[-1:])
    served.client.reschedule(job.id, datetime.now(UTC))
    served.wait_state(result.id, JobState.DEAD_LETTER)
    (dead,) = served.client.find_executions(state=ExecutionState.DEAD_LETTER, linearizable=True)
    assert "body was deleted" in served.client.get_execution(dead.id).error
    served.client.delete(job.id)


async def test_a_sweep_keeps_exactly_the_bodies_that_may_be_needed(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    def send() -> tuple[int, str]:
        (job,) = shop.jobs(shop.send("echo", LARGE, countdown=10_000_000).id)
        return job.id, job.labels[LABEL]

    def cut_off(*_: object) -> None:
        raise BrokerUnavailable("cut off")

    (_, waiting), (_, unrecorded), (cancelled_id, cancelled) = send(), send(), send()
    shop.client.cancel(cancelled_id)
    monkeypatch.setattr(Broker, "create", cut_off)
    with pytest.raises(OperationalError, match="cut off"):
        shop.send("echo", LARGE, retry=False)
    failed = bodies_of(shop)[-1]
    async with Client(list(shop.cluster.addresses.values()), shop.namespace) as client:
        assert await sweep(client) == 3
        # An hour has passed, and one sender has died just after it had created its job.
        expiries = [KeyWrite.delete(sending_key(one)) for one in (waiting, unrecorded, failed)]
        await client.write_keys([*expiries, KeyWrite.join(REGISTRY, unrecorded)])
        assert await sweep(client) == 2
    assert bodies_of(shop) == [waiting, unrecorded]
    assert [has_parts(shop, one) for one in (waiting, unrecorded, cancelled, failed)] == [True, True, False, False]


def test_a_message_above_the_limit_is_refused(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(large_messages, "BODY_MAX_BYTES", len(LARGE))
    with pytest.raises(InvalidField, match="at most 4,300,000 are allowed"):
        shop.send("echo", LARGE)
    assert not bodies_of(shop)


def test_a_send_that_full_disks_refuse_stores_no_body(new_shop: NewShop, tmp_path: Path) -> None:
    # Two thirds of the reserve are left, so new jobs are refused, and results are not.
    reserve = f"{shutil.disk_usage(tmp_path).free * 3 // 2 >> 20}MiB"
    with closing(Cluster(tmp_path / "cluster", nodes=1, disk_reserve=reserve)) as cluster:
        shop = new_shop(cluster.start())
        until(lambda: any(one.kind.name == "NO_NEW_WORK" for one in shop.client.status().alarms), "work is refused")
        with pytest.raises(DisksNearlyFull):
            shop.send("echo", LARGE)
        assert not bodies_of(shop)
