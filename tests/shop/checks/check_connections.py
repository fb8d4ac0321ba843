"""An attempt waits out a database outage, but not wrong settings, and touches no database that its task does not."""

import logging
import tempfile
from datetime import timedelta
from unittest import mock

from django.db import OperationalError, connection, connections
from django.db.utils import load_backend
from django.test import TransactionTestCase

from raftsched import RetryPolicy
from raftsched.django import app
from raftsched.django import connections as middleware
from tests.shop.roles import ClusterWithRoles
from tests.shop.tasks import add

mails = []


@app.task(retry=RetryPolicy(max_attempts=3))
def mail_and_query() -> None:
    mails.append("sent")
    connections["archive"].cursor().execute("SELECT 1")


class Connections(TransactionTestCase):
    databases = "__all__"

    def setUp(self):
        self.cluster = self.enterContext(ClusterWithRoles(app, raise_errors=False))
        self.empty_directory = self.enterContext(tempfile.TemporaryDirectory())
        self.archive = connections["archive"]
        self.addCleanup(connections.__setitem__, "archive", self.archive)
        self.enterContext(mock.patch.dict(middleware._outages))
        logging.disable()
        self.addCleanup(logging.disable, logging.NOTSET)
        mails.clear()

    def replace_archive(self, engine, **keys):
        keys = {**self.archive.settings_dict, "OPTIONS": {}, **keys}
        connections["archive"] = load_backend(f"django.db.backends.{engine}").DatabaseWrapper(keys, "archive")

    def begin_outage(self):
        self.replace_archive("postgresql", NAME="archive", HOST=self.empty_directory)
        mail_and_query.send()
        ran = self.cluster.advance(10)
        assert [one.snoozed for one in ran] == [True] * 6

    def assert_three_failures(self):
        ran = self.cluster.advance(timedelta(minutes=1))
        assert [type(one.error) for one in ran] == [OperationalError] * 3
        assert len([*self.cluster.client.dead_letters()]) == 1

    def test_a_wrong_file_is_no_outage(self):
        self.replace_archive("sqlite3", NAME=f"{self.empty_directory}/misspelt/archive")
        mail_and_query.send()
        self.assert_three_failures()

    def test_a_snoozed_task_is_called_again_only_when_its_database_is_back(self):
        self.begin_outage()
        add.enqueue(1)
        assert ([one.result for one in self.cluster.run_until_idle()], mails) == ([b"1"], ["sent"])
        connections["archive"] = self.archive
        (ran,) = self.cluster.advance(2)
        assert (ran.attempt, ran.error, ran.snoozed, mails) == (1, None, False, ["sent"] * 2)

    def test_an_outage_that_never_ends_makes_a_dead_letter(self):
        self.begin_outage()
        middleware._outages["archive"].began_s -= middleware.MAX_OUTAGE_S
        self.assert_three_failures()

    def test_a_proxy_that_accepts_connections_and_fails_queries_does_not_end_an_outage(self):
        self.begin_outage()
        outage = middleware._outages["archive"]
        self.replace_archive("sqlite3", NAME=f"{self.empty_directory}/archive")
        with mock.patch.multiple(connections["archive"], vendor="postgresql", is_usable=lambda: False):
            assert ([one.snoozed for one in self.cluster.advance(4)], mails) == ([True] * 2, ["sent"])
            assert outage is middleware._outages["archive"]

    def test_a_pool_does_not_hide_why_it_cannot_connect(self):
        self.replace_archive("postgresql", NAME="archive", HOST=self.empty_directory)
        pool = mock.Mock(**{"getconn.side_effect": connections["archive"].Database.OperationalError("timed out")})
        with mock.patch.object(type(connections["archive"]), "pool", pool):
            assert self.empty_directory in str(middleware._reconnect(connections["archive"]))

    def test_an_outage_of_long_ago_does_not_shorten_the_next(self):
        self.begin_outage()
        outage = middleware._outages["archive"]
        outage.began_s = outage.last_seen_s = outage.began_s - middleware.MAX_OUTAGE_S
        assert [one.snoozed for one in self.cluster.advance(2)] == [True]

    def test_a_task_without_queries_runs_while_an_open_connection_is_blocked(self):
        """pytest-django blocks `ensure_connection` in a test without `db`, and earlier tests leave connections open."""
        connection.ensure_connection()
        for max_age in (0, None):
            add.enqueue(1)
            with (
                mock.patch.dict(connection.settings_dict, CONN_MAX_AGE=max_age),
                mock.patch.object(connections["default"], "ensure_connection", side_effect=RuntimeError),
            ):
                assert self.cluster.run_one().error is None
