"""What a commit does with its sends: their order among callbacks, their failures, and transactions in tests."""

import asyncio
import contextlib
import os
import warnings
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from unittest import mock

import pytest
from django.core.handlers.base import BaseHandler
from django.db import DatabaseError, IntegrityError, connection, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.test import TestCase, TransactionTestCase, override_settings
from django.test.utils import CaptureQueriesContext

from raftsched.client import CannotCallHere, DirectSender, NameTaken, NotSentYet
from raftsched.django import app, deferred, outbox
from tests.shop.models import Order
from tests.shop.roles import ClusterWithRoles
from tests.shop.tasks import ship

OUTBOX = {"OUTBOX": True}
taken = ship.using(job_name="taken")


@app.task
def charge(order: int) -> int:
    transaction.on_commit(partial(ship.send, order))
    with contextlib.suppress(ZeroDivisionError), transaction.atomic():
        ship.send(-1)
        transaction.on_commit(partial(ship.send, -2))
        fail()
    with transaction.atomic():
        sent = ship.send(order + 1)
    transaction.on_commit(partial(ship.send, order + 2))
    return sent.job_id


def fail():
    raise ZeroDivisionError


def execute(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)


@contextlib.contextmanager
def autocommit_off():
    transaction.set_autocommit(False)
    try:
        yield
    finally:
        transaction.rollback()
        transaction.set_autocommit(True)


class WithCluster:
    databases = "__all__"

    def setUp(self):
        self.cluster = self.enterContext(ClusterWithRoles(app))
        self.cluster.client.create("other", name="taken", queue="unserved")

    def shipped(self):
        return sorted(arguments["order"] for arguments in self.cluster.sent(ship))


class Commits(WithCluster, TransactionTestCase):
    def test_the_first_refusal_is_raised_after_all_jobs_and_callbacks_and_the_others_are_logged(self):
        called, refused = [], []

        @transaction.atomic
        def view():
            refused.append(taken.using(request_id="first").send(1))
            ship.send(2)
            taken.using(request_id="second").send(3)
            transaction.on_commit(lambda: called.append(True))

        with self.assertLogs("raftsched", "ERROR") as logs, pytest.raises(NameTaken) as raised:
            view()
        assert (self.shipped(), called) == ([2], [True])
        assert "committed, but the send of ship (request id first) failed. 1 more" in raised.value.__notes__[0]
        assert "ship (request id second): NameTaken" in logs.output[0]
        with pytest.raises(NotSentYet):
            _ = refused[0].job_id

    def test_a_failing_callback_drops_no_job_and_hides_no_refusal(self):
        @transaction.atomic
        def view():
            transaction.on_commit(fail)
            taken.send(1)
            ship.send(2)

        with self.assertLogs("raftsched", "ERROR") as logs, pytest.raises(ZeroDivisionError):
            view()
        assert self.shipped() == [2]
        assert "NameTaken" in logs.output[0]

    def test_all_jobs_are_delivered_together_at_the_place_of_the_first_send(self):
        seen = []
        with mock.patch.object(deferred, "deliver_together", wraps=deferred.deliver_together) as deliveries:
            with transaction.atomic():
                for order in (1, 2):
                    transaction.on_commit(lambda: seen.append(self.shipped()))
                    ship.send(order)
                    ship.send(order + 10)
                # Django scans all callbacks at each rollback to a savepoint, so one for each send would be quadratic.
                assert len(connection.run_on_commit) == 2 + 1
            assert deliveries.call_count == 1
        assert seen == [[], [1, 2, 11, 12]]

    def test_a_commit_that_fails_sends_nothing(self):
        @transaction.atomic
        def view():
            execute("CREATE TABLE line (id bigint REFERENCES shop_order (id) DEFERRABLE INITIALLY DEFERRED)")
            execute("INSERT INTO line VALUES (404)")
            ship.send(1)

        with pytest.raises(IntegrityError):
            view()
        ship.send(2)
        assert self.shipped() == [2]

    def test_a_job_follows_the_rows_after_a_failed_statement(self):
        """PostgreSQL rolls such a transaction back although Django commits it. SQLite commits it."""
        with transaction.atomic():
            ship.send(Order.objects.create(id=1).id)
            with contextlib.suppress(DatabaseError):
                execute("SELECT * FROM no_such_table")
        assert self.shipped() == [order.id for order in Order.objects.all()]

    def test_atomic_requests_cover_all_databases(self):
        def view(order):
            ship.send(order)
            transaction.set_rollback(order == 1, "default")
            transaction.set_rollback(order == 2, "archive")

        for one in connections.all():
            self.enterContext(mock.patch.dict(one.settings_dict, ATOMIC_REQUESTS=True))
        for order in (1, 2, 3):
            BaseHandler().make_view_atomic(view)(order)
        assert self.shipped() == [3]

    def test_a_coroutine_that_outlives_the_block_sends_at_once(self):
        with asyncio.Runner() as runner:
            with transaction.atomic():
                runner.run(asyncio.sleep(0))
            runner.run(asyncio.to_thread(ship.send, 1))
        assert self.shipped() == [1]


class Refusals(WithCluster, TransactionTestCase):
    def test_with_autocommit_off_a_send_needs_an_atomic_block(self):
        with autocommit_off():
            for send in (ship.send, lambda order: asyncio.run(ship.asend(order))):
                with pytest.raises(CannotCallHere, match="autocommit is off for the database 'default'"):
                    send(1)
            ship.using(sender=DirectSender()).send(2)
            with transaction.atomic():
                ship.send(3)
            assert self.shipped() == [2]
            transaction.commit()
            assert self.shipped() == [2, 3]

    @override_settings(RAFTSCHED=OUTBOX)
    def test_with_autocommit_off_the_outbox_needs_no_atomic_block(self):
        with autocommit_off():
            for order, end in ((1, transaction.rollback), (2, transaction.commit)):
                ship.send(order)
                asyncio.run(ship.asend(order + 10))
                end()
        outbox.relay().hand_over()
        assert self.shipped() == [2, 12]

    def test_autocommit_off_in_the_settings_counts_before_the_first_query(self):
        with mock.patch.dict(connection.settings_dict, AUTOCOMMIT=False), ThreadPoolExecutor(1) as new_thread:
            with pytest.raises(CannotCallHere, match="autocommit is off for the database 'default'"):
                new_thread.submit(ship.send, 1).result()
            with autocommit_off():
                with transaction.atomic():
                    asyncio.run(asyncio.to_thread(ship.send, 2))
                transaction.commit()
        assert self.shipped() == [2]

    def test_with_autocommit_off_in_the_settings_an_idle_connection_holds_no_other_thread_up(self):
        def request():
            with transaction.atomic():
                ship.send(1)
            transaction.commit()
            transaction.set_autocommit(True)
            # PostgreSQL cannot drop the test's database while this thread's connection is open.
            connection.close()

        with mock.patch.dict(connection.settings_dict, AUTOCOMMIT=False), autocommit_off():
            asyncio.run(asyncio.to_thread(request))
        assert self.shipped() == [1]

    def test_a_manual_transaction_that_was_closed_within_a_block_sends_nothing(self):
        def request():
            transaction.set_autocommit(False)
            with transaction.atomic():
                # SQLite's own `close` spares a database in memory.
                BaseDatabaseWrapper.close(connections["default"])
                ship.send(1)

        with ThreadPoolExecutor(1) as new_thread, pytest.raises(CannotCallHere):
            new_thread.submit(request).result()
        assert self.shipped() == []

    def test_manual_transactions_leave_no_callbacks_behind(self):
        with autocommit_off():
            with transaction.atomic():
                ship.send(1)
            transaction.commit()
            assert (self.shipped(), connection.run_on_commit) == ([1], [])

    def test_jobs_follow_a_manual_transaction_that_outlasts_a_failed_commit(self):
        for order, end in ((1, transaction.rollback), (2, transaction.commit)):
            with autocommit_off():
                Order.objects.create(id=order)
                with transaction.atomic():
                    ship.send(order)
                locked = DatabaseError("database is locked")
                with mock.patch.object(connection, "_commit", side_effect=locked), pytest.raises(DatabaseError):
                    transaction.commit()
                assert self.shipped() == []
                end()
        assert self.shipped() == [order.id for order in Order.objects.all()] == [2]

    def test_a_transaction_that_sql_began_is_refused(self):
        execute("BEGIN")
        self.addCleanup(execute, "ROLLBACK")
        with pytest.raises(CannotCallHere, match="that Django did not begin"):
            ship.send(1)


class Forks(TransactionTestCase):
    def test_a_child_cannot_wait_for_its_parents_commit(self):
        # Python 3.12 warns of a fork in a process with threads.
        with transaction.atomic(), warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            if not (pid := os.fork()):
                try:
                    ship.send(1)
                except CannotCallHere as error:
                    os._exit(0 if "forked inside a transaction" in str(error) else 1)
                finally:
                    os._exit(1)
        assert os.waitpid(pid, 0)[1] == 0


@override_settings(RAFTSCHED=OUTBOX)
class OutboxAndAnotherDatabase(TransactionTestCase):
    databases = "__all__"

    def counts(self):
        backlog = outbox.relay().backlog()
        return backlog.waiting, backlog.set_aside

    def test_rows_are_part_of_the_last_commit_if_that_is_the_outboxs(self):
        with CaptureQueriesContext(connection) as queries, transaction.atomic(), transaction.atomic("archive"):
            ship.send(1)
            ship.send(2)
        assert [query["sql"].split()[0] for query in queries] == ["BEGIN", "INSERT", "COMMIT"]
        assert self.counts() == (2, 0)

    def test_between_the_two_commits_a_row_is_set_aside(self):
        for is_rolled_back, counts in ((True, (0, 0)), (False, (1, 0))):
            with transaction.atomic("archive"):
                with transaction.atomic():
                    ship.send(1)
                assert self.counts() == (0, 1)
                transaction.set_rollback(is_rolled_back, "archive")
            assert self.counts() == counts

    def test_rows_that_cannot_be_written_roll_the_transaction_back(self):
        @transaction.atomic
        @transaction.atomic("archive")
        def view():
            Order.objects.create()
            ship.send(1)

        def miss_the_table(execute, statement, *arguments):
            return execute(statement.replace("raftsched_outbox", "missing"), *arguments)

        with pytest.raises(DatabaseError), connection.execute_wrapper(miss_the_table):
            view()
        assert (Order.objects.count(), self.counts()) == (0, (0, 0))


class InATestCase(WithCluster, TestCase):
    def setUp(self):
        super().setUp()
        # The task `charge` sends jobs.
        self.cluster.tasks_token = self.cluster.tokens.editor

    def test_jobs_wait_for_the_captured_callbacks(self):
        with transaction.atomic():
            ship.send(1)
        with self.captureOnCommitCallbacks() as callbacks, transaction.atomic():
            taken.send(2)
            ship.send(3)
            savepoint_id = transaction.get_connection().savepoint()
            ship.send(4)
            transaction.savepoint_rollback(savepoint_id)
        assert self.shipped() == []
        with pytest.raises(NameTaken):
            callbacks[0]()
        for callback in callbacks:
            callback()
        assert self.shipped() == [3]

    def test_callbacks_may_be_captured_inside_a_block(self):
        with transaction.atomic():
            for order in (1, 2):
                with self.captureOnCommitCallbacks(execute=True):
                    ship.send(order)
                assert self.shipped()[-1] == order

    @override_settings(RAFTSCHED=OUTBOX)
    def test_the_outbox_needs_no_capture(self):
        with transaction.atomic("archive"), transaction.atomic():
            ship.send(1)
        assert outbox.relay().hand_over() == 1

    def test_the_transactions_of_a_task_commit_as_in_production(self):
        transaction.on_commit(fail)
        sent = charge.send(1)
        with self.captureOnCommitCallbacks() as callbacks:
            self.cluster.run_until_idle()
        assert (self.shipped(), callbacks) == ([1, 2, 3], [])
        assert ship.arguments(self.cluster.client.get(sent.result()).payload) == {"order": 2}

    async def test_the_transactions_of_a_task_commit_in_an_asynchronous_test(self):
        await charge.asend(1)
        await self.cluster.arun_until_idle()
        assert self.shipped() == [1, 2, 3]
