"""The checks of Django's outbox that need a database server. tests/cluster/test_django_transactions.py runs them."""

import contextlib
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from django.db import connection, connections, transaction
from django.test import TransactionTestCase, override_settings

from raftsched.client import JobSpec
from raftsched.django import app, outbox
from raftsched.django.sending import deferred_job
from tests.shop.checks import check_outbox
from tests.shop.roles import ClusterWithRoles
from tests.shop.tasks import ship
from tests.unit.outbox.contract import EMPTY
from tests.unit.outbox.server_contract import LEVELS, ServerContract, mails


class Connections:
    vendor = connection.vendor

    @contextlib.contextmanager
    def open_transaction(self, *specs):
        # Each thread has a connection of its own.
        with ThreadPoolExecutor(1) as thread:
            stack = contextlib.ExitStack()
            stack.callback(connections.close_all)
            try:
                thread.submit(stack.enter_context, transaction.atomic()).result()
                thread.submit(self.write, *specs).result()
                yield
            finally:
                thread.submit(stack.close).result()

    def after_writes(self, call):
        def wrapper(execute, statement, *arguments):
            result = execute(statement, *arguments)
            if statement.startswith(("UPDATE", "DELETE")):
                call()
            return result

        return connection.execute_wrapper(wrapper)

    def use_isolation(self, level):
        # PostgreSQL's driver numbers the levels.
        option = level if self.vendor == "mysql" else 1 + LEVELS.index(level)
        self.addCleanup(connection.close)
        self.enterContext(mock.patch.dict(connection.settings_dict["OPTIONS"], isolation_level=option))
        connection.close()

    def execute(self, statement):
        with connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else []


class OnAServer(Connections, ServerContract, check_outbox.DjangosTable):
    def test_a_waiting_job_is_found_only_by_its_exact_request_id(self):
        self.write(JobSpec("mail"), request_id="order-a")
        assert [bool(deferred_job(one)) for one in ("order-a", "ORDER-A", "order-ä")] == [True, False, False]


@override_settings(RAFTSCHED={"OUTBOX": True})
class TwoDatabases(Connections, TransactionTestCase):
    databases = "__all__"
    write = check_outbox.DjangosTable.write

    def test_a_send_in_two_databases_does_not_wait_for_another_transaction(self):
        self.enterContext(ClusterWithRoles(app))
        self.use_isolation("REPEATABLE READ")
        for is_committed in (False, True):
            with contextlib.ExitStack() as other, transaction.atomic(using="archive"):
                with transaction.atomic():
                    ship.send(1)
                other.enter_context(self.open_transaction(*mails(1)))
                transaction.set_rollback(not is_committed, using="archive")
            assert (outbox.relay().hand_over(), outbox.relay().backlog()) == (1 + is_committed, EMPTY)
