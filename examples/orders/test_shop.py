"""Tests of the order flow. They need no cluster: run `pytest` in this directory."""

from dataclasses import replace
from datetime import timedelta

import pytest
import services
import shop

from raftsched import App, JobFinished, current_context

SMALL = shop.Order(id=1, item="book", cents=2_000, card="visa")
LARGE = replace(SMALL, item="piano", cents=900_000)


@pytest.fixture(autouse=True)
def cluster(raftsched_cluster, monkeypatch):
    monkeypatch.setattr(services, "payments", services.Payments())
    monkeypatch.setattr(services, "warehouse", services.Warehouse())
    return raftsched_cluster


def outcome(cluster):
    (job,) = cluster.jobs(shop.fulfil)
    return shop.fulfil.sent(job.id).result() if job.state == "SUCCEEDED" else job.state


def paid_and_parcels():
    return services.payments.balance(SMALL.id), len(services.warehouse.parcels)


def time_out_after_effect(monkeypatch, service, method, times):
    """Makes the next calls take effect, and then lose their responses."""
    real, failures = getattr(service, method), iter(range(times))

    def call(*args, **kwargs):
        real(*args, **kwargs)
        if next(failures, None) is not None:
            raise TimeoutError

    monkeypatch.setattr(service, method, call)


def test_an_order_that_is_placed_twice_ships_once(cluster):
    shop.place(SMALL)
    shop.place(SMALL)
    cluster.run_until_idle()
    assert (outcome(cluster), paid_and_parcels()) == ("shipped", (2_000, 1))
    with pytest.raises(JobFinished):
        shop.cancel(SMALL.id)


@pytest.mark.parametrize(
    ("order", "expected"),
    [(replace(SMALL, card="declined"), "declined"), (replace(SMALL, item="unicorn"), "out of stock")],
)
def test_an_expected_error_ends_the_order_at_once(cluster, order, expected):
    shop.place(order)
    cluster.run_until_idle()
    assert (outcome(cluster), paid_and_parcels()) == (expected, (0, 0))


@pytest.mark.parametrize(
    ("is_approved", "expected"), [(True, ("shipped", (900_000, 1))), (False, ("rejected", (0, 0)))]
)
def test_a_large_order_waits_for_its_approval(cluster, is_approved, expected):
    shop.place(LARGE)
    cluster.advance(timedelta(days=2))
    assert paid_and_parcels() == (900_000, 0)
    shop.decide(LARGE.id, is_approved=is_approved)
    cluster.run_until_idle()
    assert (outcome(cluster), paid_and_parcels()) == expected


def test_an_order_that_nobody_approves_is_refunded(cluster):
    shop.place(LARGE)
    cluster.advance(shop.APPROVAL_TIME)
    assert (outcome(cluster), paid_and_parcels()) == ("not approved in time", (0, 0))


def test_a_charge_that_times_out_is_made_once(cluster, monkeypatch):
    time_out_after_effect(monkeypatch, services.payments, "charge", 2)
    cluster.raise_errors = False
    shop.place(SMALL)
    cluster.advance(timedelta(hours=1))
    assert (outcome(cluster), paid_and_parcels()) == ("shipped", (2_000, 1))


@pytest.mark.parametrize(("service", "method"), [("payments", "charge"), ("warehouse", "ship")])
def test_an_outage_beyond_the_last_try_is_undone_and_leaves_a_dead_letter(cluster, monkeypatch, service, method):
    time_out_after_effect(monkeypatch, getattr(services, service), method, 100)
    cluster.raise_errors = False
    shop.place(SMALL)
    cluster.advance(timedelta(hours=2))
    assert (outcome(cluster), paid_and_parcels()) == ("DEAD_LETTER", (0, 0))


def test_a_cancel_during_the_wait_refunds(cluster):
    shop.place(LARGE)
    cluster.run_until_idle()
    shop.cancel(LARGE.id)
    cluster.run_until_idle()
    assert (outcome(cluster), paid_and_parcels()) == ("CANCELLED", (0, 0))


@pytest.mark.parametrize("has_effect", [True, False])
def test_a_cancel_between_the_tries_of_the_charge_refunds_what_was_charged(cluster, monkeypatch, has_effect):
    if not has_effect:
        monkeypatch.setattr(services.payments, "charge", lambda *_args, **_kwargs: None)
    time_out_after_effect(monkeypatch, services.payments, "charge", 1)
    cluster.raise_errors = False
    shop.place(SMALL)
    cluster.run_until_idle()
    shop.cancel(SMALL.id)
    cluster.advance(timedelta(hours=1))
    assert (outcome(cluster), paid_and_parcels()) == ("CANCELLED", (0, 0))
    assert [job.state for job in cluster.jobs(shop.undo)] == ["SUCCEEDED"]


def release_with_fraud_check(screened, *, is_patched):
    """Returns the next release of the shop, which has a new first step."""
    release = App()
    release.task(name="shop.undo")(shop.undo.__wrapped__)

    @release.task(name="shop.fulfil", retry=shop.RETRY)
    def fulfil(order: shop.Order) -> str:
        ctx = current_context()
        if not is_patched or ctx.patched("fraud check"):
            ctx.step("fraud check", screened.append, order.id)
        return shop.fulfil(order)

    return release


def test_the_check_finds_a_release_that_would_break_a_waiting_order(cluster):
    shop.place(LARGE)
    cluster.run_until_idle()
    (problem,) = cluster.check_flows(release_with_fraud_check([], is_patched=False)).problems
    assert problem.job_ids == [job.id for job in cluster.jobs(shop.fulfil)]
    assert "JournalMismatch" in problem.error


def test_a_waiting_order_survives_a_patched_release(cluster):
    shop.place(LARGE)
    cluster.run_until_idle()
    release = release_with_fraud_check(screened := [], is_patched=True)
    assert cluster.check_flows(release).problems == []

    cluster.replace_worker(shop.app, release)
    shop.decide(LARGE.id, is_approved=True)
    cluster.run_until_idle()
    assert (outcome(cluster), paid_and_parcels()) == ("shipped", (900_000, 1))

    shop.place(replace(SMALL, id=2))
    cluster.run_until_idle()
    assert screened == [2]
