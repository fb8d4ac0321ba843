"""A role that cannot register schedules is an error only for an application that has some."""

import asyncio
import logging
from functools import partial

import pytest

from raftsched.client import JobSpec, Role, Worker
from raftsched.client.tasks.schedules import Registrar, keep_registered
from tests.shop.roles import ClusterWithRoles
from tests.waiting import DEADLINE_S


@pytest.mark.parametrize(
    ("schedule", "level"), [(None, "DEBUG"), (JobSpec("shop.mail", name="shop.mail", cron="0 3 * * *"), "ERROR")]
)
def test_a_denied_round_is_an_error_only_with_schedules(
    caplog: pytest.LogCaptureFixture, schedule: JobSpec | None, level: str
) -> None:
    app, registrar = Worker(), Registrar({"shop.mail": schedule}, "shop", is_unique=True)

    @app.task(name="shop.mail")
    def mail() -> None: ...

    with ClusterWithRoles(app) as cluster, caplog.at_level(logging.DEBUG, "raftsched"):
        app.token = cluster.tokens.worker
        run_round = partial(registrar.run_round, session=1)
        asyncio.run(asyncio.wait_for(keep_registered(registrar, lambda: app._acall(run_round)), DEADLINE_S))
    (record,) = [one for one in caplog.records if "not registered" in one.message]
    assert record.levelname == level
    assert "call needs the role editor" in record.message


def test_an_editor_of_another_namespace_may_register_no_schedules() -> None:
    """The chart's hook does this for workers whose application leaves the namespace to their token."""
    app = Worker()

    @app.task(name="shop.mail")
    def mail() -> None: ...

    with ClusterWithRoles(app) as cluster:
        app.token = cluster.client.create_token("bank", role=Role.EDITOR, namespace="bank").token
        assert app.register_schedules() == []
