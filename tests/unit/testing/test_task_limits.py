"""A task's limits hold for a Client's jobs. tests/conformance has the rules that all SDKs share."""

import asyncio
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from raftsched import LONG_RETRY, App, InvalidField, JobSpec, RetryPolicy, current_context
from raftsched.testing import LocalCluster

DAY = timedelta(days=1)
TWICE = RetryPolicy(max_attempts=2)


def transfer() -> None:
    raise TimeoutError("the bank has not answered")


def attempts(cluster: LocalCluster, app: App) -> list[int]:
    cluster.raise_errors = False
    cluster.add_worker(app)
    return [one.attempt for one in cluster.advance(DAY)]


@pytest.mark.parametrize(
    ("default", "task", "job", "count"),
    [
        (None, {}, {}, 10),
        (None, {"retry": TWICE}, {}, 2),
        (None, {"retry": TWICE}, {"retry": RetryPolicy(max_attempts=4)}, 4),
        (None, {"retry": RetryPolicy(max_attempts=20)}, {}, 10),
        (None, {"retry": RetryPolicy(non_retryable_errors=("OSError",))}, {"retry": TWICE}, 1),
        (None, {"at_most_once": True}, {}, 1),
        (None, {"at_most_once": True, "retry": TWICE}, {}, 2),
        (TWICE, {}, {}, 2),
        (TWICE, {"at_most_once": True}, {}, 1),
        (replace(LONG_RETRY, non_retryable_errors=("TimeoutError",)), {}, {}, 1),
    ],
)
def test_a_job_gets_the_attempts_of_its_task(
    cluster: LocalCluster, default: RetryPolicy | None, task: dict[str, Any], job: dict[str, Any], count: int
) -> None:
    app = App(retry=default)
    app.task(name="pay", **task)(transfer)
    cluster.client.create("pay", payload={}, **job)
    assert attempts(cluster, app) == [*range(1, count + 1)]
    (letter,) = cluster.client.dead_letters()
    assert letter.execution.error_class == "TimeoutError"


def test_a_replay_gets_the_attempts_of_its_task_again(app: App, cluster: LocalCluster) -> None:
    app.task(name="pay", at_most_once=True, retry=TWICE)(transfer)
    cluster.client.create("pay", payload={})
    assert attempts(cluster, app) == [1, 2]
    cluster.client.replay([one.execution.id for one in cluster.client.dead_letters()])
    assert [one.attempt for one in cluster.advance(DAY)] == [1, 2]


def test_each_tick_and_each_child_starts_once(app: App, cluster: LocalCluster) -> None:
    app.task(name="pay", at_most_once=True)(transfer)
    app.task(name="parent")(lambda: len(current_context().spawn([JobSpec("pay", payload={})] * 2))).send()
    cluster.client.create("pay", payload={}, every=3_600, max_runs=3)
    assert attempts(cluster, app) == [1] * 6


def test_a_deployment_with_fewer_attempts_starts_no_further_one(cluster: LocalCluster) -> None:
    old, new, cluster.raise_errors = App(), App(), False
    old.task(name="pay")(transfer)
    new.task(name="pay", retry=RetryPolicy(max_attempts=1))(transfer)
    new.task(name="other")(lambda: None)
    cluster.client.create_many([JobSpec("pay", payload={})] * 3)
    cluster.add_worker(old)
    assert len(cluster.run_until_idle()) == 3
    old.reconfigure(queues=["retired"])
    cluster.client.create("other", payload={}, delay=60)
    assert attempts(cluster, new) == [1]
    assert ["max_attempts=1" in one.execution.error for one in cluster.client.dead_letters()] == [True] * 3


def test_the_context_and_the_watchdog_have_the_tasks_limits(app: App, cluster: LocalCluster) -> None:
    seen = []

    @app.task(name="hang", run_timeout=2, retry=RetryPolicy(max_attempts=1))
    async def hang() -> None:
        seen.append((current_context().max_attempts, current_context().deadline is not None))
        await asyncio.Future()

    cluster.client.create("hang", payload={})
    assert (attempts(cluster, app), seen) == ([1], [(1, True)])
    assert [one.execution.error_class for one in cluster.client.dead_letters()] == ["raftsched.RunTimeout"]


@pytest.mark.parametrize(
    ("task", "lifted", "replaced"),
    [
        ({"at_most_once": True}, {"at_most_once": False}, {"retry": LONG_RETRY}),
        ({"run_timeout": 5}, {"run_timeout": None}, {"run_timeout": 50}),
        ({"retry": TWICE}, {"retry": None}, {"retry": RetryPolicy(max_attempts=10)}),
        ({"retry": TWICE}, {"retry": LONG_RETRY}, {"retry": replace(LONG_RETRY, max_attempts=12)}),
    ],
)
def test_a_send_can_replace_a_limit_but_not_remove_it(
    app: App, task: dict[str, Any], lifted: dict[str, Any], replaced: dict[str, Any]
) -> None:
    limited = app.task(name="limited", **task)(transfer)
    with pytest.raises(InvalidField, match=f"^{next(iter(lifted))}: "):
        limited.using(**lifted)
    for allowed, settings in ((limited, replaced), (app.task(name="plain")(transfer), lifted)):
        allowed.using(**settings).prepare()


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("CardDeclined", "a class with its module"),
        ("shop. CardDeclined", "a class with its module"),
        ("IOError", "that class as 'OSError'"),
        ("builtins.ValueError", "that class as 'ValueError'"),
        ("asyncio.TimeoutError", "that class as 'TimeoutError'"),
        ("json.JSONDecodeError", "that class as 'json.decoder.JSONDecodeError'"),
    ],
)
def test_a_class_name_that_no_error_can_have_is_refused(name: str, advice: str) -> None:
    policy = RetryPolicy(non_retryable_errors=("ValueError", "shop.OutOfStock", "json.decoder.JSONDecodeError", name))
    for app, settings in ((App(), {"retry": policy}), (App(retry=policy), {})):
        with pytest.raises(
            InvalidField, match=f"retry.non_retryable_errors: '{name}' matches no error; write {advice}"
        ):
            app.task(**settings)(transfer)
