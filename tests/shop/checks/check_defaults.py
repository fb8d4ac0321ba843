"""Both kinds of task have the defaults of `App`, without any setting."""

from datetime import date

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.test import TransactionTestCase, override_settings

from raftsched import current_context
from raftsched.django import app
from raftsched.django.settings import settings
from raftsched.testing import LocalCluster
from tests.shop.tasks import task as django_task


def keeps_types() -> bool:
    return isinstance(current_context().step("day", lambda: date(2030, 1, 7)), date)


has_types = app.task(name="has_types")(keeps_types)


@django_task
def has_types_too() -> bool:
    return keeps_types()


class Defaults(TransactionTestCase):
    def test_both_kinds_of_task_get_long_retries_and_keep_the_types_of_steps(self):
        with LocalCluster(app) as cluster:
            has_types.send()
            has_types_too.enqueue()
            ran = cluster.run_until_idle()
            assert [one.json() for one in ran] == [True] * 2
            assert [cluster.client.get(one.job_id).retry.max_attempts for one in ran] == [10] * 2

    def test_the_key_defaults_is_refused_only_if_it_asks_for_other_defaults(self):
        with override_settings(RAFTSCHED={"DEFAULTS": "App", "NAMESPACE": "shop"}):
            assert settings().namespace == "shop"
        with (
            override_settings(RAFTSCHED={"DEFAULTS": "Worker"}),
            pytest.raises(ImproperlyConfigured, match=r"\['DEFAULTS'\]: remove this key.*max_attempts=3"),
        ):
            settings()
