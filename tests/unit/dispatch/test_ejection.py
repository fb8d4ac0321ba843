"""Outlier ejection on a real state machine, with a lease planner for each node and workers that act in virtual time."""

import random
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from raftsched.dispatch.lease_planner import LeasePlanner
from raftsched.internal.v1 import command_pb2
from raftsched.model.retry import LAST_ATTEMPT_CLASS
from raftsched.state.results import Leased
from raftsched.store import keys
from raftsched.store.queues import outlier_rows
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER
from tests.unit.dispatch.support import ManualClock, Submitted
from tests.unit.state.support.machines import QUEUE, Node

STEP_MS, HOUR_MS = 100, 3_600_000
Fails = Callable[[command_pb2.Profile], bool]


def always(_job: command_pb2.Profile) -> bool:
    return True


def never(_job: command_pb2.Profile) -> bool:
    return False


@dataclass
class Worker:
    session: int
    planner: LeasePlanner
    fails: Fails
    credit: int
    # Each attempt's end, token, execution, and whether it fails.
    running: list[tuple[int, int, int, bool]] = field(default_factory=list)
    started: Counter[str] = field(default_factory=Counter)


class Fleet:
    """A failure takes one step and has the fields in `failure`. A success takes `run_ms`."""

    def __init__(self, node: Node) -> None:
        self.node, self.clock, self.submitted = node, ManualClock(wall=node.now_ms), Submitted()
        self.planners = [LeasePlanner(machine=node.machine, submit=self.submitted, clock=self.clock) for _ in range(3)]
        self.workers: list[Worker] = []
        self.nodes, self.run_ms, self.succeeded, self.usual_failures = 1, 500, 0, 0
        self.failure: dict[str, Any] = {}
        self.ever_ejected: set[int] = set()
        self.ever_blamed: set[int] = set()

    def add(self, fails: Fails = never, *, slots: int = 8, queues: Sequence[str] = (QUEUE,)) -> Worker:
        session = self.node.open_session(*queues, ttl_ms=HOUR_MS)
        worker = Worker(session, self.planners[session % self.nodes], fails, slots)

        def start(leased: Leased) -> None:
            jobs = map(self.node.machine.profile, leased.profiles)
            for execution, attempt, job in zip(leased.executions, leased.attempts, jobs, strict=True):
                failed = attempt <= self.usual_failures or worker.fails(job)
                worker.running.append((self.node.now_ms + self.run_ms * (not failed), leased.token, execution, failed))
                worker.started[job.handler] += 1

        worker.planner.open(session, session, queues, start, frozenset({"mail", "other"}))
        worker.planner.credit(session, slots)
        self.workers.append(worker)
        return worker

    def add_many(self, count: int, fails: Fails = never) -> list[Worker]:
        return [self.add(fails) for _ in range(count)]

    def stop(self, worker: Worker) -> None:
        self.workers.remove(worker)
        worker.planner.close(worker.session)
        self.node.do(command_pb2.CloseSession(session=worker.session))

    def send(self, count: int, **settings: Any) -> None:
        defaults = {"handler": "mail", "max_attempts": 3, "initial_backoff_ms": 1_000, "run_timeout_ms": 0}
        self.node.create(count, due_ms=self.node.now_ms, **defaults | settings)

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds * 1_000 / STEP_MS)):
            self.skip(STEP_MS)
            self._report()
            self.node.fire()
            for planner in self.planners[: self.nodes]:
                self._apply()
                for proposal in planner.plan_slots() + planner.plan():
                    self.submitted(*proposal)
                self._apply()
            self.ever_ejected |= self.ejected()
            self.ever_blamed |= self.blamed()

    def skip(self, by_ms: int) -> None:
        self.node.advance(by_ms)
        self.clock.now_s, self.clock.wall = self.clock.now_s + by_ms / 1_000, self.node.now_ms

    def ejected(self) -> set[int]:
        return set(self.node.machine.ejections)

    def held_back(self) -> set[int]:
        ejections = outlier_rows.read_ejections(self.node.machine.view())
        return {session for session, _, ejection in ejections if not ejection.is_partial}

    def blamed(self) -> set[int]:
        ejections = outlier_rows.read_ejections(self.node.machine.view())
        return {session for session, _, ejection in ejections if ejection.is_confirmed}

    @property
    def dead_letters(self) -> int:
        return self.node.machine.counters.dead_letters

    def _apply(self) -> None:
        while self.submitted.waiting:
            self.submitted.resolve(self.node.do(self.submitted.commands[-len(self.submitted.waiting)]))

    def _report(self) -> None:
        ack, fail, now_ms = command_pb2.Ack(), command_pb2.Fail(), self.node.now_ms
        for worker in self.workers:
            ended = [one for one in worker.running if one[0] <= now_ms]
            worker.running = [one for one in worker.running if one[0] > now_ms]
            for _, token, execution, failed in ended:
                if failed:
                    fail.failures.add(token=token, execution=execution, error="no database", **self.failure)
                else:
                    times = {"started_ms": keys.pack_id(now_ms - self.run_ms), "ended_ms": keys.pack_id(now_ms)}
                    ack.blocks.add(token=token, executions=keys.pack_id(execution), **times)
            worker.credit += len(ended)
            worker.planner.credit(worker.session, worker.credit)
            if now_ms % 1_000 == 0:
                self.node.renew(worker.session, grant_timeout_ms=100 * HOUR_MS)
        self.succeeded += len(ack.blocks)
        self.node.batch(*[report for report in (ack, fail) if report.ByteSize()])


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Fleet]:
    node = Node(tmp_path)
    yield Fleet(node)
    node.check()
    before = dict(node.machine.ejections)
    node.machine.commit()
    node.reopen()
    assert node.machine.ejections == before
    node.machine.close()


@pytest.mark.parametrize(
    ("healthy", "broken", "nodes", "tenants"), [(4, 1, 1, 1), (3, 2, 1, 1), (1, 1, 1, 1), (4, 1, 3, 1), (2, 1, 1, 200)]
)
def test_broken_workers_get_only_probes_and_slow_nobody(
    fleet: Fleet, healthy: int, broken: int, nodes: int, tenants: int
) -> None:
    fleet.nodes = nodes
    fleet.add_many(healthy)
    bad = fleet.add_many(broken, always)
    fleet.send(500, tenants=[f"t{number}" for number in range(tenants)])
    fleet.run(6.1)
    assert fleet.ever_ejected == fleet.blamed() == {one.session for one in bad}
    assert max(one.started["mail"] for one in bad) <= 20
    assert (fleet.dead_letters, fleet.succeeded) == (0, healthy * 8 * 12)


def test_jobs_with_one_attempt_lose_only_the_first_lease_and_the_probes(fleet: Fleet) -> None:
    fleet.add_many(2)
    fleet.add(always)
    fleet.send(300, max_attempts=1)
    fleet.run(5)
    assert fleet.dead_letters <= 8 + 3


def test_the_only_ready_job_does_not_lose_all_its_attempts_to_probes(fleet: Fleet) -> None:
    fleet.run_ms = HOUR_MS
    fleet.add(slots=1)
    fleet.send(1)
    fleet.run(0.2)
    bad = fleet.add(always)
    fleet.send(5, max_attempts=1)
    fleet.run(0.3)
    fleet.send(1)
    for _ in range(9):
        fleet.run(0.3)
        fleet.skip(10_000)
    assert (bad.started["mail"], fleet.dead_letters) == (5 + 2, 5)


@pytest.mark.parametrize("run_ms", [500, HOUR_MS])
def test_a_probe_that_succeeds_or_keeps_running_ends_the_ejection(fleet: Fleet, run_ms: int) -> None:
    fleet.run_ms = run_ms
    fleet.add()
    bad = fleet.add(always)
    fleet.send(400)
    fleet.run(4)
    assert fleet.blamed() == {bad.session}
    bad.fails = never
    fleet.run(6)
    assert (fleet.ejected(), len(bad.running), fleet.dead_letters) == (set(), 8, 0)


def test_a_worker_is_not_blamed_while_the_others_only_run_older_jobs(fleet: Fleet) -> None:
    fleet.run_ms = HOUR_MS
    fleet.add()
    fleet.send(100)
    fleet.run(2)
    bad = fleet.add(always)
    fleet.run(10)
    assert (fleet.ejected(), fleet.ever_blamed, fleet.dead_letters) == ({bad.session}, set(), 0)


def test_a_worker_keeps_the_handlers_that_work_and_the_queues_that_only_it_serves(fleet: Fleet) -> None:
    fleet.add()
    bad = fleet.add(lambda job: (job.queue, job.handler) == (QUEUE, "mail"), queues=(QUEUE, "own"))
    fleet.send(200)
    fleet.send(200, handler="other")
    fleet.run(4)
    assert [*fleet.node.machine.ejections[bad.session]] == [(QUEUE, "mail")]
    assert bad.started["other"] >= 45
    fleet.send(8, queue="own")
    fleet.run(2)
    assert (fleet.node.machine.ready_by_queue["own"], fleet.blamed()) == (0, {bad.session})


@pytest.mark.parametrize("nodes", [1, 3])
def test_few_jobs_of_a_trickle_are_probes_and_they_find_the_recovery(fleet: Fleet, nodes: int) -> None:
    def trickle(count: int) -> None:
        for _ in range(count):
            fleet.send(1, max_attempts=1)
            fleet.run(0.2)
            fleet.skip(60_000)

    fleet.nodes = nodes
    fleet.add(queues=["unused"])
    bad = fleet.add(always, slots=100)
    trickle(4)
    # With three nodes, this worker's node is the first to see each job.
    fleet.add()
    fleet.send(2, max_attempts=1)
    trickle(26)
    assert fleet.blamed() == {bad.session}
    assert fleet.dead_letters <= 6 + 4
    bad.fails = never
    trickle(20)
    assert not fleet.ejected()


@pytest.mark.parametrize(("broken", "nodes", "run_ms"), [(2, 1, 2_000), (4, 3, 500), (2, 1, HOUR_MS)])
def test_a_broken_majority_leaves_the_retries_to_the_healthy_worker(
    fleet: Fleet, broken: int, nodes: int, run_ms: int
) -> None:
    fleet.nodes, fleet.run_ms = nodes, run_ms
    fleet.add()
    bad = fleet.add_many(broken, always)
    fleet.send(400)
    fleet.run(6.1)
    assert (fleet.dead_letters, fleet.succeeded) == (0, 8 * (6_000 // run_ms))
    assert (fleet.blamed(), fleet.held_back()) == ({one.session for one in bad}, set())
    for worker in bad:
        assert 3 * 8 <= worker.started["mail"] <= 7 * 8
        worker.fails = never
    fleet.run(2.5)
    assert {len(one.running) for one in bad} == {8}


@pytest.mark.suite("long")
def test_a_replica_that_restarts_often_makes_the_same_partial_ejections(fleet: Fleet, tmp_path: Path) -> None:
    fleet.add()
    fleet.add_many(2, always)
    fleet.send(80, tenants=["a", "b"])
    fleet.send(40, concurrency_key="k", concurrency_limit=4)
    fleet.run(4)
    assert len(fleet.ejected()) == 2
    replica = Node(tmp_path / "replica")
    for number, entry in enumerate(fleet.node.entries[len(replica.entries) :]):
        replica.apply(entry)
        if number % 7 == 0:
            replica.machine.commit()
            replica.reopen()
    assert replica.machine.digest == fleet.node.machine.digest
    replica.machine.close()


@pytest.mark.parametrize("is_celery", [False, True])
def test_a_broken_majority_gets_last_attempts_only_as_probes(fleet: Fleet, is_celery: bool) -> None:
    fleet.failure = {"permanent": True, "error_classes": [LAST_ATTEMPT_CLASS]} if is_celery else {}
    fleet.add()
    fleet.add_many(2, always)
    fleet.send(200, max_attempts=3 if is_celery else 1)
    fleet.run(4)
    assert fleet.dead_letters <= 2 * (8 + 3)


def test_ejected_workers_leave_the_probes_of_a_breaker_to_a_healthy_one(fleet: Fleet) -> None:
    fleet.node.do(command_pb2.PutLimit(scope=LIMIT_SCOPE_HANDLER, name="*", circuit_breaker=True))
    fleet.add_many(4, always)
    fleet.send(200)
    fleet.run(0.5)
    assert fleet.node.machine.queues.limits.circuits.open_slots()
    fleet.add(slots=1)
    fleet.run(10)
    assert fleet.succeeded >= 5


def test_a_worker_that_takes_no_work_does_not_keep_a_breaker_closed(fleet: Fleet) -> None:
    fleet.node.do(command_pb2.PutLimit(scope=LIMIT_SCOPE_HANDLER, name="*", circuit_breaker=True))
    fleet.node.open_session(ttl_ms=HOUR_MS)
    fleet.add_many(4, always)
    fleet.send(200)
    fleet.run(0.5)
    assert fleet.node.machine.queues.limits.circuits.open_slots()


def test_workers_are_readmitted_although_each_first_attempt_fails(fleet: Fleet) -> None:
    fleet.usual_failures, fleet.run_ms = 1, 1_000
    fleet.add_many(4)
    fleet.add(slots=0)
    fleet.send(40)
    fleet.run(0.3)
    fleet.add()
    assert len(fleet.ejected()) == 4
    for _ in range(7):
        fleet.run(2)
        fleet.send(40)
    assert (fleet.blamed(), fleet.dead_letters) == (set(), 0)


def test_an_outage_ejects_nobody_beside_a_worker_that_is_full_of_older_jobs(fleet: Fleet) -> None:
    fleet.run_ms = HOUR_MS
    fleet.add()
    fleet.send(100)
    fleet.run(2)
    fleet.add_many(2, always)
    fleet.run(1)
    assert not fleet.ever_ejected


def test_ejections_become_partial_and_then_end_as_the_healthy_workers_leave(fleet: Fleet) -> None:
    healthy, broken = fleet.add_many(2), fleet.add_many(2, always)
    fleet.send(200)
    fleet.run(3)
    assert fleet.blamed() == {one.session for one in broken}
    fleet.stop(healthy[0])
    fleet.run(1)
    assert not fleet.held_back()
    fleet.stop(healthy[1])
    fleet.run(1)
    assert not fleet.ejected()
    for worker in broken:
        fleet.stop(worker)
    assert not [*outlier_rows.read_windows(fleet.node.machine.view())]


@pytest.mark.suite("long")
def test_a_general_outage_blames_only_the_worker_that_stays_broken_after_it(fleet: Fleet) -> None:
    workers = fleet.add_many(3)
    fleet.send(800)
    fleet.run(1)
    for worker in workers:
        worker.fails = always
    fleet.run(2)
    assert not fleet.ever_ejected
    workers[0].fails = workers[1].fails = never
    fleet.run(6)
    assert fleet.ever_ejected == fleet.blamed() == {workers[2].session}


def test_an_outage_among_many_tenants_does_not_eject_the_largest_worker(fleet: Fleet) -> None:
    fleet.add(always, slots=4)
    fleet.add(always, slots=16)
    fleet.send(20, tenants=[f"t{number}" for number in range(20)])
    fleet.run(0.5)
    assert not fleet.ever_ejected


def test_an_outage_ejects_nobody_if_each_worker_fails_another_tenant(fleet: Fleet) -> None:
    for tenant in "ab":
        leased = fleet.node.run(fleet.add().session, 8, handler="mail", tenants=[tenant])
        fleet.node.fail(leased.token, leased.executions)
    assert not fleet.ejected()


def test_a_tenants_bad_jobs_do_not_eject_the_only_worker_with_free_slots(fleet: Fleet) -> None:
    fleet.run_ms = HOUR_MS
    fleet.add()
    fleet.send(8)
    fleet.run(0.5)
    fleet.add(lambda job: job.tenant == "bad")
    fleet.send(50, tenants=["bad"])
    fleet.run(2)
    assert not fleet.ever_ejected


@pytest.mark.suite("long")
def test_a_tenants_bad_jobs_do_not_hide_a_broken_worker(fleet: Fleet) -> None:
    fleet.add_many(2, lambda job: job.tenant == "bad")
    bad = fleet.add(always)
    fleet.send(800, tenants=["bad", "good"])
    fleet.run(5)
    assert fleet.ever_blamed == fleet.ejected() == {bad.session}


@pytest.mark.parametrize("share", [0.3, 0.6, 0.9])
def test_a_handler_that_is_flaky_everywhere_blames_nobody(fleet: Fleet, share: float) -> None:
    draw = random.Random(1).random
    fleet.add_many(3, lambda _job: draw() < share)
    fleet.send(300)
    fleet.run(4)
    assert not fleet.ever_blamed | fleet.ejected()


def test_the_failures_in_each_large_report_do_not_eject_a_worker_again_and_again(fleet: Fleet) -> None:
    fleet.run_ms, draw = STEP_MS, random.Random(1).random
    fleet.add()
    fleet.add(lambda _job: draw() < 0.2, slots=50)
    fleet.send(1_000)
    fleet.run(1)
    fleet.ever_ejected.clear()
    fleet.run(1)
    assert not fleet.ever_ejected


def test_stray_failures_are_forgotten_after_a_few_successes(fleet: Fleet) -> None:
    fleet.add(lambda job: job.max_attempts == 1)
    fleet.send(2, max_attempts=1)
    fleet.send(4)
    fleet.run(1)
    assert not [*outlier_rows.read_windows(fleet.node.machine.view())]


@pytest.mark.parametrize(
    "failure", [{"permanent": True}, {"snooze": True, "retry_after_ms": 1_000}, {"error_classes": ["BadInput"]}]
)
def test_permanent_errors_and_snoozes_eject_nobody(fleet: Fleet, failure: dict[str, Any]) -> None:
    fleet.failure = failure
    fleet.add()
    fleet.add(always)
    fleet.send(50, non_retryable_errors=["BadInput"])
    fleet.run(1)
    assert not fleet.ever_ejected


def test_a_rewind_of_the_clock_does_not_delay_the_recovery(fleet: Fleet) -> None:
    fleet.add()
    bad = fleet.add(always)
    fleet.send(50)
    fleet.run(1)
    assert fleet.ejected()
    fleet.node.rewind(HOUR_MS)
    fleet.node.renew(bad.session)
    assert not fleet.ejected()
