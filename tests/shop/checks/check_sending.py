"""Jobs are sent only if the Django transaction around them commits."""

import contextlib
import io
from unittest import mock

import pytest
from asgiref.sync import async_to_sync
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.db import connections, transaction
from django.test import SimpleTestCase, TestCase, TransactionTestCase, override_settings

from raftsched.client import InvalidField, NotSentYet
from raftsched.django import app, outbox
from raftsched.django.settings import settings
from raftsched.state.rules.requests.generated_ids import GRACE_MS
from tests.shop.models import Order
from tests.shop.roles import ClusterWithRoles
from tests.shop.tasks import add, count_orders, ship, ship_later


@contextlib.contextmanager
def rolled_back(using="default"):
    with transaction.atomic(using):
        yield
        transaction.set_rollback(True, using)


class AtTheCommit(TransactionTestCase):
    databases = "__all__"

    def setUp(self):
        self.cluster = self.enterContext(ClusterWithRoles(app))

    def shipped(self):
        return sorted(arguments["order"] for arguments in self.cluster.sent(ship))

    def test_a_job_outside_a_transaction_is_sent_at_once(self):
        ship.send(1)
        assert self.shipped() == [1]

    def test_a_key_gets_the_last_committed_arguments(self):
        keyed = ship.using(key="k")
        with transaction.atomic():
            sent = [keyed.send(1), keyed.send(2), *app.send_many(map(keyed.prepare, (3, 4))), keyed.send(5)]
            with rolled_back():
                keyed.send(6)
            with pytest.raises(InvalidField):
                keyed.using(job_name="named").send(7)
        assert self.shipped() == [5]
        if not settings().outbox:
            assert [one.is_new for one in sent] == [True, False, False, False, False]

    def test_a_job_waits_for_the_outermost_commit(self):
        with transaction.atomic():
            with transaction.atomic():
                app.send_many([ship.prepare(1), ship.prepare(2)])
            with rolled_back():
                ship.send(3)
            assert self.shipped() == []
        assert self.shipped() == [1, 2]

    def test_a_rollback_sends_nothing(self):
        with rolled_back():
            ship.send(1)
        assert self.shipped() == []

    def test_request_ids_are_released_despite_rollbacks_unless_the_outbox_has_them(self):
        def stored_after_grace():
            self.cluster.advance(GRACE_MS / 1000 + 60)
            with self.cluster._node.core.store.read() as view:
                return view.entries(view.tables.idempotency) // 2

        before = stored_after_grace()
        for order in range(3):
            with transaction.atomic():
                ship.using(delay=9_000).send(order)
            with rolled_back():
                ship.send(order)
        assert self.shipped() == [0, 1, 2]
        assert stored_after_grace() - before == (3 if settings().outbox else 1)

    def test_a_job_waits_for_the_transaction_of_any_database(self):
        with transaction.atomic("archive"):
            ship.send(1)
            assert self.shipped() == []
        with rolled_back("archive"):
            ship.send(2)
        with rolled_back(), transaction.atomic("archive"):
            ship.send(3)
        with transaction.atomic(), transaction.atomic("archive"):
            ship.send(4)
        assert self.shipped() == [1, 4]

    def test_a_coroutine_within_a_transaction_follows_it(self):
        with rolled_back():
            async_to_sync(ship.asend)(1)
        async_to_sync(ship.asend)(2)
        assert self.shipped() == [2]

    def test_a_payload_that_is_too_large_fails_before_the_commit(self):
        with transaction.atomic(), pytest.raises(InvalidField, match="payload: 4,200,"):
            add.enqueue("x" * 4_200_000)
        assert self.shipped() == []


@override_settings(RAFTSCHED={"OUTBOX": True})
class ThroughTheOutbox(AtTheCommit):
    def shipped(self):
        if not any(connection.in_atomic_block for connection in connections.all()):
            outbox.relay().hand_over()
        return super().shipped()

    def test_the_command_shows_retries_and_discards_rows(self):
        def command(*arguments):
            call_command("raftsched_outbox", *arguments, stdout=(output := io.StringIO()))
            return output.getvalue()

        for order in (1, 2, 3):
            ship.using(job_name="only").send(order)
        assert command().startswith("waiting: 3, the oldest for ")
        with self.assertLogs("raftsched", "ERROR"):
            outbox.relay().hand_over()
        first, second = outbox.relay().set_aside()
        assert f"set aside: 2\n  row {first.id}, ship, request id" in command("status")
        assert "set aside: 1" in command("discard", str(first.id))
        assert command("retry", str(second.id)).startswith("waiting: 1")
        with pytest.raises(CommandError, match="no row 99 of the outbox is set aside"):
            command("retry", "99")


class Handles(TransactionTestCase):
    def test_a_job_has_its_id_after_the_commit(self):
        cluster = self.enterContext(ClusterWithRoles(app))
        with transaction.atomic():
            sent = ship.send(1)
            with pytest.raises(NotSentYet):
                _ = sent.job_id
        assert [job.id for job in cluster.jobs()] == [sent.job_id]


class SendTimeout(SimpleTestCase):
    def test_the_setting_reaches_the_application(self):
        with mock.patch.dict(vars(app)), override_settings(RAFTSCHED={"SEND_TIMEOUT": 2.5}):
            apps.get_app_config("raftsched").ready()
            assert app.send_timeout.total_seconds() == 2.5


class InATestsTransaction(TestCase):
    databases = "__all__"

    def test_tasks_see_the_tests_rows_and_leave_its_transaction_open(self):
        cluster = self.enterContext(ClusterWithRoles(app))
        order = Order.objects.create()
        with self.captureOnCommitCallbacks(execute=True), transaction.atomic():
            ship.send(order.id)
        counted = count_orders.enqueue()
        cluster.run_until_idle()
        counted.refresh()
        assert (Order.objects.get().note, counted.return_value) == ("shipped", 1)

    async def test_a_coroutine_sees_the_rows_of_an_asynchronous_test(self):
        cluster = self.enterContext(ClusterWithRoles(app))
        order = await Order.objects.acreate()
        await ship_later.asend(order.id)
        await cluster.arun_until_idle()
        assert (await Order.objects.aget()).note == "shipped"

    def test_the_migration_matches_the_model(self):
        call_command("makemigrations", "raftsched", "--check", "--dry-run", stdout=io.StringIO())


class Settings(SimpleTestCase):
    def test_a_wrong_setting_is_named(self):
        for given, text in (
            ({"NODE": []}, r"RAFTSCHED\['NODE'\]: is not a known key; the keys are NODES, "),
            ({"NODES": "host:7101"}, r"RAFTSCHED\['NODES'\]: "),
            ({"CONCURRENCY": 0}, r"RAFTSCHED\['CONCURRENCY'\]: .*greater than 0"),
            ({"MAX_MEMORY": 512_000}, r"RAFTSCHED\['MAX_MEMORY'\]: .*512MiB"),
            ({"RELAY": {"pol": 1}}, r"RAFTSCHED\['RELAY'\]\['pol'\].*'poll'"),
            ({"OUTBOX": True, "OUTBOX_DATABASE": "main"}, "DATABASES has no 'main'"),
        ):
            with self.settings(RAFTSCHED=given), pytest.raises(ImproperlyConfigured, match=text):
                settings()
