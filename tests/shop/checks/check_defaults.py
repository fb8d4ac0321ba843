"""The setting DEFAULTS gives a project the defaults of `App`, also for tasks that were defined earlier."""

import contextlib
from datetime import date
from unittest import mock

import pytest
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.test import TransactionTestCase, override_settings

from raftsched import current_context
from raftsched.django import app
from raftsched.testing import LocalCluster
from tests.shop.tasks import task as django_task


def keeps_types() -> bool:
    return isinstance(current_context().step("day", lambda: date(2030, 1, 7)), date)


is_strict = app.task(name="is_strict")(keeps_types)


@django_task
def is_strict_too() -> bool:
    return keeps_types()


@contextlib.contextmanager
def defaults(name):
    with (
        mock.patch.dict(vars(app)),
        mock.patch.dict(vars(app._handlers), _wrapped={}),
        override_settings(RAFTSCHED={"DEFAULTS": name}),
    ):
        apps.get_app_config("raftsched").ready()
        yield


class Defaults(TransactionTestCase):
    def test_both_kinds_of_task_get_long_retries_and_are_strict(self):
        for name, attempts, strict in (("App", 10, True), ("Worker", 3, False)):
            with defaults(name), LocalCluster(app) as cluster:
                is_strict.send()
                is_strict_too.enqueue()
                ran = cluster.run_until_idle()
                assert [one.json() for one in ran] == [strict] * 2
                assert [cluster.client.get(one.job_id).retry.max_attempts for one in ran] == [attempts] * 2

    def test_a_transaction_may_be_repeated_under_the_other_defaults(self):
        for order in (("Worker", "App"), ("App", "Worker")):
            with LocalCluster() as cluster:
                ids = []
                for name in order:
                    with defaults(name), transaction.atomic():
                        sent = [is_strict.using(request_id=f"id{key}", key=key).send() for key in (None, "ada")]
                    ids.append([one.job_id for one in sent])
                assert ids == [[job.id for job in cluster.jobs()]] * 2

    def test_another_value_is_refused(self):
        with pytest.raises(ImproperlyConfigured, match=r"DEFAULTS.*'App' or 'Worker'"), defaults("long"):
            pass
