"""A project's schedules have an application and a time zone."""

import contextlib
from datetime import timedelta
from unittest import mock

import pytest
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.test import SimpleTestCase, override_settings

from raftsched.client import InvalidField, JobState, Worker
from raftsched.django import app
from raftsched.django.settings import settings
from raftsched.testing import LocalCluster
from tests.shop.checks.check_named_schedules import digest


@contextlib.contextmanager
def release(*scheduled, cron="0 3 * * *", **keys):
    """Configures the project with these keys of RAFTSCHED, and with further tasks that have this `cron`."""
    other = Worker()
    for name in scheduled:
        other.task(name=name, cron=cron)(lambda: None)
    with mock.patch.dict(vars(app)), mock.patch.dict(app._tasks, other.tasks), override_settings(RAFTSCHED=keys):
        apps.get_app_config("raftsched").ready()
        yield


class Schedules(SimpleTestCase):
    def setUp(self):
        self.cluster = self.enterContext(LocalCluster())

    def deploy(self, *scheduled, **keys):
        with release(*scheduled, **keys):
            app.register_schedules()
        return {job.name: job.time_zone for job in self.cluster.jobs() if job.state is JobState.SCHEDULED}

    def test_a_moved_task_leaves_no_schedule_behind(self):
        assert app.application == "tests"
        self.deploy("tests.shop.tasks.clean")
        assert self.deploy("tests.shop.upkeep.clean").keys() == {"tests.shop.upkeep.clean"}

    def test_only_a_chosen_name_removes_the_schedules_of_an_app_that_is_not_installed(self):
        self.deploy("blog.tasks.clean")
        with self.assertLogs("raftsched", "WARNING"):
            assert self.deploy().keys() == {"blog.tasks.clean"}
        self.deploy("blog.tasks.clean", APPLICATION="shop")
        assert self.deploy(APPLICATION="shop") == {}

    @override_settings(TIME_ZONE="Europe/Berlin")
    def test_a_cron_is_refused_until_a_zone_is_chosen(self):
        for zone in ("UTC", "Europe/Berlin"):
            assert self.deploy("tests.shop.tasks.clean", TIME_ZONE=zone) == {"tests.shop.tasks.clean": zone}
        refusal = r"has none: give it a time_zone, or set RAFTSCHED\['TIME_ZONE'\] to 'Europe/Berlin' or to 'UTC'"
        # A module of models may declare its tasks before the app is ready.
        with pytest.raises(InvalidField, match=refusal), release("early"):
            pass
        with release():
            with pytest.raises(InvalidField, match=refusal):
                app.task(name="late", cron="0 9 * * *")(lambda: None)
            assert "late" not in app.tasks
            with pytest.raises(InvalidField, match=refusal):
                digest.recurring("ada", cron="0 9 * * *").schedule(1)
            assert digest.recurring("ada", cron="0 9 * * *", time_zone="UTC").schedule(1).hour == 9

    @override_settings(TIME_ZONE="Europe/Berlin")
    def test_an_interval_in_a_cron_expression_needs_no_zone_and_gets_none(self):
        with release("poll", cron="@every 1h", TIME_ZONE="Europe/Berlin"):
            app.register_schedules()
            digest.recurring("ada", cron="rate(1 hour)").schedule(1)
        assert [job.every for job in self.cluster.jobs()] == [timedelta(hours=1)] * 2
        with release("poll", cron="@every 1h"):
            assert app.tasks["poll"].schedule.time_zone == ""

    def test_an_invalid_key_is_named(self):
        for key, value in (("APPLICATION", "My Site"), ("TIME_ZONE", "Berlin"), ("TIME_ZONE", "Europe")):
            with override_settings(RAFTSCHED={key: value}), pytest.raises(ImproperlyConfigured, match=key):
                settings()
