"""A task's signal waits for the commit, and follows its job through the outbox."""

import contextlib
from collections.abc import Iterator
from unittest import mock

import pytest
from asgiref.sync import async_to_sync
from django.db import transaction
from django.test import TransactionTestCase, override_settings

from raftsched.client import DirectSender, InvalidField, JobNotFound, NotSentYet, SignalConflict, current_context
from raftsched.django import app, outbox
from raftsched.outbox.table import now_ms
from raftsched.testing import LocalCluster
from tests.shop.roles import ClusterWithRoles
from tests.shop.tasks import ship

payments: list[tuple[int, object]] = []


@app.task
def collect(numbers: list[int]) -> list[int]:
    numbers = [*numbers, current_context().wait(signal="number")]
    if len(numbers) < 3:
        current_context().continue_as_new(collect.prepare(numbers))
    return numbers


@app.task
def checkout(order: int) -> None:
    payments.append((order, current_context().wait(signal="paid")))


@app.task
def offer() -> str:
    return current_context().wait_any("accepted", "withdrawn")[0]


at_once = checkout.using(sender=DirectSender())


@contextlib.contextmanager
def rolled_back() -> Iterator[None]:
    with transaction.atomic():
        yield
        transaction.set_rollback(True)


class Signals:
    databases = "__all__"

    def setUp(self):
        payments.clear()
        self.cluster = self.enterContext(LocalCluster(app))

    def paid(self):
        outbox.relay().hand_over()
        self.cluster.run_until_idle()
        return sorted(payments)

    def test_only_a_committed_signal_arrives(self):
        sent, method = checkout.sent(at_once.send(1).job_id), ["card"]
        with rolled_back():
            sent.signal("paid", "cash")
            async_to_sync(sent.asignal)("paid", "cheque")
        with transaction.atomic():
            with rolled_back():
                checkout.signal(sent.job_id, "paid", "voucher")
            assert async_to_sync(checkout.asignal)(sent.job_id, "paid", method)
            method.clear()
        assert self.paid() == [(1, ["card"])]

    def test_a_signal_may_follow_its_send_at_once(self):
        checkout.send(1).signal("paid", b"\xff")
        with transaction.atomic():
            app.send_many(map(checkout.prepare, (2, 3)))[1].signal("paid")
            checkout.using(job_name="order-4").send(4)
            checkout.signal("order-4", "paid", "card")
        assert self.paid() == [(1, b"\xff"), (3, None), (4, "card")]

    def test_an_invalid_signal_raises_before_the_commit(self):
        with transaction.atomic(), pytest.raises(InvalidField, match=r"^value"):
            checkout.send(1).signal("paid", bytes(100_000))

    def test_a_signal_to_an_id_outside_a_transaction_is_answered_at_once(self):
        sent = checkout.sent(at_once.send(1).job_id)
        assert [sent.signal("paid"), sent.signal("paid")] == [True, False]
        with pytest.raises(JobNotFound):
            ship.signal(sent.job_id, "paid")

    def test_a_direct_sender_ignores_the_transaction(self):
        with rolled_back():
            at_once.send(1).signal("paid")
        assert self.paid() == [(1, None)]


class AtTheCommit(Signals, TransactionTestCase):
    def test_a_refusal_is_raised_by_the_commit(self):
        (sent := checkout.send(1)).signal("paid", "cash")
        with pytest.raises(SignalConflict, match="the signal 'paid'"), transaction.atomic():
            sent.signal("paid", "card")

    def test_a_job_that_was_rolled_back_takes_no_signal(self):
        with rolled_back():
            sent = checkout.send(1)
        with pytest.raises(NotSentYet):
            sent.signal("paid")


@override_settings(RAFTSCHED={"OUTBOX": True})
class ThroughTheOutbox(Signals, TransactionTestCase):
    def test_a_signal_does_not_overtake_a_job_that_another_relay_has_claimed(self):
        sent = checkout.send(1)
        checkout.using(job_name="order-2").send(2)
        outbox.all_rows().update(claim="other", first_claimed_ms=now_ms(), due_ms=now_ms() + 3_600_000)
        sent.signal("paid")
        checkout.signal("order-2", "paid")
        assert self.paid() == [(1, None), (2, None)]
        assert not outbox.all_rows().exists()

    def test_a_signal_does_not_overtake_a_signal_that_another_relay_has_claimed(self):
        sent = offer.sent(offer.using(sender=DirectSender()).send().job_id)
        with transaction.atomic():
            sent.signal("withdrawn")
            outbox.all_rows().update(
                claim="other", first_claimed_ms=now_ms(), due_ms=outbox.due_at(now_ms() + 3_600_000)
            )
            sent.signal("accepted")
        outbox.relay().hand_over()
        self.cluster.run_until_idle()
        assert sent.result() == "withdrawn"

    def test_a_loop_gets_its_signals_in_order(self):
        with transaction.atomic():
            sent = collect.sent(collect.using(sender=DirectSender()).send([]).job_id)
            for value in range(3):
                sent.signal("number", value)
        for _ in range(3):
            outbox.relay().hand_over()
            self.cluster.run_until_idle()
        assert (sent.result(), outbox.all_rows().exists()) == ([0, 1, 2], False)

    def test_a_signal_does_not_reach_a_later_job_of_its_name(self):
        checkout.signal("cart", "paid")
        checkout.using(job_name="cart").send(1)
        with self.assertLogs("raftsched", "ERROR"):
            assert not self.paid()

    def test_a_dead_relays_repeat_does_not_reach_a_later_job_of_its_name(self):
        at_once.using(job_name="cart").send(1)
        checkout.signal("cart", "paid")
        with mock.patch.object((relay := outbox.relay())._table, "delete"):
            relay.hand_over()
        self.cluster.run_until_idle()
        at_once.using(job_name="cart").send(2)
        outbox.all_rows().update(due_ms=outbox.due_at(0))
        assert self.paid() == [(1, None)]
        assert not outbox.all_rows().exists()

    def test_a_signal_finds_the_job_into_which_its_send_was_merged(self):
        checkout.using(key="cart").send(1)
        sent = checkout.using(key="cart").send(2)
        outbox.relay().hand_over()
        sent.signal("paid")
        assert self.paid() == [(2, None)]

    def test_a_signal_without_a_job_is_set_aside_and_is_never_due_for_a_relay_of_0_4_0(self):
        with rolled_back():
            sent = checkout.send(1)
        sent.signal("paid")
        for _ in range(2):
            assert not outbox.all_rows().filter(due_ms__lte=now_ms()).exists()
            with self.assertLogs("raftsched", "ERROR"):
                assert not self.paid()
            (row,) = outbox.relay().set_aside()
            assert row.error.startswith("JobNotFound")
            outbox.relay().retry(row.id)


@override_settings(RAFTSCHED={"OUTBOX": True})
class WithRoles(TransactionTestCase):
    def test_an_editor_of_one_namespace_can_relay_a_signal(self):
        with ClusterWithRoles(app):
            checkout.send(1).signal("paid")
            assert outbox.relay().hand_over() == 2
