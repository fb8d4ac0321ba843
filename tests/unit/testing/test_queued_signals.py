"""A distinct signal whose name is taken is queued, and each round of a flow takes the next value."""

import json
from datetime import timedelta
from typing import Any

import pytest

from raftsched.client import PermanentError, SignalConflict, Worker, current_context
from raftsched.testing import LocalCluster
from tests.unit.testing.distinct_signals import queue

DAY = timedelta(days=1)
broken: set[str] = set()


def value_of(cluster: LocalCluster, job: int) -> Any:
    cluster.advance(DAY)
    return cluster.client.get_value(cluster.client.get(job).last_execution_id)


@pytest.fixture
def cart(app: Worker, cluster: LocalCluster) -> Any:
    broken.clear()

    @app.task(name="cart")
    def cart(items: list[str]) -> list[str]:
        ctx = current_context()
        name, value = ctx.wait_any("add", "checkout")
        if name == "checkout":
            return items
        if value in broken:
            raise PermanentError("out of stock")
        ctx.sleep(60)
        return ctx.continue_as_new(cart.prepare([*items, value]))

    cluster.add_worker(app)
    return cart


@pytest.mark.parametrize("is_triggered", [False, True])
def test_values_keep_their_order_across_names(cluster: LocalCluster, cart: Any, is_triggered: bool) -> None:
    job = cart.using(delay=7 * DAY * is_triggered).send([]).job_id
    if is_triggered:
        cluster.client.trigger(job)
    queue(cluster, job, "add", "apple", "apple", "pear")
    queue(cluster, job, "checkout", "")
    queue(cluster, job, "add", "late", "later")
    assert value_of(cluster, job) == ["apple", "apple", "pear"]
    assert "1 more" in cluster.client.get_execution(cluster.client.get(job).last_execution_id).journal.warning


def test_a_direct_signal_overtakes_no_queued_value(cluster: LocalCluster, cart: Any) -> None:
    sent = cart.send([])
    sent.signal("add", "apple")
    cluster.run_until_idle()
    for value in ("pear", "fig"):
        assert [sent.signal("add", "apple") for _ in range(2)] == [False, False]
        queue(cluster, sent.job_id, "add", value)
    with pytest.raises(SignalConflict):
        sent.signal("add", "kiwi")
    sent.signal("checkout")
    assert value_of(cluster, sent.job_id) == ["apple", "apple", "pear", "apple", "fig"]


def test_a_direct_repeat_overtakes_no_other_name(cluster: LocalCluster, cart: Any) -> None:
    sent = cart.send([])
    sent.signal("add", "apple")
    cluster.run_until_idle()
    sent.signal("checkout")
    sent.signal("add", "apple")
    assert value_of(cluster, sent.job_id) == ["apple"]


@pytest.mark.parametrize("how", [{"afresh": True}, {"from_entry": "add"}], ids=str)
@pytest.mark.parametrize(
    ("values", "payload", "items"),
    [("bad pear fig", None, ["pear", "fig"]), ("bad bad", None, []), ("bad pear", ["new"], ["new"])],
)
def test_a_replay_moves_the_next_value_up_but_no_duplicate_and_none_for_an_old_payload(
    cluster: LocalCluster, cart: Any, how: dict[str, Any], values: str, payload: list[str] | None, items: list[str]
) -> None:
    broken.add("bad")
    job = cart.send([]).job_id
    queue(cluster, job, "add", *values.split())
    with pytest.raises(PermanentError):
        cluster.run_until_idle()
    if payload:
        cluster.client.update(job, payload=json.dumps({"items": payload}).encode())
        with pytest.raises(SignalConflict):
            queue(cluster, job, "add", "kiwi")
    cluster.client.replay([cluster.client.get(job).last_execution_id], **how)
    queue(cluster, job, "checkout", "")
    assert value_of(cluster, job) == items
