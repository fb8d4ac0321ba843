"""Django and django-celery-beat. test_others.py runs this file, because a process can set Django up only once."""

from types import SimpleNamespace
from unittest import mock

import django
from celery import Celery
from django.conf import settings
from django.db import connection, transaction
from django.test import TestCase, TransactionTestCase
from django.test.runner import DiscoverRunner

from raftsched.celery.internals import BeatService
from raftsched.common.installation import NotInstalled
from raftsched.django import transactions


class OutsideTestCase(TransactionTestCase):
    def test_a_connection_lists_its_blocks_and_callbacks(self) -> None:
        with transaction.atomic():
            transaction.on_commit(int, robust=True)
            (block,) = connection.atomic_blocks
            assert (block._from_testcase, connection.commit_on_exit) == (False, True)
            assert connection.run_on_commit == [(set(), int, True)]
            transaction.set_rollback(True)
            assert (connection.needs_rollback, connection.closed_in_transaction) == (True, False)
        assert connection.atomic_blocks == connection.run_on_commit == []

    def test_a_block_in_a_manual_transaction_does_not_commit(self) -> None:
        transaction.set_autocommit(False)
        self.addCleanup(transaction.set_autocommit, True)
        self.addCleanup(transaction.rollback)
        with transaction.atomic():
            assert not connection.commit_on_exit

    def test_only_a_block_passes_the_flag_when_it_turns_autocommit_off(self) -> None:
        with mock.patch.object(connection, "set_autocommit", wraps=connection.set_autocommit) as set_autocommit:
            transaction.atomic()(int)()
        assert set_autocommit.call_args_list[0] == mock.call(False, force_begin_transaction_with_broken_autocommit=True)

    def test_the_function_for_a_savepoint_calls_the_method_that_we_wrap(self) -> None:
        create = transaction.savepoint_create if django.VERSION >= (6, 1) else transaction.savepoint
        with mock.patch.object(connection, "savepoint", return_value="s1"):
            assert create() == "s1"

    def test_a_django_without_these_names_is_refused(self) -> None:
        with mock.patch.object(transaction.Atomic, "__init__", return_value=None):
            self.assertRaisesRegex(NotInstalled, "has no _from_testcase: pip install 'django", transactions.install)  # noqa: PT027


class InTestCase(TestCase):
    def test_its_blocks_are_flagged(self) -> None:
        assert [block._from_testcase for block in connection.atomic_blocks] == [True, True]


class DatabaseBeat(TransactionTestCase):
    def test_a_run_that_is_taken_back_is_not_saved(self) -> None:
        """The scheduler keeps the unsaved runs in `_dirty`."""
        from django_celery_beat.schedulers import DatabaseScheduler

        app = Celery(broker="memory://")
        app.conf.update(beat_schedule={"hourly": {"task": "idle", "schedule": 3_600}}, result_expires=None)
        scheduler = DatabaseScheduler(app)
        for is_taken_back, saved_runs in ((True, 0), (False, 1)):
            scheduler.reserve(entry := scheduler.schedule["hourly"])
            if is_taken_back:
                BeatService(SimpleNamespace(app=app, scheduler=scheduler)).take_back(entry)
            with mock.patch.object(DatabaseScheduler.Entry, "save") as save:
                scheduler.sync()
            assert save.call_count == saved_runs


if __name__ == "__main__":
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        INSTALLED_APPS=["django_celery_beat"],
        MIGRATION_MODULES={"django_celery_beat": None},
        TIME_ZONE="UTC",
    )
    django.setup()
    raise SystemExit(DiscoverRunner(verbosity=0).run_tests(["__main__"]))
