"""The change of a named schedule waits for the commit, in order with the transaction's other calls."""

from datetime import UTC, datetime, timedelta

import pytest
from asgiref.sync import async_to_sync
from django.db import transaction
from django.test import TransactionTestCase, override_settings

from raftsched.client import InvalidField
from raftsched.django import app, outbox, sending
from raftsched.testing import LocalCluster
from tests.shop.checks.check_signals import rolled_back

HOUR = timedelta(hours=1)

digests: list[int] = []


@app.task
def digest(user: int) -> None:
    digests.append(user)


class NamedSchedules(TransactionTestCase):
    databases = "__all__"

    def setUp(self):
        digests.clear()
        self.cluster = self.enterContext(LocalCluster(app))
        self.hourly = digest.recurring("ada", every=HOUR)

    def test_only_committed_changes_apply_and_in_their_order(self):
        with transaction.atomic():
            digest.send(0)
            self.hourly.schedule(1)
            digest.unschedule("ada")
            async_to_sync(self.hourly.aschedule)(2)
            with rolled_back():
                self.hourly.schedule(3)
            with pytest.raises(InvalidField, match="cron"):
                digest.recurring("ada", cron="61 * * * *").schedule(4)
            now = datetime.now(UTC)
            for timing in ({"cron": "@daily"}, {"every": HOUR}):
                with pytest.raises(InvalidField, match="end: not later than the start"):
                    digest.recurring("ada", start=now + HOUR, end=now, **timing).schedule(5)
            assert not self.cluster.jobs(digest)
        with rolled_back():
            async_to_sync(digest.aunschedule)("ada")
        assert [job.name for job in self.cluster.jobs(digest)] == ["", self.hourly.job_name, self.hourly.job_name]
        self.cluster.advance(HOUR)
        assert digests == [0, 2]

    @override_settings(RAFTSCHED={"OUTBOX": True})
    def test_the_outbox_carries_the_committed_changes_in_their_order(self):
        with transaction.atomic():
            self.hourly.schedule(1)
            async_to_sync(digest.aunschedule)("ada")
            self.hourly.schedule(2)
            with rolled_back():
                self.hourly.schedule(3)
            assert digest.recurring("bob", every=HOUR).schedule(4) == self.cluster.now + HOUR
            assert not outbox.all_rows().exists(), "the rows get their ids when the transaction holds all its locks"
        with rolled_back():
            digest.unschedule("ada")
        digest.unschedule("bob")
        assert not self.cluster.jobs(digest)
        assert outbox.relay().hand_over() == 5
        self.cluster.advance(HOUR)
        assert digests == [2]

    def test_the_lack_of_the_outbox_is_logged_once(self):
        sending._warn_of_order.cache_clear()
        with self.assertLogs("raftsched", "WARNING") as logs, transaction.atomic():
            self.hourly.schedule(1)
            assert digest.pause("ada") is None
        assert (len(logs.records), [one.paused for one in digest.schedules()]) == (1, [True])
