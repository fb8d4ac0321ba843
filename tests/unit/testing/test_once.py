"""Work happens once, although a send is repeated or a dead letter is replayed much later, or after a deployment."""

from collections.abc import Iterator
from datetime import timedelta

import pytest

from raftsched import App, JobSpec, OverlapPolicy, PermanentError, current_context
from raftsched.client.errors import RaftschedError
from raftsched.testing import LocalCluster
from tests.unit.testing.conftest import MONDAY

HOUR, DAY = timedelta(hours=1), timedelta(days=1)


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(now=MONDAY, raise_errors=False) as cluster:
        yield cluster


def pass_time(cluster: LocalCluster, time: timedelta) -> None:
    cluster.jump(time)
    cluster.advance(60)


@pytest.mark.parametrize(("keep", "charges"), [(None, 1), (DAY, 2)])
def test_a_dedup_key_without_keep_lasts_while_its_run_can_be_replayed(
    app: App, cluster: LocalCluster, keep: timedelta | None, charges: int
) -> None:
    charged = []

    @app.task
    def order() -> None:
        with current_context().dedup("charge", keep=keep) as once:
            if not once.done:
                charged.append(cluster.now)
        if cluster.now < MONDAY + DAY:
            raise PermanentError("the template is broken")

    cluster.add_worker(app)
    order.send()
    cluster.run_until_idle()
    pass_time(cluster, 40 * DAY)
    cluster.client.replay([one.execution.id for one in cluster.client.dead_letters()])
    cluster.run_until_idle()
    assert len(charged) == charges
    pass_time(cluster, 8 * DAY)
    assert cluster.client.get_key("charge") is None


@pytest.mark.parametrize("failing", [(False, True), (True, False), (False, False, True)])
def test_a_dedup_key_lasts_for_the_replay_of_a_run_that_has_found_it(
    app: App, cluster: LocalCluster, failing: tuple[bool, ...]
) -> None:
    charged = []

    @app.task
    def order(fails: bool) -> None:
        with current_context().dedup("charge") as once:
            if not once.done:
                charged.append(cluster.now)
        if fails and cluster.now < MONDAY + DAY:
            raise PermanentError("the template is broken")

    cluster.add_worker(app)
    for fails in failing:
        order.send(fails)
        cluster.run_until_idle()
    pass_time(cluster, 9 * DAY)
    cluster.client.replay([one.execution.id for one in cluster.client.dead_letters()])
    assert (len(cluster.run_until_idle()), len(charged)) == (1, 1)
    pass_time(cluster, 8 * DAY)
    assert cluster.client.get_key("charge") is None


@pytest.mark.parametrize("in_batch", [False, True])
def test_a_chosen_request_id_lasts_seven_days_from_its_due_time(
    app: App, cluster: LocalCluster, in_batch: bool
) -> None:
    app.task(name="renew")(lambda: None)
    cluster.add_worker(app)

    def send(**timing: object) -> int:
        spec = JobSpec("renew", **timing)
        if in_batch:
            return cluster.client.create_many([spec, JobSpec("renew")], request_id=str(timing))[0]
        return cluster.client.create_spec(spec, request_id=str(timing)).id

    timings = {"run_at": MONDAY + 30 * DAY}, {"delay": 30 * DAY}, {"every": 30 * DAY}
    first = [send(**timing) for timing in timings]
    for days, kept in ((8, [True, True, False]), (28, [True, True, False]), (2, [False] * 3)):
        pass_time(cluster, days * DAY)
        assert [send(**timing) == job for timing, job in zip(timings, first, strict=True)] == kept


@pytest.mark.parametrize("change", ["reschedule", "update", "pause"])
def test_a_chosen_request_id_follows_its_postponed_job(app: App, cluster: LocalCluster, change: str) -> None:
    renew = app.task(name="renew")(lambda: None).using(run_at=MONDAY + DAY, request_id="renewal")
    cluster.add_worker(app)
    job = renew.send().job_id
    getattr(cluster.client, change)(job, **({} if change == "pause" else {"run_at": MONDAY + 30 * DAY}))
    for _ in range(4):
        pass_time(cluster, 9 * DAY)
        assert renew.send().job_id == job
    if change == "pause":
        cluster.client.resume(job)
    pass_time(cluster, 8 * DAY)
    pass_time(cluster, 8 * DAY)
    assert renew.send().job_id != job


class Shop:
    """An application whose report charges in a step and in a child, and then fails until `is_fixed`."""

    def __init__(self, app: App, cluster: LocalCluster) -> None:
        self.cluster, self.is_fixed = cluster, False
        self.done: list[str] = []
        app.task(name="load")(lambda: "rows")
        child = app.task(name="child")(lambda: self.done.append("child"))

        def report() -> None:
            context = current_context()
            context.step("step", lambda: self.done.append("step"))
            context.spawn([child.prepare()])
            context.wait()
            if not self.is_fixed:
                raise PermanentError("the refunds are missing")
            assert all(b"rows" in context.get_upstream_result(one.job_id) for one in context.all_upstreams)
            context.sleep(HOUR)
            self.done.append(f"{context.handler} of {context.scheduled_for:%a}")

        app.task(name="report")(report)
        app.task(name="renamed")(lambda: report())
        cluster.add_worker(app)
        self.release("report", "orders")
        cluster.advance(9 * HOUR)
        (dead,) = cluster.client.dead_letters()
        self.dead, self.is_fixed = dead.execution, True

    def release(self, handler: str, *upstreams: str, cron: str = "0 2 24 3 *") -> None:
        specs = [JobSpec("load", name=name, cron=cron) for name in upstreams]
        if handler:
            specs.append(JobSpec(handler, name="report", depends_on=upstreams, overlap=OverlapPolicy.SKIP))
        self.cluster.client.apply(specs, application="shop", prune=True)
        self.cluster.run_until_idle()


@pytest.mark.parametrize("days", [0, 40])
@pytest.mark.parametrize(("handler", "replayed"), [("report", "report"), ("renamed", "renamed"), ("", "report")])
def test_a_deployment_leaves_dead_letters_replayable(
    app: App, cluster: LocalCluster, handler: str, replayed: str, days: int
) -> None:
    shop = Shop(app, cluster)
    shop.release(handler, "orders", "refunds")
    shop.release(handler, "refunds")
    pass_time(cluster, days * DAY)
    assert cluster.client.get(shop.dead.job_id).state == "CANCELLED"
    assert "dead-letter replay" in cluster.client.explain_execution(shop.dead.id).command
    cluster.client.replay([shop.dead.id])
    cluster.advance(2 * HOUR)
    assert shop.done == ["step", "child", f"{replayed} of Mon"]


def test_a_late_replay_counts_for_the_successors_overlap_policy_until_it_is_cancelled(
    app: App, cluster: LocalCluster
) -> None:
    shop = Shop(app, cluster)
    shop.release("report", "refunds", cron="*/20 * * * *")
    (replay,) = cluster.client.replay([shop.dead.id])
    cluster.advance(HOUR / 2)
    assert shop.done == ["step", "child"]
    cluster.client.cancel(shop.dead.job_id)
    assert cluster.client.get_execution(replay).state == "CANCELLED"
    cluster.advance(HOUR / 3)
    assert shop.done == ["step", "child"] * 2


def test_a_persons_cancel_still_ends_the_dead_letters(app: App, cluster: LocalCluster) -> None:
    shop = Shop(app, cluster)
    cluster.client.cancel("report")
    with pytest.raises(RaftschedError, match="cancelled"):
        cluster.client.replay([shop.dead.id])
