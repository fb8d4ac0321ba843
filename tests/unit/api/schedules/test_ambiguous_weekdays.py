"""Weekday numbers that may be Quartz's are refused by every call, unless the job has that expression already."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest

from raftsched.client import App, InvalidField, JobSpec, NameTaken, Node, SyncClient, WorkflowSpec
from raftsched.inputs import weekdays
from raftsched.testing import LocalCluster

AMBIGUOUS, OTHER = "0 H 8 ? * 2-6", "0 H 8 ? * 2-5"

app = App()


@app.task(name="open")
def task() -> None: ...


@pytest.fixture
def client() -> Iterator[SyncClient]:
    with LocalCluster(app) as cluster:
        yield cluster.client


def nodes(**job: Any) -> list[Node]:
    """A priority also adds a step, so that the workflow is replaced."""
    root, second = Node("a", JobSpec("open", **job)), Node("b", JobSpec("open"), depends_on=["a"])
    return [root, second] if job.get("priority") else [root]


def update(client: SyncClient, **job: Any) -> None:
    with suppress(NameTaken):
        client.create("open", name="a", cron="@daily")
    client.update("a", **job)


SAVES: dict[str, Callable[..., object]] = {
    "update": update,
    "job": lambda client, **job: client.apply([JobSpec("open", name="a", **job)]),
    "workflow": lambda client, **job: client.apply([WorkflowSpec("a", nodes(**job))]),
    "named": lambda _, priority=0, **job: task.using(priority=priority).recurring("a", **job).schedule(),
}
CREATES: dict[str, Callable[..., object]] = {
    "create": lambda client, **job: client.create("open", **job),
    "batch": lambda client, **job: client.create_many([JobSpec("open", **job)] * 2),
    "new workflow": lambda client, **job: client.create_workflow(nodes(**job)),
    "preview": lambda client, **job: client.next_ticks(JobSpec("open", **job)),
}


@pytest.mark.parametrize("call", SAVES | CREATES)
def test_a_new_expression_is_refused(client: SyncClient, call: str) -> None:
    for job in (
        {"cron": "0 0 8 ? * 2-6"},
        *({"cron": "@hourly", key: [AMBIGUOUS]} for key in ("more_crons", "exclude")),
    ):
        with pytest.raises(InvalidField, match="write TUE-SAT if 0 is Sunday, or MON-FRI if 1 is"):
            (SAVES | CREATES)[call](client, **job)
    (SAVES | CREATES)[call](client, cron="0 0 8 ? * MON-FRI")


@pytest.mark.parametrize("call", SAVES)
def test_a_stored_expression_may_stay(client: SyncClient, call: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(weekdays, "weekday_ambiguity", lambda _: "")
        SAVES[call](client, cron=AMBIGUOUS)
    SAVES[call](client, cron=AMBIGUOUS)
    SAVES[call](client, cron=AMBIGUOUS, time_zone="Asia/Tokyo", priority=1)
    assert not task.refresh_schedules().conflicts
    with pytest.raises(InvalidField, match="ambiguous"):
        SAVES[call](client, cron=OTHER)
