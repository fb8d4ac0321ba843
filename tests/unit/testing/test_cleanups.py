"""A cancelled flow runs the jobs that it has named, however it was cancelled."""

import asyncio
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from raftsched.client import InvalidField, PermanentError, RetryPolicy, Worker, current_context
from raftsched.testing import LocalCluster

HOUR = timedelta(hours=1)


class Shop:
    """An order charges, and waits for its approval. `outage` is the number of refunds that fail."""

    def __init__(self, app: Worker, cluster: LocalCluster, **settings: Any) -> None:
        self.effects: list[str] = []
        self.outage = 0
        self.during_charge: Callable[[], object] = int

        @app.task(name="refund", retry=RetryPolicy(max_attempts=3, initial_backoff=HOUR), start_deadline=60)
        def refund(order: int) -> None:
            if self.outage:
                self.outage -= 1
                raise ConnectionError("the bank is down")
            self.effects.append(f"refund {order}")

        def charge(order: int) -> None:
            self.during_charge()
            self.effects.append(f"charge {order}")

        @app.task(name="order", **settings)
        def order(order: int = 0) -> None:
            ctx = current_context()
            ctx.on_cancel("refund", refund.prepare(order))
            ctx.step("charge", charge, order)
            if ctx.wait(signal="approved") == "fraud":
                raise PermanentError("settled by hand")
            ctx.on_cancel("refund", None)
            ctx.wait(signal="delivered")

        @app.task(name="basket")
        def basket() -> None:
            ctx = current_context()
            ctx.on_cancel("refund", refund.prepare(99))
            ctx.spawn([order.prepare(1)])
            ctx.wait()

        self.refund, self.order, self.basket = refund, order, basket
        cluster.raise_errors = False
        cluster.add_worker(app)


def execution_of(cluster: LocalCluster, job: int) -> int:
    return cluster.client.get(job).last_execution_id


@pytest.mark.parametrize("way", ["handle", "execution", "key", "delete", "CANCEL_JOBS", "CANCEL_EXECUTIONS"])
def test_every_cancel_of_a_waiting_flow_runs_its_cleanup_once(app: Worker, cluster: LocalCluster, way: str) -> None:
    shop = Shop(app, cluster, key="order")
    sent = shop.order.send(7)
    cluster.advance(48 * HOUR)
    cancels = {
        "handle": sent.cancel,
        "execution": lambda: cluster.client.cancel_execution(execution_of(cluster, sent.job_id)),
        "key": lambda: shop.order.cancel(key="order"),
        "delete": lambda: cluster.client.delete(sent.job_id),
    }
    cancels.get(way, lambda: cluster.client.create_bulk_action(way, all=True))()
    cluster.advance(HOUR)
    assert shop.effects == ["charge 7", "refund 7"]


@pytest.mark.parametrize("approval", ["yes", "fraud"])
def test_neither_a_withdrawn_cleanup_nor_a_dead_letters_runs(app: Worker, cluster: LocalCluster, approval: str) -> None:
    shop = Shop(app, cluster)
    (sent := shop.order.send(7)).signal("approved", approval)
    cluster.run_until_idle()
    if approval == "yes":
        sent.cancel()
    else:
        cluster.client.discard([execution_of(cluster, sent.job_id)])
    cluster.advance(HOUR)
    assert (shop.effects, cluster.jobs(shop.refund)) == (["charge 7"], [])


def test_a_cleanup_follows_the_step_in_progress(app: Worker, cluster: LocalCluster) -> None:
    shop, during = Shop(app, cluster), []
    sent = shop.order.send(7)

    def cancel() -> None:
        sent.cancel()
        during.extend((cluster.jobs(shop.refund), cluster.client.explain(sent.job_id).summary))

    shop.during_charge = cancel
    cluster.advance(HOUR)
    assert (during[0], shop.effects) == ([], ["charge 7", "refund 7"])
    assert "its cleanup starts when its handler has stopped" in during[1]


def test_a_cleanup_that_is_named_right_after_a_cancelled_step_runs(app: Worker, cluster: LocalCluster) -> None:
    refunded: list[str] = []
    refund = app.task(name="refund")(lambda payment: refunded.append(payment))

    def charge() -> str:
        order.cancel(key="order")
        return "payment-1"

    @app.task(name="order", key="order")
    def order() -> None:
        ctx = current_context()
        ctx.on_cancel("refund", refund.prepare(ctx.step("charge", charge)))
        ctx.step("ship", refunded.append, "shipped")

    cluster.raise_errors = False
    cluster.add_worker(app)
    order.send()
    cluster.advance(HOUR)
    assert refunded == ["payment-1"]


def test_a_cleanup_is_retried_and_holds_the_job_key(app: Worker, cluster: LocalCluster) -> None:
    shop = Shop(app, cluster, key="order", if_running="replace")
    first, shop.outage = shop.order.send(1), 1
    cluster.run_until_idle()
    shop.order.send(2)
    cluster.run_until_idle()
    why = cluster.client.explain(first.job_id)
    assert (shop.effects, why.blocking_job_ids) == (["charge 1"], (cluster.jobs(shop.refund)[0].id,))
    assert "its cleanup is unfinished" in why.summary
    cluster.advance(2 * HOUR)
    assert shop.effects == ["charge 1", "refund 1", "charge 2"]


@pytest.mark.parametrize("policy", ["REPLACE", "QUEUE", "SKIP"])
def test_a_cleanup_counts_against_the_overlap_policy(app: Worker, cluster: LocalCluster, policy: str) -> None:
    shop = Shop(app, cluster)
    job, shop.outage = cluster.client.create("order", payload={}, every=0.4 * HOUR, overlap=policy), 1
    cluster.advance(0.5 * HOUR)
    cluster.client.cancel_execution(execution_of(cluster, job.id))
    cluster.advance(0.9 * HOUR)
    assert shop.effects == ["charge 0"]
    cluster.advance(0.3 * HOUR)
    assert shop.effects[:3] == ["charge 0", "refund 0", "charge 0"]


def test_a_childs_cleanup_precedes_its_parents(app: Worker, cluster: LocalCluster) -> None:
    shop = Shop(app, cluster)
    sent, shop.outage = shop.basket.send(), 1
    cluster.run_until_idle()
    sent.cancel()
    cluster.advance(2 * HOUR)
    assert shop.effects == ["charge 1", "refund 1", "refund 99"]
    entries = cluster.client.journal(execution_of(cluster, sent.job_id))
    assert [(one.type, one.name, one.handler) for one in entries] == [
        ("CLEANUP", "refund", "refund"),
        ("SPAWN", "", ""),
        ("WAIT", "", ""),
        ("SPAWN", "raftsched.cleanup", ""),
    ]


def test_a_failed_cleanup_shows_and_can_be_replayed(app: Worker, cluster: LocalCluster) -> None:
    shop = Shop(app, cluster)
    sent, shop.outage = shop.order.send(7), 3
    cluster.run_until_idle()
    sent.cancel()
    cluster.advance(24 * HOUR)
    assert "its cleanup has failed" in cluster.client.explain(sent.job_id).summary
    cluster.client.replay([cluster.jobs(shop.refund)[0].last_execution_id])
    cluster.run_until_idle()
    assert shop.effects == ["charge 7", "refund 7"]
    assert "its cleanup has succeeded" in cluster.client.explain(sent.job_id).summary


@pytest.mark.parametrize(
    ("name", "settings", "problem"),
    [("refund", {"delay": 5}, "cleanup.delay"), ("refund", {"key": "k"}, "cleanup.key"), ("", {}, "name")],
)
def test_a_refused_cleanup_ends_the_flow_before_its_step(
    app: Worker, cluster: LocalCluster, name: str, settings: dict[str, Any], problem: str
) -> None:
    shop = Shop(app, cluster)

    @app.task(name="careless")
    def careless() -> None:
        try:
            current_context().on_cancel(name, shop.refund.using(**settings).prepare(1))
        except InvalidField:
            current_context().step("charge", shop.effects.append, "charge")

    sent = careless.send()
    cluster.run_until_idle()
    ended = cluster.client.get_execution(execution_of(cluster, sent.job_id))
    assert (ended.state, problem in ended.error, shop.effects) == ("DEAD_LETTER", True, [])


def test_a_cleanup_beside_another_call_ends_the_flow_before_any_step(app: Worker, cluster: LocalCluster) -> None:
    shop = Shop(app, cluster)

    async def book(order: int) -> None:
        await current_context().aon_cancel(f"refund-{order}", shop.refund.prepare(order))
        await current_context().astep(f"charge-{order}", shop.effects.append, "charge")

    @app.task(name="trip")
    async def trip() -> None:
        await asyncio.gather(book(1), book(2), return_exceptions=True)

    sent = trip.send()
    cluster.run_until_idle()
    ended = cluster.client.get_execution(execution_of(cluster, sent.job_id))
    assert (ended.state, shop.effects) == ("DEAD_LETTER", [])
    assert "name the cleanups of concurrent steps before those begin" in ended.error


@pytest.mark.parametrize("kind", ["CANCEL_JOBS", "CANCEL_EXECUTIONS", "DELETE_JOBS"])
@pytest.mark.parametrize("handler", ["", "refund"])
def test_a_bulk_action_spares_cleanups_unless_it_names_them(
    app: Worker, cluster: LocalCluster, kind: Any, handler: str
) -> None:
    shop = Shop(app, cluster)
    sent, shop.outage = shop.order.send(1), 1
    cluster.run_until_idle()
    sent.cancel()
    cluster.run_until_idle()
    cluster.client.create_bulk_action(kind, **({"handler": handler} if handler else {"all": True}))
    cluster.advance(2 * HOUR)
    assert shop.effects == (["charge 1"] if handler else ["charge 1", "refund 1"])


def test_a_wait_for_a_cancelled_child_lasts_until_its_cleanup_has_ended(app: Worker, cluster: LocalCluster) -> None:
    shop = Shop(app, cluster)

    @app.task(name="rebooking")
    def rebooking() -> None:
        ctx = current_context()
        first = ctx.spawn([shop.order.prepare(1)], key="first")
        ctx.sleep(60)
        first.cancel()
        ctx.wait(allow_failures=True)
        ctx.step("rebook", shop.effects.append, "rebook")

    sent, shop.outage = rebooking.send(), 1
    cluster.advance(120)
    assert "waits for the cleanup of its cancelled child" in cluster.client.explain(sent.job_id).summary
    cluster.advance(2 * HOUR)
    assert shop.effects == ["charge 1", "refund 1", "rebook"]
