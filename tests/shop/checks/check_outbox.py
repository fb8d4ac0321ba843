"""The outbox's table in Django: its relay, its checks of jobs and settings, and rows that no relay serves."""

import io
import threading
import uuid
from unittest import mock

import pytest
from django.core.management import call_command
from django.db import InternalError, connections, transaction
from django.test import SimpleTestCase, TransactionTestCase, override_settings

from raftsched.client import InvalidField
from raftsched.client.tasks.sending import Outgoing
from raftsched.django import app, outbox
from raftsched.django.models import OutboxRow
from raftsched.django.stranded_rows import warn_of_stranded_rows, watching_for_stranded_rows
from raftsched.outbox import Relay
from tests.shop.tasks import ship
from tests.unit.outbox.contract import RelayContract
from tests.waiting import until


@override_settings(RAFTSCHED={"OUTBOX": True})
class DjangosTable(RelayContract, TransactionTestCase):
    app = app

    def write(self, *specs, request_id=None):
        app.sender.send(Outgoing(specs, request_id or uuid.uuid4().hex, app))

    def change(self, *changes):
        for change in changes:
            change.submit(app.sender)

    def relay(self, **timing) -> Relay:
        with self.settings(RAFTSCHED={"OUTBOX": True, "RELAY": timing}):
            return outbox.relay()

    def test_run_outlasts_a_database_that_is_read_only(self):
        stop, failures = threading.Event(), [InternalError("cannot execute UPDATE in a read-only transaction")]

        def fail_once(execute, statement, *arguments):
            if statement.startswith("UPDATE") and failures:
                raise failures.pop()
            if statement.startswith("DELETE"):
                stop.set()
            return execute(statement, *arguments)

        ship.send(1)
        with connections["default"].execute_wrapper(fail_once), self.assertLogs("raftsched", "WARNING"):
            self.relay(poll=0.01).run(stop)
        assert self.cluster.sent(ship) == [{"order": 1}]

    def test_a_relay_and_the_command_commit_although_the_settings_turn_autocommit_off(self):
        connection, stop = connections["default"], threading.Event()
        connection.ensure_connection()
        self.enterContext(mock.patch.dict(connection.settings_dict, AUTOCOMMIT=False))
        self.addCleanup(transaction.set_autocommit, True)
        self.addCleanup(transaction.rollback)
        ship.send(1)
        ship.send(2)
        row_id = outbox.all_rows().first().id
        outbox.all_rows().filter(id=row_id).update(due_ms=None)

        def stop_at_delete(execute, statement, *arguments):
            if statement.startswith("DELETE"):
                stop.set()
            return execute(statement, *arguments)

        transaction.set_autocommit(False)
        with connection.execute_wrapper(stop_at_delete):
            self.relay(poll=0.01).run(stop)
        transaction.rollback()
        assert outbox.all_rows().count() == 1
        transaction.rollback()
        transaction.set_autocommit(False)
        call_command("raftsched_outbox", "discard", row_id, stdout=io.StringIO())
        transaction.rollback()
        assert outbox.all_rows().count() == 0


class InvalidNames(TransactionTestCase):
    def test_a_send_that_waits_for_the_commit_raises_at_once(self):
        for is_outbox in (False, True):
            with (
                self.settings(RAFTSCHED={"OUTBOX": is_outbox}),
                transaction.atomic(),
                pytest.raises(InvalidField, match=r"^queue: "),
            ):
                ship.using(queue="Mail").send(1)


class StrandedRows(TransactionTestCase):
    databases = "__all__"

    def setUp(self):
        with self.settings(RAFTSCHED={"OUTBOX": True, "OUTBOX_DATABASE": "archive"}):
            ship.send(1)

    def test_rows_are_reported_after_a_change_of_the_settings(self):
        for setting in ({}, {"OUTBOX": True}):
            with (
                self.settings(RAFTSCHED=setting),
                self.assertLogs("raftsched", "WARNING") as logs,
                watching_for_stranded_rows(),
            ):
                until(lambda: logs.records, "the rows are reported")
            assert "raftsched_outbox --database archive relay" in logs.output[0]
        call_command("raftsched_outbox", "--database", "archive", stdout=(output := io.StringIO()))
        assert output.getvalue().startswith("waiting: 1")

    def test_the_served_outbox_and_its_replica_are_not_reported(self):
        with self.settings(RAFTSCHED={"OUTBOX": True, "OUTBOX_DATABASE": "archive"}), self.assertNoLogs("raftsched"):
            warn_of_stranded_rows()
            outbox.all_rows().get().save(using="default")
            warn_of_stranded_rows()


class SqliteCheck(SimpleTestCase):
    def test_deferred_transactions_beside_a_relay_get_a_warning(self):
        for is_outbox, options, expected in (
            (True, {}, ["raftsched.W002"]),
            (True, {"transaction_mode": "immediate"}, []),
            (False, {}, []),
        ):
            with (
                self.settings(RAFTSCHED={"OUTBOX": is_outbox}),
                mock.patch.dict(connections["default"].settings_dict, NAME="shop.sqlite3", OPTIONS=options),
            ):
                assert [message.id for message in OutboxRow.check()] == expected
