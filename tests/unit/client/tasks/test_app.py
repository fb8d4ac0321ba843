"""`App` gives its tasks long retries, and its default policy may change during a rollout."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import pairwise, permutations
from typing import Any

import pytest
import sqlalchemy as sql

from raftsched import (
    LONG_RETRY,
    App,
    IdempotencyConflict,
    InvalidField,
    JobState,
    Node,
    RetryPolicy,
    Task,
    Worker,
)
from raftsched.client.messages import convert
from raftsched.client.messages.task_payloads import attached_rules
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import LocalCluster
from raftsched.v1 import job_pb2

MONDAY = datetime(2030, 1, 7, tzinfo=UTC)
PICKY = replace(LONG_RETRY, max_attempts=20, non_retryable_errors=("ValueError",))
APPLICATIONS: dict[str, Callable[[], App]] = {
    "plain": lambda: App(retry=RetryPolicy(max_attempts=3)),
    "App": App,
    "derived": lambda: App(retry=PICKY),
    "new": lambda: App(retry=RetryPolicy(max_attempts=7)),
}


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(now=MONDAY, raise_errors=False) as cluster:
        yield cluster


def task_of(app: App, name: str = "call", **settings: Any) -> Task[..., Any]:
    @app.task(name=name, **settings)
    def call(number: int = 0) -> None:
        raise ConnectionError(number)

    return call


def policy_of(task: Task[..., Any]) -> RetryPolicy | None:
    return task.prepare().spec.retry


def test_worker_is_another_name_of_app() -> None:
    assert Worker is App


def test_a_failing_task_gets_ten_attempts_over_about_45_minutes(cluster: LocalCluster) -> None:
    task_of(app := App()).send()
    cluster.add_worker(app)
    times = [ran.time for ran in cluster.advance(timedelta(hours=2))]
    assert len(times) == 10
    assert timedelta(minutes=38) < times[-1] - times[0] < timedelta(minutes=52)
    assert max(later - earlier for earlier, later in pairwise(times)) <= timedelta(minutes=10)


def test_the_test_kit_raises_the_first_error() -> None:
    task = task_of(app := App())
    with LocalCluster(app) as cluster:
        task.send()
        with pytest.raises(ConnectionError, match="Attempt 1 of"):
            cluster.run_until_idle()


@pytest.mark.parametrize(
    ("settings", "is_quick"),
    [
        ({"retry": None}, False),
        ({"start_deadline": 3_599}, True),
        ({"start_deadline": timedelta(hours=1)}, False),
        ({"every": 3_599}, True),
        ({"every": timedelta(hours=1)}, False),
        ({"cron": "0 9 * * *", "more_crons": ["30 9 * * *"]}, True),
        ({"cron": "50 23 * * *", "more_crons": ["@daily"]}, True),
        ({"cron": "0 9 * * *", "more_crons": ["30 17 * * *"]}, False),
    ],
)
def test_urgent_and_frequent_tasks_leave_the_policy_to_the_cluster(settings: dict[str, Any], is_quick: bool) -> None:
    task, expected = task_of(App(), **settings), None if is_quick else LONG_RETRY
    assert task.schedule is None or task.schedule.retry == expected
    # The task's own ticks do not concern its other jobs.
    of_others = LONG_RETRY if task.schedule else expected
    assert policy_of(task) == task.recurring("ada", every=5).prepare().spec.retry == of_others
    assert policy_of(task_of(App(), **settings | {"retry": PICKY})) == PICKY


def test_the_policy_follows_from_the_ticks_that_the_cluster_computes(cluster: LocalCluster) -> None:
    minutes = ("*", "5", "05", "0,30", "7,7", "0-1", "*/15", "5/15", "45/30", "10-20/30", "H", "H/15", "H(0-29)", "~")
    forms = ("{} * * * *", "{} 9 * * mon", "0 {} */2 * * *", "{} 0 9 * * *", "cron({} 9 * * ? *)", "{} 9 ? * * *")
    others = ("@hourly", "@daily", "@every 59m", "@every 1h30m", "@every 3600s", "rate(5 minutes)", "rate(1 hour)")
    for cron in (*(form.format(one) for form in forms for one in minutes), *others, "0~29 * * * *", "0 0 9 * * ? *"):
        task = task_of(App(), cron=cron)
        ticks = cluster.client.next_ticks(task.schedule, count=3)
        is_frequent = min(later - earlier for earlier, later in pairwise(ticks)) < timedelta(hours=1)
        assert (task.schedule.retry is None) == is_frequent, cron
        job = cluster.client.create("call", cron=cron, name=cron)
        assert job.retry.max_attempts == (3 if is_frequent else 10), cron


def test_using_chooses_the_default_by_the_settings_of_the_send() -> None:
    app = App()
    plain, urgent, own = task_of(app), task_of(app, "urgent", start_deadline=5), task_of(app, "own", retry=PICKY)
    assert policy_of(plain.using(priority=1)) == policy_of(urgent.using(start_deadline=None)) == LONG_RETRY
    assert policy_of(plain.using(start_deadline=5)) is None
    assert policy_of(own.using(retry=None)) == LONG_RETRY
    assert policy_of(own.using(at_most_once=True)) == policy_of(plain.using(retry=PICKY)) == PICKY


@pytest.mark.parametrize("default", [None, RetryPolicy(max_attempts=2), RetryPolicy(max_attempts=7)], ids=str)
def test_no_default_gives_a_second_attempt_to_a_job_that_starts_at_most_once(default: RetryPolicy | None) -> None:
    app = App(retry=default)
    nightly, once = task_of(app, "nightly", at_most_once=True, cron="@daily"), task_of(app).using(at_most_once=True)
    saves = [task.recurring("ada", cron="@daily").prepare().spec.retry for task in (nightly, once)]
    assert [nightly.schedule.retry, policy_of(nightly), policy_of(once), *saves] == [RetryPolicy(max_attempts=1)] * 5


@pytest.mark.usefixtures("cluster")
def test_a_refresh_adds_no_attempts_to_a_schedule_that_starts_at_most_once() -> None:
    task_of(App()).using(at_most_once=True).recurring("ada", cron="@daily").schedule()
    deployed = task_of(App(), priority=1)
    assert deployed.refresh_schedules().changed == 1
    assert [(one.job.priority, one.job.retry.max_attempts) for one in deployed.schedules()] == [(1, 1)]


def test_a_repeat_is_accepted_if_the_previous_release_gave_the_job_more_than_one_attempt(cluster: LocalCluster) -> None:
    errors = ("ValueError",)
    task = task_of(App(retry=RetryPolicy(5, non_retryable_errors=errors)), at_most_once=True).using(key="ada")
    as_previous = replace(task.prepare().spec, retry=RetryPolicy(3, non_retryable_errors=errors))
    first = cluster.client.create_spec(as_previous, request_id="once")
    assert task.using(request_id="once").send().job_id == first.id

    nightly = task.using(key=None, request_id="save").recurring("ada", cron="@daily")
    save = nightly.prepare()
    convert.set_retry(save.change.save.retry, RetryPolicy(3))
    save.submit()
    nightly.schedule()
    assert [one.job.retry.max_attempts for one in task.schedules()] == [3]


def test_an_applications_policy_replaces_the_default_and_restricts_quick_attempts() -> None:
    assert policy_of(task_of(App(retry=PICKY), retry=None)) == PICKY
    assert task_of(App(retry=PICKY), every=5).schedule.retry == RetryPolicy(non_retryable_errors=("ValueError",))
    once = RetryPolicy(max_attempts=1)
    assert policy_of(task_of(App(retry=once), at_most_once=True)) == once
    with pytest.raises(InvalidField, match="retry"):
        App(retry=5)


def test_there_is_no_option_for_another_kind_of_flow() -> None:
    with pytest.raises((TypeError, InvalidField), match="strict"):
        App().task(name="task", strict=False)(lambda: None)
    with pytest.raises(TypeError, match="strict"):
        App().handler("handler", strict=False)


def test_a_rollout_of_another_default_policy(cluster: LocalCluster) -> None:
    is_down, done = True, []

    def deploy(app: App) -> Task[..., Any]:
        @app.task(name="mail")
        def mail(sender: str) -> None:
            if is_down:
                raise ConnectionError
            done.append(sender)

        app.task(name="nightly", cron="0 3 * * *")(lambda: None)
        cluster.add_worker(app)
        return mail

    old = deploy(App(application="shop", retry=RetryPolicy(max_attempts=3)))
    old.recurring("ada", cron="0 1 * * *").schedule("schedule")
    (nightly,) = cluster.jobs("nightly")
    new = deploy(App(application="shop", retry=replace(LONG_RETRY, max_attempts=12)))
    assert [(job.id, job.retry.max_attempts) for job in cluster.jobs("nightly")] == [(nightly.id, 12)]

    # A job has the policy of the process that has sent it first, whichever process runs it.
    sent = {name: task.using(request_id=name).send(name) for name, task in (("old", old), ("new", new))}
    assert new.using(request_id="old").send("old").job_id == sent["old"].job_id
    assert old.using(request_id="new").send("new").job_id == sent["new"].job_id
    cluster.advance(60)
    is_down = False
    cluster.advance(600)
    assert done == ["new"]
    assert sent["old"].state() is JobState.DEAD_LETTER

    assert [one.job.retry.max_attempts for one in new.schedules()] == [3]
    assert new.refresh_schedules().changed == 1
    assert [one.job.retry.max_attempts for one in new.schedules()] == [12]
    # A rollback restores the earlier policy.
    assert old.refresh_schedules().changed == 1
    assert [one.job.retry.max_attempts for one in old.schedules()] == [3]


def through_outbox(cluster: LocalCluster, prepared: Any, request_id: str) -> None:
    engine, metadata = sql.create_engine("sqlite://", poolclass=sql.StaticPool), sql.MetaData()
    outbox = Outbox(metadata)
    try:
        metadata.create_all(engine)
        with engine.begin() as connection:
            outbox.add(connection, prepared, request_id=request_id)
        relay = outbox.relay(engine, cluster.client)
        relay.hand_over()
        if refused := relay.set_aside():
            assert "IdempotencyConflict" in refused[0].error
            raise IdempotencyConflict
    finally:
        engine.dispose()


def ways(cluster: LocalCluster, app: App, number: int, key: str) -> dict[str, Callable[[str], object]]:
    """Returns the ways to send with a request id. Calls with several jobs mix all three sources of a policy."""
    task = task_of(app)
    mixed = (task_of(app, "quick", at_most_once=True), task, task_of(app, "own", retry=LONG_RETRY))
    calls, client = [one.prepare(number) for one in mixed], cluster.client
    keyed = [one.using(key=f"{key}/many").prepare(number) for one in mixed[1:] + mixed[:1]]
    saves = [one.recurring(f"{key}/many", every=60).prepare(number) for one in mixed]
    nodes = [Node(call.task.name, call.spec) for call in calls]
    save = task.recurring(f"{key}/outbox", every=60).prepare(number)
    return {
        "send": lambda id_: task.using(request_id=id_).send(number),
        "retry=None": lambda id_: task.using(request_id=id_, retry=None).send(number),
        "key": lambda id_: task.using(request_id=id_, key=key).send(number),
        "quick key": lambda id_: mixed[0].using(request_id=id_, key=key).send(number),
        "many": lambda id_: app.send_many(calls, request_id=id_),
        "many keys": lambda id_: app.send_many(keyed, request_id=id_),
        "create_spec": lambda id_: client.create_spec(calls[1].spec, request_id=id_),
        "create_many": lambda id_: client.create_many([call.spec for call in calls], request_id=id_),
        "workflow": lambda id_: client.create_workflow(nodes, request_id=id_),
        "schedule": lambda id_: task.using(request_id=id_).recurring(key, every=60).schedule(number),
        "schedules": lambda id_: app.schedule_many([*saves, task.prepare_pause(key)], request_id=id_),
        "outbox": lambda id_: through_outbox(cluster, calls[1], id_),
        "outbox key": lambda id_: through_outbox(cluster, task.using(key=f"{key}/outbox").prepare(number), id_),
        "outbox schedule": lambda id_: through_outbox(cluster, save, id_),
    }


@pytest.mark.suite("long")
@pytest.mark.parametrize(("first", "second"), [*permutations(("plain", "App", "derived"), 2), ("new", "plain")])
def test_a_repeat_may_differ_in_the_default_policy_only(cluster: LocalCluster, first: str, second: str) -> None:
    for way, send in ways(cluster, APPLICATIONS[first](), 1, "ada").items():
        send(way)
    jobs = cluster.jobs()
    for way, send in ways(cluster, APPLICATIONS[second](), 1, "ada").items():
        send(way)
    for way, send in ways(cluster, APPLICATIONS[second](), 2, "ada").items():
        with pytest.raises(IdempotencyConflict):
            send(way)
    assert cluster.jobs() == jobs


@pytest.mark.usefixtures("cluster")
def test_a_policy_that_using_gives_must_match() -> None:
    task = task_of(App()).using(request_id="once", key="ada")
    task.send()
    with pytest.raises(IdempotencyConflict):
        task.using(retry=PICKY).send()


def test_an_outbox_row_of_an_earlier_release_has_the_default_unless_it_has_a_policy() -> None:
    job = job_pb2.Job(wait_reason="task:[[],[],[]]")
    assert attached_rules(job).retry_source == "usual"
    job.retry.max_attempts = 5
    assert attached_rules(job).retry_source == "own"


@pytest.mark.usefixtures("cluster")
def test_a_repeat_may_differ_in_a_setting_of_a_task_whose_policy_the_cluster_has_chosen() -> None:
    first, again = (task_of(App(), start_deadline=60, priority=one).using(request_id="once").send() for one in (1, 2))
    assert again.job_id == first.job_id
