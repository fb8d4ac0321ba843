"""The result backend with real workers. Celery's own tests cover the canvas; see tests/celery_suite."""

from typing import Any

import pytest
from celery import chord, exceptions, states

from tests.cluster.celery.conftest import NewShop
from tests.cluster.celery.shop import Shop
from tests.cluster.harness import Cluster
from tests.waiting import DEADLINE_S, EXPIRING_S, until


def check_progress(shop: Shop) -> None:
    result, seen = shop.send("compute", "busy", 500), list[Any]()

    def on_message(meta: dict[str, Any]) -> None:
        seen.append(meta["result"])
        if meta["result"] == {"step": 500}:
            shop.release("busy")

    assert result.get(DEADLINE_S, on_message=on_message) == "busy"
    assert seen[-2:] == [{"step": 500}, "busy"]
    failing, ignored = (shop.send("compute", name, 50, False) for name in ("failing", "ignored"))
    shop.wait_idle()
    assert (failing.state, ignored.info) == (states.FAILURE, {"step": 50})


def test_progress_arrives_while_a_task_computes_and_never_after_its_end(served: Shop) -> None:
    check_progress(served)


@pytest.mark.parametrize("size", [0, 500_000])
def test_progress_does_not_replace_the_state_of_a_killed_task(served: Shop, size: int) -> None:
    limited = served.call("report", f"limited-{size}", size, time_limit=1).delay()
    terminated = served.send("report", f"terminated-{size}", size)
    until(lambda: terminated.state == "PROGRESS")
    terminated.revoke(terminate=True)
    served.wait_idle()
    # Two further tasks run at once only when the pool has replaced both processes.
    for name in (f"left-{size}", f"right-{size}"):
        served.send("hold", name)
        served.wait_started(name)
    assert (limited.state, terminated.state) == (states.FAILURE, states.REVOKED)
    for name in (f"left-{size}", f"right-{size}"):
        served.release(name)


def test_progress_arrives_under_gevent_and_with_rpc(new_shop: NewShop, node: Cluster) -> None:
    shop = new_shop(node, result_backend="rpc://", task_track_started=True)
    shop.start_worker("--pool=gevent")
    check_progress(shop)
    # A tight loop's states are deferred after half a second, and it must still yield to its time limit.
    looping = shop.call("report", "tight", 0, False).apply_async(time_limit=1.5)
    with pytest.raises(exceptions.TimeLimitExceeded):
        looping.get(DEADLINE_S)


@pytest.mark.soak
def test_a_chord_takes_results_of_any_size(served: Shop) -> None:
    header = [served.call("repeat", "x", size) for size in (5 << 20, 1)]
    result = chord(header, served.app.signature("shop.measure"), app=served.app).apply_async()
    assert result.get(DEADLINE_S) == [5 << 20, 1]
    assert len(result.parent.get(DEADLINE_S)[0]) == 5 << 20


@pytest.mark.soak
def test_a_result_and_its_wait_outlast_an_outage(new_shop: NewShop, single_node: Cluster) -> None:
    shop = new_shop(single_node)
    worker = shop.start_worker("--pool=solo")
    result = shop.send("hold", "task")
    shop.wait_started("task")
    single_node.nodes[1].kill()
    shop.release("task")
    with pytest.raises(exceptions.TimeoutError):
        result.get(timeout=EXPIRING_S)
    until(lambda: "the task waits for the cluster" in worker.tail())
    assert result.get(DEADLINE_S, on_interval=single_node.nodes[1].start) == "task"


@pytest.mark.soak
def test_another_broker_can_keep_its_results_here(new_shop: NewShop, node: Cluster, redis_url: str) -> None:
    shop = new_shop(node, broker_url=redis_url)
    shop.start_worker("--pool=solo", waits=False)
    flow = chord([shop.call("add", 1, number) for number in range(3)], shop.app.signature("shop.echo"), app=shop.app)
    assert flow.apply_async().get(DEADLINE_S) == [1, 2, 3]
