"""The votes by which workers agree on schedules below level 5. The tests run each worker's rounds themselves."""

import random
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest

from raftsched.client import AccessMode, JobSpec, JobState, Role, SyncClient, Worker
from raftsched.client.tasks.earlier import labels, votes
from raftsched.testing import LocalCluster
from tests.soak import seeds

# After so many rounds, every change has been made: two until a new vote, and then those that the vote must stand.
ENOUGH_ROUNDS = 3 + max(votes.ROUNDS_TO_WIN.values())
OFTEN, SELDOM = {"cron": "* * * * *"}, {"every": 120}
RUNS_IN_TWO_MINUTES = {"often": 2, "seldom": 1}
SETTINGS: dict[str | None, dict[str, Any]] = {"often": OFTEN, "seldom": SELDOM, None: {}}
# A name that no user has chosen, like a Django project's default.
DERIVED = "store"
# A code version: for each task, the key of its SETTINGS.
Code = dict[str, str | None]


def application(name: str, code: Code, **options: Any) -> Worker:
    app = Worker(application=name, **options)
    app._derived_application = DERIVED
    for task, kind in code.items():
        app.task(name=task, **SETTINGS[kind])(lambda: None)
    return app


class Running:
    """A worker that has started. A worker writes nothing when it stops, so dropping it is both a stop and a crash."""

    def __init__(self, app: Worker) -> None:
        self._app, self._voter = app, app._registrar()._voter
        self.run_round()

    def run_round(self) -> None:
        self._app._call(partial(self._app._in_namespace, self._voter.run_round))


def register(app: Worker) -> None:
    app._call(partial(app._in_namespace, app._registrar()._voter.register))


def start(name: str, code: Code) -> Running:
    return Running(application(name, code))


def run_rounds(*workers: Running, count: int = ENOUGH_ROUNDS) -> None:
    for _ in range(count):
        for worker in workers:
            worker.run_round()


def start_as_0_3_0(cluster: LocalCluster, name: str, code: Code) -> None:
    """Makes the call with which a worker of 0.3.0 registers its schedules."""
    specs = [task.schedule for task in application(name, code).tasks.values() if task.schedule]
    is_named = name not in ("", DERIVED)
    cluster.client.apply(specs, application=f"tasks.{name}" if is_named else "tasks", prune=is_named, take_over=True)


@dataclass(frozen=True)
class Stored:
    id: int
    kind: str
    is_paused: bool


def stored(cluster: LocalCluster) -> dict[str, Stored]:
    return {
        job.name: Stored(job.id, "often" if job.cron else "seldom", job.state is JobState.PAUSED)
        for job in cluster.jobs()
        if job.state in (JobState.SCHEDULED, JobState.PAUSED)
    }


def kinds(cluster: LocalCluster) -> dict[str, str]:
    return {name: one.kind for name, one in stored(cluster).items()}


def writes(cluster: LocalCluster) -> int:
    return sum(1 for _ in cluster.client.audit(linearizable=True))


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    runner = Worker()
    runner.fallback(lambda _context: None)
    with LocalCluster(runner) as cluster:
        yield cluster


class Rollouts:
    """Generates starts, stops and pauses, and compares the cluster with a model after each of them."""

    def __init__(self, cluster: LocalCluster, seed: int) -> None:
        self.cluster, self.random = cluster, random.Random(seed)
        self.versions = [(self.random.choice(["shop", "shop", DERIVED]), self._code()) for _ in range(3)]
        self.workers: dict[Running, Code] = {}
        self.paused: set[str] = set()
        self.before: dict[str, Stored] = {}
        # The definitions that each schedule's job has had.
        self.history: set[tuple[int, str]] = set()

    def _code(self) -> Code:
        tasks = self.random.sample(["shop.a", "shop.b", "shop.tasks.c"], self.random.randint(1, 3))
        return {"shop.mail": None} | {task: self.random.choice(["often", "seldom", "seldom", None]) for task in tasks}

    def step(self) -> None:
        action = self.random.choices(["start", "start 0.3.0", "stop", "pause", "rounds"], [4, 1, 3, 2, 5])[0]
        name, code = self.random.choice(self.versions)
        if action == "start":
            self.start(name, code)
        elif action == "start 0.3.0":
            # Such a worker overwrites and prunes at will, and forgets earlier definitions. The next round restores what
            # is missing, with its pause.
            start_as_0_3_0(self.cluster, name, code)
            self.history.clear()
            self.start(name, code, is_checked=False)
            run_rounds(*self.workers, count=1)
            self.before = stored(self.cluster)
        elif action == "stop" and self.workers:
            del self.workers[self.random.choice([*self.workers])]
        elif action == "pause" and self.before:
            task = self.random.choice(sorted(self.before))
            (self.cluster.client.resume if task in self.paused else self.cluster.client.pause)(task)
            self.paused ^= {task}
        elif action == "rounds":
            self.run_rounds(self.random.randint(1, 4))
        self.check()

    def start(self, name: str, code: Code, *, is_checked: bool = True) -> None:
        worker = start(name, code)
        if is_checked:
            self.check(starting=code)
        self.workers[worker] = code

    def run_rounds(self, count: int) -> None:
        for _ in range(count):
            run_rounds(*self.random.sample([*self.workers], len(self.workers)), count=1)
            self.check()

    def check(self, starting: Code | None = None) -> None:
        now = stored(self.cluster)
        wanted = {(task, kind) for code in self.workers.values() for task, kind in code.items() if kind}
        assert {task for task, _ in wanted} <= now.keys()
        assert {task for task, one in now.items() if one.is_paused} == self.paused & now.keys()
        for task, old in self.before.items():
            if (old.is_paused and task in self.paused) or any(task == one for one, _ in wanted):
                assert now[task].id == old.id
            if (task, old.kind) in wanted and now[task].kind != old.kind:
                assert starting is not None, "only a starting worker overrules a running worker"
                assert (old.id, now[task].kind) not in self.history, "and only with a new definition"
        self.history |= {(one.id, one.kind) for task, one in now.items() if now[task] != self.before.get(task)}
        self.before = now

    def end(self) -> None:
        """Ends the rollout with the workers of one version, which need not have started last."""
        if not self.workers:
            self.start(*self.random.choice(self.versions))
        code = self.random.choice([*self.workers.values()])
        self.workers = {worker: code for worker, its in self.workers.items() if its is code}
        self.run_rounds(ENOUGH_ROUNDS + 2)
        running = {task: kind for task, kind in code.items() if kind and task not in self.paused}
        assert {task: one.kind for task, one in self.before.items() if not one.is_paused} == running
        self.cluster.run_until_idle()
        ran = Counter(one.handler for one in self.cluster.advance(120))
        assert ran == {task: RUNS_IN_TWO_MINUTES[kind] for task, kind in running.items()}


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(1, 40, first=1))
def test_generated_rollouts_end_with_the_schedules_of_the_remaining_workers(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(votes, "SEARCH_ROUNDS", 3)
    rollouts = Rollouts(cluster, seed)
    for _ in range(2):
        for _ in range(10):
            rollouts.step()
        rollouts.end()


@pytest.mark.suite("long")
def test_workers_side_by_side_keep_every_tick_and_flip_nothing(cluster: LocalCluster) -> None:
    old, new = {"shop.a": "seldom", "shop.b": "seldom"}, {"shop.a": "often", "shop.c": "seldom"}
    workers = [start("shop", old), start("shop", new)]
    before, ran = stored(cluster), Counter[str]()
    assert kinds(cluster) == old | new
    for _ in range(ENOUGH_ROUNDS + 1):
        workers[0] = start("shop", old) if ran["shop.c"] == 1 else workers[0]
        run_rounds(*workers, count=1)
        ran.update(one.handler for one in cluster.advance(30))
        assert stored(cluster) == before
    assert ran == {"shop.a": 4, "shop.b": 2, "shop.c": 2}


@pytest.mark.suite("long")
def test_the_number_of_writes_does_not_grow_with_the_number_of_workers(cluster: LocalCluster) -> None:
    old, new = ([start("shop", {"shop.a": kind}) for _ in range(5)] for kind in ("seldom", "often"))
    before = writes(cluster)
    run_rounds(*(worker for pair in zip(old, new, strict=True) for worker in pair), count=4)
    assert 0 < writes(cluster) - before <= 2 * 4
    run_rounds(*new, count=1)
    before = writes(cluster)
    run_rounds(*new, count=2)
    assert writes(cluster) == before


@pytest.mark.parametrize(("was", "now"), [("", "shop"), ("shop", DERIVED), (DERIVED, "shop"), ("shop", "")])
def test_a_renamed_application_removes_its_own_schedules_only(
    cluster: LocalCluster, caplog: pytest.LogCaptureFixture, was: str, now: str
) -> None:
    start(was, {"shop.mail": None, "library.clean": None, "shop.a": "seldom"})
    start("blog", {"library.clean": None, "blog.a": "seldom"})
    start("admin", {"shop.admin.a": "seldom"})
    start_as_0_3_0(cluster, "", {"shop.old": "seldom", "wiki.a": "seldom"})
    cluster.client.ensure_job(JobSpec("shop.mail", name="shop.mail", every=120))
    run_rounds(start(now, {"shop.mail": None, "library.clean": None}))
    assert kinds(cluster).keys() == {"blog.a", "shop.admin.a", "shop.old", "wiki.a", "shop.mail"}
    assert caplog.text.count("shop.old has no task here") == 1
    assert "wiki.a" not in caplog.text


@pytest.mark.parametrize("shared", [None, "seldom"])
def test_applications_with_chosen_names_leave_each_others_schedules_alone(
    cluster: LocalCluster, caplog: pytest.LogCaptureFixture, shared: str | None
) -> None:
    start("mail", {"shop.shared": shared, "shop.mail": "often", "shop.optional": "often"})
    reports: Code = {"shop.shared": shared, "shop.report": "often", "shop.optional": None}
    register(application("reports", reports))
    run_rounds(start("reports", reports))
    assert kinds(cluster).keys() - {"shop.shared"} == {"shop.mail", "shop.optional", "shop.report"}
    assert "shop.mail is another application's" in caplog.text


def test_applications_in_one_package_may_have_functions_of_the_same_name(cluster: LocalCluster) -> None:
    for name in ("mail", "reports"):
        register(application(name, {f"shop.{name}.clean_up": "often"}))
    assert stored(cluster).keys() == {"shop.mail.clean_up", "shop.reports.clean_up"}


@pytest.mark.parametrize("count", [29, 31, 32])
def test_a_schedule_may_use_all_labels(cluster: LocalCluster, count: int) -> None:
    own = {f"key{number}": "value" for number in range(count)}

    def labelled(kind: str) -> Running:
        app = Worker(application="shop")
        app.task(name="shop.a", labels=own, **SETTINGS[kind])(lambda: None)
        return Running(app)

    old, new = labelled("seldom"), labelled("often")
    run_rounds(old, new)
    assert kinds(cluster) == {"shop.a": "often"}
    assert cluster.client.get("shop.a").labels.items() >= own.items()
    run_rounds(start("shop", {}))
    assert kinds(cluster) == {}


@pytest.mark.parametrize("is_old_0_3_0", [False, True])
def test_a_pause_outlasts_a_rollback(cluster: LocalCluster, is_old_0_3_0: bool) -> None:
    new = application("shop", {"shop.purge": "often"})
    register(new)
    cluster.client.pause("shop.purge", "deletes too much")
    if is_old_0_3_0:
        start_as_0_3_0(cluster, "shop", {})
    else:
        register(application("shop", {}))
    register(new)
    job = cluster.client.get("shop.purge")
    assert (job.state, job.pause_note, job.cron) == (JobState.PAUSED, "deletes too much", OFTEN["cron"])
    assert cluster.advance(120) == []
    cluster.client.resume("shop.purge")
    register(application("shop", {}))
    assert stored(cluster) == {}
    register(new)
    assert not stored(cluster)["shop.purge"].is_paused


def test_a_pause_is_finished_after_a_crash_of_the_worker_that_restored_it(cluster: LocalCluster) -> None:
    cluster.client.ensure_job(JobSpec("shop.a", name="shop.a", every=10**6, labels={labels.PAUSE: "why"}))
    start("shop", {"shop.a": "often"})
    job = cluster.client.get("shop.a")
    assert (job.state, job.pause_note, job.cron) == (JobState.PAUSED, "why", OFTEN["cron"])


def test_an_update_by_hand_lasts_until_a_worker_starts(cluster: LocalCluster) -> None:
    worker = start("shop", {"shop.a": "often"})
    cluster.client.update("shop.a", priority=7)
    run_rounds(worker)
    assert cluster.client.get("shop.a").priority == 7
    start("shop", {"shop.a": "often"})
    assert cluster.client.get("shop.a").priority == 0


def test_a_schedule_that_has_reached_its_end_does_not_start_again(cluster: LocalCluster) -> None:
    def limited(max_runs: int) -> Running:
        app = Worker(application="shop")
        app.task(name="shop.a", every=60, max_runs=max_runs)(lambda: None)
        return Running(app)

    old, new = limited(2), limited(1)
    assert len(cluster.advance(180)) == 1
    run_rounds(old, new)
    assert cluster.client.get("shop.a").max_runs == 1
    cluster.client.delete("shop.a")
    run_rounds(new)
    assert cluster.advance(180) == []


@pytest.mark.suite("long")
def test_an_editor_of_one_namespace_and_queue_suffices(cluster: LocalCluster) -> None:
    admin = cluster.client.create_token("admin", Role.ADMIN).token
    editor, worker = (
        cluster.client.create_token(role.lower(), role, namespace="shop", queues=["default"]).token
        for role in (Role.EDITOR, Role.WORKER)
    )
    with SyncClient(token=admin, namespace="shop") as client:
        client.set_access_mode(AccessMode.ENFORCE)
        version = partial(application, namespace="shop", token=editor)
        old = Running(version("shop", {"shop.a": "seldom", "shop.b": "seldom"}))
        new = Running(version(DERIVED, {"shop.a": "often", "shop.c": "seldom"}))
        run_rounds(old, new, count=3)
        run_rounds(old)
        assert {job.name: job.cron for job in client.list(state=JobState.SCHEDULED)} == {"shop.a": None, "shop.b": None}
        assert application("", {"shop.a": None}, namespace="shop", token=worker).register_schedules() == []
        assert not client.refusals()
