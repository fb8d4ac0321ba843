"""The role application, and the health problem about schedules that a worker could not register."""

import asyncio
from typing import Any

import pytest

from raftsched.api.apply.schedule_reports import SCHEDULES_MAX
from raftsched.api.health.problems import MAX_PER_KIND
from raftsched.api.health.schedules import schedule_problems
from raftsched.client import AccessMode, Calendar, Client, JobSpec, Role
from raftsched.client.errors import InvalidField, PermissionDenied, RaftschedError
from raftsched.client.tasks import schedules
from raftsched.client.tasks.schedules import Registrar
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model import grants
from raftsched.state.results import SessionOpened
from raftsched.store.jobs import dormancy
from raftsched.v1.access_pb2 import ROLE_EDITOR, Grant
from raftsched.v1.cluster_pb2 import HealthProblem
from tests.unit.api.access.support import Teams
from tests.waiting import eventually


def registrar(*names: str, **settings: Any) -> Registrar:
    specs = {name: JobSpec(name, name=name, **{"cron": "0 9 * * *"} | settings) for name in names or ["mail.report"]}
    return Registrar(specs, "mail", is_unique=True)


def open_session(teams: Teams, namespace: str = "shop") -> int:
    opening = {"worker": "w1", "queues": ["default"], "ttl_ms": 60_000, "namespace": namespace}
    session = teams.api.core.apply_as(SessionOpened, Command(open_session=opening)).session
    teams.api.core.machine.commit()
    return session


def problems(teams: Teams) -> list[HealthProblem]:
    teams.api.core.machine.commit()
    with teams.api.core.store.read() as view:
        return schedule_problems(view)[0]


async def refused(teams: Teams, one: Registrar, client: Client, namespace: str = "shop") -> int:
    """Runs a new worker's round, which must fail, and returns the worker's session."""
    with pytest.raises(RaftschedError):
        await one.run_round(client, session := open_session(teams, namespace))
    return session


def test_the_sdk_knows_which_roles_may_edit() -> None:
    editing = {grants.role_name(role) for role in grants.ROLES if grants.has_role(Grant(role=role), ROLE_EDITOR)}
    assert {role.lower() for role in schedules._EDITING_ROLES} == editing


async def test_a_namespace_admin_gives_the_role_with_a_workers_streams(teams: Teams) -> None:
    admin = await teams.client(Role.ADMIN)
    grant = (await admin.create_token("app", Role.APPLICATION)).grant
    assert (grant.namespace, grant.queues, grant.streams) == ("shop", ("default",), grants.DEFAULT_WORKER_STREAMS)
    with pytest.raises(PermissionDenied):
        await admin.create_token("wide", Role.APPLICATION, queues=["*"])
    await admin.revoke("app")


async def test_a_workers_report_lasts_until_that_definition_is_registered(teams: Teams) -> None:
    worker, application = await teams.client(Role.WORKER), await teams.client(Role.APPLICATION)
    for _ in range(2):
        await refused(teams, registrar(), worker)
    (found,) = problems(teams)
    assert found.summary == (
        "The worker w1 and 1 other worker could not register the schedule of mail.report in the namespace shop."
    )
    assert "has the role worker" in found.error
    assert "role application" in found.next_step
    await registrar(priority=3).register(application)
    assert problems(teams) == [found]
    await registrar().run_round(application, open_session(teams))
    assert problems(teams) == []
    await refused(teams, registrar(), worker)
    assert problems(teams) == []


async def test_a_worker_that_may_not_wake_its_dormant_schedule_reports_it(teams: Teams) -> None:
    worker, deployment = await teams.client(Role.WORKER), await teams.client(Role.EDITOR)
    (registered,) = await registrar().register(deployment)
    teams.api.core.apply(Command(pause_job={"job": registered.id, "note": dormancy.NOTE}))
    await refused(teams, registrar(), worker)
    assert len(problems(teams)) == 1
    await registrar().register(deployment)
    assert problems(teams) == []


async def test_an_old_worker_reports_nothing_when_a_deployment_changes_its_schedule(teams: Teams) -> None:
    worker, deployment, old = await teams.client(Role.WORKER), await teams.client(Role.EDITOR), registrar()
    await registrar().register(deployment)
    session = await refused(teams, old, worker)
    await registrar(priority=3).register(deployment)
    with pytest.raises(PermissionDenied):
        await old.run_round(worker, session)
    assert problems(teams) == []


async def test_a_report_ends_with_its_session_or_a_round_that_succeeds(teams: Teams) -> None:
    application, one = await teams.client(Role.APPLICATION), registrar(calendars=["holidays"])
    session = await refused(teams, registrar(queue="mail"), application)
    assert "may not use the queue mail" in problems(teams)[0].error
    teams.api.core.close_session(session)
    assert problems(teams) == []
    await application.put_calendar(Calendar("holidays"))
    await one.run_round(application, session := open_session(teams))
    await application.delete((await application.get_by_name("mail.report")).id)
    await application.delete_calendar("holidays")
    teams.api.core.now_ms += 5_000
    with pytest.raises(InvalidField):
        await one.run_round(application, session)
    assert "holidays" in problems(teams)[0].error
    await application.put_calendar(Calendar("holidays"))
    await one.run_round(application, session)
    await registrar(priority=3).register(application)
    assert problems(teams) == []


async def test_a_worker_reports_another_namespaces_schedule_but_only_for_its_own_session(teams: Teams) -> None:
    misplaced = await teams.using(await teams.token(Role.APPLICATION), "bank")
    for namespace in ("bank", ""):
        await refused(teams, registrar(), misplaced, namespace)
    assert problems(teams) == []
    await refused(teams, registrar(), misplaced)
    assert problems(teams)[0].summary.endswith("in the namespace bank.")


async def test_reports_are_bounded(teams: Teams) -> None:
    worker = await teams.client(Role.WORKER)
    for first in range(MAX_PER_KIND + 1):
        await refused(teams, registrar(*(f"{number:02}\n{'😀' * 300}" for number in range(first, 30))), worker)
    found = problems(teams)
    assert len(found) == MAX_PER_KIND
    assert found[0].summary.isprintable()
    assert "and others" in found[0].summary
    assert len(found[0].summary) < 210 * (SCHEDULES_MAX + 1)


async def test_a_denied_worker_registers_once_its_grant_is_extended(
    teams: Teams, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(schedules, "DENIED_ROUND_S", 0.01)
    worker, one, session = await teams.client(Role.WORKER), registrar(), open_session(teams)
    trying = asyncio.create_task(schedules.keep_trying(one, lambda: one.run_round(worker, session)))
    await eventually(lambda: problems(teams), "the report")
    await teams.admin.create_token("t1", Role.APPLICATION, namespace="shop", token=teams.tokens[0], replace=True)
    await eventually(lambda: one.rounds, "a round succeeds")
    trying.cancel()
    assert problems(teams) == []
    assert [record.levelname for record in caplog.records].count("ERROR") == 1


@pytest.mark.parametrize("mode", [AccessMode.OBSERVE, AccessMode.OPEN])
async def test_a_denied_worker_registers_once_roles_are_no_longer_enforced(teams: Teams, mode: AccessMode) -> None:
    worker, one = await teams.client(Role.WORKER), registrar()
    session = await refused(teams, one, worker)
    assert "needs the role editor or application" in problems(teams)[0].error
    await teams.admin.set_access_mode(mode)
    await one.run_round(worker, session)
    assert await teams.admin.get_by_name("mail.report")
    await teams.admin.set_access_mode(AccessMode.ENFORCE)
    with pytest.raises(PermissionDenied):
        await one.run_round(worker, session)
    assert problems(teams) == []
