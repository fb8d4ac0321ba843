"""What an application sees of its tasks, and how their jobs end. The tests share one worker."""

import asyncio
import re
from datetime import UTC, datetime, timedelta
from typing import Any

import celery
import pytest
from celery import Celery, chain, chord, states
from kombu import Exchange, Queue

from raftsched.client import InvalidField, JobState, Worker
from raftsched.model import limits
from tests.cluster.celery.conftest import NewShop
from tests.cluster.celery.shop import Shop
from tests.cluster.harness import Cluster
from tests.cluster.processes import ROOT
from tests.waiting import eventually, until


@pytest.mark.suite("short")
def test_chains_groups_and_chords_work(served: Shop) -> None:
    header = [served.call("add", number, number) for number in range(10)]
    flow = chain(served.call("add", 1, 1), chord(header, served.app.signature("shop.echo"), app=served.app))
    assert served.get(flow.apply_async()) == list(range(0, 20, 2))


def test_task_protocol_1_works(new_shop: NewShop, node: Cluster) -> None:
    shop = new_shop(node, task_protocol=1)
    shop.start_worker()
    later, failing = shop.send("add", 1, 2, countdown=1), shop.send("charge", "ada", "unexpected")
    assert shop.get(later) == 3
    until(failing.failed)
    shop.wait_idle()


def test_a_frozen_chord_can_be_sent_again(served: Shop) -> None:
    flow = chord([served.call("add", 1, 1)], served.call("note", "again"), app=served.app)
    flow.freeze()
    for times in (1, 2):
        flow.apply_async()
        served.wait_started("again", times=times)
        served.wait_idle()


def test_an_expected_error_and_a_retry_leave_no_dead_letter(served: Shop) -> None:
    expected, retried = served.send("charge", "bob", "expected"), served.send("retry_once", "cy")
    assert served.get(retried) == 1
    served.wait_state(expected.id, JobState.SUCCEEDED)
    served.wait_state(retried.id, JobState.SUCCEEDED, JobState.SUCCEEDED)


def test_a_retry_is_a_failed_run_only_if_it_has_a_cause(served: Shop) -> None:
    failing, polling = served.send("autoretry_once"), served.send("retry_once", "di")
    assert (served.get(failing), served.get(polling)) == (1, 1)
    served.wait_idle()
    for retried, first in ((failing, ("CANCELLED", "KeyError", 1)), (polling, ("SUCCEEDED", "", 1))):
        ids = sorted(job.last_execution_id for job in served.jobs(retried.id))
        found = [(one.state, one.error_class, one.attempt) for one in map(served.client.get_execution, ids)]
        assert found == [first, ("SUCCEEDED", "", 1)]


@pytest.mark.parametrize("ballast_bytes", [0, limits.PAYLOAD_MAX_BYTES])
def test_health_names_the_waiting_retry_until_it_is_revoked(served: Shop, ballast_bytes: int) -> None:
    def named() -> list[int]:
        problems = served.client.health(linearizable=True).problems
        return [one.job_id for one in problems if one.handler == "shop.bank_is_down" and one.kind == "FAILING"]

    result = served.send("bank_is_down", "x" * ballast_bytes)
    found = until(named)
    first, retry = served.jobs(result.id)
    assert found == [retry.id]
    assert served.client.explain(first.id).command == f"raftsched why {retry.id}"
    result.revoke()
    until(lambda: not named())
    for job in (first, retry):
        served.client.cancel(job.id)


def test_a_task_can_requeue_itself(served: Shop) -> None:
    result = served.send("requeue_once", "dee")
    assert served.get(result) == "dee"
    assert served.starts["dee"] == 2
    (job,) = served.jobs(result.id)
    wanted = {("CANCELLED", "celery.exceptions.Reject"), ("SUCCEEDED", "")}
    until(lambda: {(one.state, one.error_class) for one in served.client.executions(job.id)} == wanted)


def test_requeued_tasks_go_behind_the_others(new_shop: NewShop, node: Cluster) -> None:
    shop = new_shop(node)
    locked = [shop.send("requeue_until", f"export-{number}", "unlock") for number in range(4)]
    shop.send("requeue_until", "unlock", "unlock")
    shop.start_worker("--concurrency=1")
    assert [shop.get(one) for one in locked] == [True] * 4
    (job,) = shop.jobs(locked[0].id)
    assert shop.client.get_execution(job.last_execution_id).cause == "TRIGGER"


def test_what_celery_refuses_is_a_dead_letter(served: Shop) -> None:
    unknown = served.app.send_task("shop.no such task")
    disallowed = served.send("echo", 1, serializer="yaml")
    late = served.send("hold", "slow", time_limit=0.2)
    wanted = {
        unknown.id: "celery.exceptions.NotRegistered",
        disallowed.id: "kombu.exceptions.ContentDisallowed",
        late.id: "billiard.exceptions.TimeLimitExceeded",
    }
    until(lambda: wanted.keys() <= served.dead_letters().keys())
    assert wanted.items() <= served.dead_letters().items()


def test_an_expired_task_is_cancelled(served: Shop) -> None:
    result = served.send("note", "stale", countdown=0.3, expires=0.1)
    served.wait_state(result.id, JobState.CANCELLED)
    assert (result.state, served.starts["stale"]) == (states.REVOKED, 0)
    (execution,) = served.client.find_executions(text=result.id)
    until(lambda: "was revoked, or has expired" in served.client.get_execution(execution.id).error)


@pytest.mark.parametrize("size", [10, 1_000_000])
@pytest.mark.parametrize("options", [{"serializer": "pickle"}, {"compression": "gzip"}, {}], ids=str)
def test_any_serializer_and_size_arrives_unchanged(served: Shop, options: dict[str, str], size: int) -> None:
    text = "ü\n\0}" + "".join(map(str, range(size)))[:size]
    assert served.get(served.send("echo", text, **options)) == text


def test_too_large_a_header_is_refused_by_the_send(served: Shop) -> None:
    with pytest.raises(InvalidField, match="payload"):
        served.send("echo", "x", headers={"note": "x" * (5 << 20)})


async def test_native_tasks_share_a_queue_with_celery(served: Shop) -> None:
    queue = f"{served.namespace}.celery"
    job = await asyncio.to_thread(served.client.create, "native.greet", queue=queue)
    assert await asyncio.to_thread(served.get, served.send("add", 1, 2)) == 3
    native = Worker(list(served.cluster.addresses.values()), queues=[queue], namespace=served.namespace)
    native.handler("native.greet")(lambda context: context.attempt)
    serving = asyncio.create_task(native.serve())
    await eventually(lambda: native.stats.confirmed)
    native.stop()
    await serving
    assert await asyncio.to_thread(served.client.wait_value, job.id) == 1


def test_topic_routes_follow_the_applications_queues(new_shop: NewShop, node: Cluster) -> None:
    shop = new_shop(node)
    feeds = Exchange("feeds", type="topic")
    shop.app.conf.task_queues = [Queue("celery"), Queue("rss", feeds, "feed.#"), Queue("all", feeds, "*.import")]
    result = shop.send("add", 1, 1, exchange="feeds", routing_key="feed.import")
    assert [job.queue.partition(".")[2] for job in shop.jobs(result.id)] == ["all", "rss"]
    with pytest.raises(InvalidField, match=r"'mail.send' leads to no queue of the exchange 'feeds'"):
        shop.send("add", 1, 1, exchange="feeds", routing_key="mail.send")


def test_purge_cancels_only_celerys_jobs(shop: Shop) -> None:
    assert shop.app.control.purge() == 0
    native = shop.client.create("native.greet", queue=f"{shop.namespace}.celery")
    due, delayed = shop.send("add", 1, 1), shop.send("add", 1, 1, eta=datetime.now(UTC) + timedelta(days=400))
    with shop.app.connection() as connection:
        until(lambda: connection.default_channel.queue_declare("celery", passive=True).message_count == 2)
        assert connection.default_channel.queue_purge("unused") == 0
    assert shop.app.control.purge() == 2
    assert {job.state for job in shop.jobs(due.id) + shop.jobs(delayed.id)} == {JobState.CANCELLED}
    assert shop.client.get(native.id).state is JobState.ACTIVE


def test_the_manual_moves_messages_from_redis(served: Shop, redis_url: str) -> None:
    (code,) = re.findall(
        r"```python\n(from celery.contrib.*?)```", (ROOT / "docs/from-celery.md").read_text(), re.DOTALL
    )
    manual: dict[str, Any] = {}
    exec(code, manual)
    with Celery(set_as_current=False, broker=redis_url) as old:
        options = [{}, {"serializer": "pickle"}, {"compression": "gzip"}, {"queue": "Build:Large", "countdown": 0.2}]
        ids = [old.send_task("shop.add", (number, 1), **one).id for number, one in enumerate(options)]
    for _ in range(2):
        manual["move"](served.app, redis_url, ["celery", "Build:Large"])
    assert [served.get(served.app.AsyncResult(task_id)) for task_id in ids] == [1, 2, 3, 4]
    assert [len(served.jobs(task_id)) for task_id in ids] == [1] * 4


@pytest.mark.skipif(celery.VERSION < (5, 7), reason="the setting is new")
def test_a_lost_task_that_celery_retries_leaves_no_dead_letter(served: Shop) -> None:
    result = served.send("crash_once", "eve")
    served.wait_state(result.id, JobState.SUCCEEDED, JobState.SUCCEEDED)
    assert (served.get(result), served.starts["eve"]) == ("eve", 2)
