"""A task's `tenant` and `concurrency_key` may be functions of its arguments, on every way to a job."""

import asyncio
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import sqlalchemy as sql

from raftsched.client import App, InvalidField, JobState, Task, current_context
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import LocalCluster

DERIVED = {
    "tenant": lambda customer, _report: customer,
    "concurrency_key": lambda customer, report: f"{customer}/{report}",
}

app = App()


def _export(customer: str, report: int = 0) -> None: ...


export = app.task(name="export", concurrency_limit=2, **DERIVED)(_export)


@app.task(name="parent")
def parent() -> None:
    ctx = current_context()
    ctx.on_cancel("undo", export.prepare("cleanup"))
    ctx.spawn([export.prepare("child")])
    ctx.wait(signal="never")


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(app) as cluster:
        yield cluster


def values(cluster: LocalCluster, handler: str = "export") -> list[tuple[str, str]]:
    return [(job.tenant, job.concurrency_key) for job in cluster.jobs() if job.handler == handler]


def deployed(**settings: Any) -> Task[..., None]:
    """Returns the task as another release defines it."""
    other = App()
    other.client = app.client
    return other.task(name="export", **settings)(_export)


def test_every_send_derives_them(cluster: LocalCluster) -> None:
    export.send("a")
    asyncio.run(export.asend(report=1, customer="b"))
    app.send_many(export.prepare(customer, 2) for customer in "cd")
    outbox = Outbox(metadata := sql.MetaData())
    metadata.create_all(engine := sql.create_engine("sqlite://"))
    with engine.begin() as connection:
        outbox.add(connection, export.prepare("e"), export.recurring("f", every=60).prepare("f"))
    outbox.relay(engine, app.client).hand_over()
    engine.dispose()
    assert values(cluster) == [("a", "a/0"), ("b", "b/1"), ("c", "c/2"), ("d", "d/2"), ("e", "e/0"), ("f", "f/0")]
    assert {job.concurrency_limit for job in cluster.jobs()} == {2}


def test_a_child_and_a_cleanup_have_their_own_instead_of_the_parents(cluster: LocalCluster) -> None:
    sent = parent.using(tenant="parent").send()
    cluster.run_until_idle()
    sent.cancel()
    cluster.run_until_idle()
    assert sorted(values(cluster)) == [("child", "child/0"), ("cleanup", "cleanup/0")]


def test_using_replaces_a_function_by_a_value_and_a_value_by_a_function(cluster: LocalCluster) -> None:
    fixed = export.using(tenant="fixed", concurrency_key="lock")
    for number, task in enumerate((fixed, fixed.using(tenant=lambda customer, _report: customer.upper()), export)):
        task.send("a")
        task.recurring(str(number), every=60).schedule("b")
    assert values(cluster) == [*[("fixed", "lock")] * 2, ("A", "lock"), ("B", "lock"), ("a", "a/0"), ("b", "b/0")]


def test_each_save_of_a_named_schedule_derives_them(cluster: LocalCluster) -> None:
    app.schedule_many(export.recurring(name, every=60).prepare(name) for name in "ab")
    export.recurring("b", every=60).schedule("c", 1)
    assert values(cluster) == [("a", "a/0"), ("c", "c/1")]
    spec = export.recurring("d", every=60).prepare("d").spec
    assert (spec.tenant, spec.concurrency_key) == ("d", "d/0")


def test_a_refresh_keeps_derived_values_and_those_from_before_the_function(cluster: LocalCluster) -> None:
    export.recurring("new", every=60).schedule("a")
    deployed(tenant="fixed", concurrency_key="lock").recurring("old", every=60).schedule("b")
    deployed().recurring("keyless", every=60).schedule("c")
    refreshed = deployed(concurrency_limit=5, **DERIVED).refresh_schedules("tenant")
    assert (refreshed.changed, refreshed.conflicts) == (2, {"keyless": "concurrency_limit: needs a concurrency_key"})
    assert values(cluster) == [("a", "a/0"), ("fixed", "lock"), ("", "")]
    assert [job.concurrency_limit for job in cluster.jobs()] == [5, 5, 0]
    assert deployed(tenant="derived", concurrency_key="derived", concurrency_limit=5).refresh_schedules().changed == 3
    assert values(cluster) == [("derived", "derived")] * 3


def test_a_tasks_own_schedule_derives_them_from_the_defaults() -> None:
    own = App()

    @own.task(name="nightly", cron="@daily", time_zone="UTC", concurrency_limit=2, **DERIVED)
    def nightly(customer: str = "all", report: int = 7) -> None: ...

    with LocalCluster(own) as cluster:
        own.register_schedules()
        nightly.send("a")
        assert values(cluster, "nightly") == [("all", "all/7"), ("a", "a/7")]


@pytest.mark.parametrize("setting", ["key", "tenant", "concurrency_key"])
@pytest.mark.parametrize(
    ("function", "problem"),
    [
        (lambda *_: {}["x"], "raised KeyError"),
        (lambda _one: "", "raised TypeError"),
        (lambda *_: None, "returned None"),
    ],
)
def test_a_faulty_function_is_named_and_sends_nothing(
    cluster: LocalCluster, setting: str, function: Callable[..., Any], problem: str
) -> None:
    faulty = export.using(**{setting: function})
    calls = [lambda: faulty.send("a"), lambda: app.send_many(task.prepare("a") for task in (export, faulty))]
    if setting != "key":
        calls.append(lambda: faulty.recurring("a", every=60).schedule("a"))
        calls.append(lambda: App().task(name="nightly", every=60, **{setting: function})(lambda _a=1, _b=2: None))
    for call in calls:
        with pytest.raises(InvalidField, match=f"^{setting}: its function.* {problem}"):
            call()
    assert not cluster.jobs()


@pytest.mark.usefixtures("cluster")
def test_a_cancel_by_key_is_restricted_only_by_a_tenant_that_is_named() -> None:
    sent = export.using(key="k").send("a")
    with pytest.raises(InvalidField, match=r"^tenant: "):
        export.using(tenant=DERIVED["tenant"]).cancel(key="k")
    assert export.using(tenant="b").cancel(key="k") == ()
    assert (export.cancel(key="k"), sent.state()) == ((sent.job_id,), JobState.CANCELLED)
