"""The pace of failing handlers and circuit breakers, with workers that keep their slots full."""

from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.jitter import mix64
from raftsched.model.limits import DAY_MS, HOUR_MS
from raftsched.model.retry import CHILD_FAILED_CLASS, LAST_ATTEMPT_CLASS
from raftsched.state.queries.demand import count_leasable
from raftsched.state.results import LimitStored, SessionOpened
from raftsched.state.rules.executions import usual_failures
from raftsched.state.scheduler import circuits
from raftsched.state.scheduler.limits import handler_slot
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER, LIMIT_SCOPE_QUEUE, LIMIT_SCOPE_TENANT
from tests.snapshots import write_snapshot
from tests.unit.state.support.limits import delete
from tests.unit.state.support.machines import QUEUE, Node

SLOTS, RUN_MS, PER_S = 8, 1_000, 16
MANY_TENANTS = [f"t{number}" for number in range(1_000)]


class Attempt(NamedTuple):
    token: int
    execution: int
    job: int
    tenant: str
    worker: int


def up(_: Attempt) -> bool:
    return False


def down(_: Attempt) -> bool:
    return True


def percent(failing: int) -> Callable[[Attempt], bool]:
    return lambda one: mix64(one.token + one.execution) % 100 < failing


class Fleet:
    """Two workers of SLOTS slots. A success takes RUN_MS, and a failure is reported at the next step."""

    def __init__(self, node: Node, jobs: int = 1_000, **settings: Any) -> None:
        self.node = node
        self.sessions = [node.open_session(worker=name) for name in "ab"]
        # The end of each running attempt; 0 if it fails.
        self.running: dict[Attempt, int] = {}
        self.successes: Counter[str] = Counter()
        node.create(jobs, **settings)

    @property
    def circuits(self) -> circuits.Circuits:
        return self.node.machine.queues.limits.circuits

    @property
    def dead(self) -> int:
        return self.node.machine.counters.dead_letters

    def run(self, seconds: int, fails: Callable[[Attempt], bool], step_ms: int = 100, **failure: Any) -> int:
        """Returns the number of starts."""
        node, starts = self.node, 0
        for _ in range(seconds * 1000 // step_ms):
            node.advance(step_ms)
            self._report(failure)
            node.fire()
            self.sessions.reverse()
            for session in self.sessions:
                if free := SLOTS - sum(one.worker == session for one in self.running):
                    leased = node.lease(session, free)
                    for execution, job, tenant in zip(leased.executions, leased.jobs, leased.tenants, strict=True):
                        one = Attempt(leased.token, execution, job, tenant, session)
                        self.running[one] = 0 if fails(one) else node.now_ms + RUN_MS
                        starts += 1
        return starts

    def _report(self, failure: dict[str, Any]) -> None:
        fail, acks = command_pb2.Fail(), dict[int, list[int]]()
        for one in [one for one, end_ms in self.running.items() if end_ms <= self.node.now_ms]:
            if self.running.pop(one):
                acks.setdefault(one.token, []).append(one.execution)
                self.successes[one.tenant] += 1
            else:
                fail.failures.add(token=one.token, execution=one.execution, error="down", **failure)
        for token, executions in acks.items():
            self.node.ack(token, executions)
        if fail.failures:
            self.node.do(fail)


def put_breaker(node: Node, scope: int = LIMIT_SCOPE_HANDLER, name: str = "*") -> None:
    node.want(LimitStored, command_pb2.PutLimit(scope=scope, name=name, circuit_breaker=True))


@pytest.mark.suite("long")
@pytest.mark.parametrize("tenants", [[""], list("abcde"), MANY_TENANTS], ids=len)
@pytest.mark.parametrize("failing", [100, pytest.param(90, marks=pytest.mark.soak)])
def test_an_outage_starts_no_more_than_before_and_ends_soon(node: Node, tenants: list[str], failing: int) -> None:
    fleet = Fleet(node, tenants=tenants)
    assert fleet.run(2, up) == 2 * PER_S
    fleet.run(1, percent(failing))
    assert 0.8 * 6 * PER_S <= fleet.run(6, percent(failing)) <= 1.1 * 6 * PER_S * 100 / failing
    assert fleet.run(5, up) >= 4 * PER_S
    assert not fleet.circuits.tripped


def test_a_handler_that_never_succeeded_starts_once_a_second_in_each_slot(node: Node) -> None:
    fleet = Fleet(node)
    assert fleet.run(1, down) >= 100
    assert fleet.run(3, down) == 3 * PER_S


def test_failing_shell_commands_do_not_delay_those_of_other_hosts(node: Node) -> None:
    fleet = Fleet(node, 1, handler="shell.run")
    fleet.run(2, up)
    node.create(50, handler="shell.run", max_attempts=1)
    fleet.run(1, down)
    node.create(50, handler="shell.run", queue="db1")
    node.fire()
    assert len(node.lease(node.open_session("db1"), 50, "db1").executions) == 50


def test_failing_fifo_jobs_keep_their_turns(node: Node) -> None:
    fleet = Fleet(node, 400, fifo=True)
    assert fleet.run(4, down, permanent=True, error_classes=["OSError", LAST_ATTEMPT_CLASS]) == 400
    assert not fleet.circuits.tripped


def test_a_batch_after_a_trickle_is_not_paced_like_a_single_slot(node: Node) -> None:
    fleet = Fleet(node, 1)
    for _ in range(12):
        fleet.run(2, up, 500)
        node.create()
    node.create(200)
    fleet.run(1, down)
    assert fleet.run(4, down) == 4 * PER_S // 2


def test_a_steady_share_of_failures_costs_no_throughput(node: Node) -> None:
    put_breaker(node)
    fleet = Fleet(node)
    for _ in range(8):
        fleet.run(1, percent(20))
        assert not fleet.circuits.tripped


@pytest.mark.parametrize(("has_breaker", "usual"), [(False, 5), (True, 1)])
def test_usual_failures_slow_nothing_but_further_ones_do(node: Node, has_breaker: bool, usual: int) -> None:
    calls = Counter[int]()

    def at_first(one: Attempt) -> bool:
        calls[one.job] += 1
        return calls[one.job] <= usual

    if has_breaker:
        put_breaker(node)
    retry = {"max_attempts": 20, "initial_backoff_ms": 200, "max_backoff_ms": 200}
    fleet = Fleet(node, 32, **retry)
    fleet.run(25, at_first, 500)
    assert fleet.successes.total() == 32
    node.create(32, **retry)
    for _ in range(usual + 5):
        fleet.run(1, at_first, 250)
        assert not fleet.circuits.tripped
    assert fleet.successes.total() == 64
    node.create(32, **retry)
    fleet.run(usual + 3, down, 250)
    assert fleet.circuits.tripped


def test_an_early_outage_does_not_let_a_later_one_through(node: Node) -> None:
    fleet = Fleet(node, 12, max_attempts=5, initial_backoff_ms=1_000)
    fleet.run(6, down, 250)
    fleet.run(10, up, 500)
    assert all(map(usual_failures.of, fleet.circuits.baselines.values()))
    node.create(500, max_attempts=5)
    fleet.run(1, down)
    assert fleet.run(2, down) <= 2 * PER_S


def test_the_retries_after_an_outage_do_not_become_usual(node: Node) -> None:
    fleet = Fleet(node, 150, max_attempts=9)
    for seconds, fails in ((3, up), (3, down), (8, up)):
        fleet.run(seconds, fails, 250)
    (baseline,) = fleet.circuits.baselines.values()
    assert baseline.retried >= PER_S
    assert not usual_failures.of(baseline)


@pytest.mark.parametrize(
    "failure",
    [
        {"permanent": True},
        {"snooze": True, "retry_after_ms": 10},
        {"error_classes": ["Bad"]},
        {"error_classes": [CHILD_FAILED_CLASS]},
    ],
    ids=str,
)
def test_permanent_errors_and_snoozes_slow_nothing(node: Node, failure: dict[str, Any]) -> None:
    put_breaker(node)
    assert Fleet(node, 200, non_retryable_errors=["Bad"]).run(1, down, **failure) == 10 * 2 * SLOTS


def test_one_tenants_bad_jobs_slow_no_other_tenant(node: Node) -> None:
    put_breaker(node)
    fleet = Fleet(node, 200, tenant="bad")
    assert fleet.run(3, down) < 2 * PER_S
    node.create(200, tenant="good")
    fleet.run(4, lambda one: one.tenant == "bad")
    assert fleet.successes["good"] == 3 * PER_S
    assert len(fleet.circuits.tripped) == 1


def test_a_broken_worker_does_not_slow_a_healthy_one(node: Node) -> None:
    put_breaker(node)
    fleet = Fleet(node)
    broken = fleet.sessions[0]
    fleet.run(5, lambda one: one.worker == broken)
    assert fleet.successes.total() == 4 * SLOTS
    assert not fleet.circuits.tripped


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    ("scope", "name", "tenants"),
    [
        (LIMIT_SCOPE_HANDLER, "*", MANY_TENANTS),
        (LIMIT_SCOPE_HANDLER, "h", [""]),
        (LIMIT_SCOPE_QUEUE, QUEUE, ["a", "b"]),
        (LIMIT_SCOPE_TENANT, "a", ["a"]),
    ],
)
def test_an_outage_of_an_hour_costs_no_backlog(node: Node, scope: int, name: str, tenants: list[str]) -> None:
    put_breaker(node, scope, name)
    fleet = Fleet(node, 150, tenants=tenants, max_attempts=2)
    fleet.run(2, up)
    assert fleet.run(60, down, 500) < 60
    assert fleet.run(3_600, down, 60_000) <= 60
    node.check()
    fleet.run(30, up, 500)
    assert (fleet.successes.total(), fleet.dead, fleet.circuits.open_slots()) == (150, 0, [])


def test_rare_successes_do_not_let_an_outage_through(node: Node) -> None:
    put_breaker(node)
    fleet = Fleet(node)
    fleet.run(2, up)
    assert fleet.run(120, percent(95), 500) < 120


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    "layout", ["one lane", pytest.param("bad tail", marks=pytest.mark.soak), "a key each", "a tenant each"]
)
def test_bad_jobs_at_the_head_do_not_keep_a_breaker_open(node: Node, layout: str) -> None:
    put_breaker(node)
    fleet = Fleet(node, 1)
    for number in range(199):
        key = {"concurrency_key": str(number), "concurrency_limit": 1} if layout == "a key each" else {}
        node.create(tenant=str(number) if layout == "a tenant each" else "", **key)
    good = range(61, 191 if layout == "bad tail" else 201)
    fleet.run(50, lambda one: one.job not in good, 250)
    assert fleet.successes.total() == len(good)
    assert fleet.dead >= 40


@pytest.mark.parametrize("handler", ["h", "other"])
def test_bad_jobs_do_not_hold_up_their_key(node: Node, handler: str) -> None:
    put_breaker(node)
    fleet = Fleet(node, 15, concurrency_key="k", concurrency_limit=1)
    node.create(5, handler=handler, concurrency_key="k", concurrency_limit=1)
    fleet.run(150, lambda one: one.job <= 15, 1_000)
    assert fleet.successes.total() == 5


@pytest.mark.suite("long")
@pytest.mark.parametrize("end", ["recovery", "deletion", "update"])
def test_probes_that_were_set_aside_return_when_the_breaker_closes(node: Node, end: str) -> None:
    put_breaker(node, name="h")
    fleet = Fleet(node, 20, concurrency_key="k", concurrency_limit=1, max_attempts=4)
    fleet.run(2, down)
    fleet.run(900, down, 15_000)
    assert any(one.set_aside for one in fleet.circuits.tripped.values())
    node.machine.commit()
    node.reopen()
    if end == "deletion":
        delete(node, LIMIT_SCOPE_HANDLER, "h")
    elif end == "update":
        node.want(LimitStored, command_pb2.PutLimit(scope=LIMIT_SCOPE_HANDLER, name="h", concurrency=5))
    fleet.run(40, up, 1_000)
    assert (fleet.successes.total(), fleet.dead) == (20, 0)
    node.check()


def test_a_surviving_probe_admits_more_until_one_fails(node: Node) -> None:
    put_breaker(node)
    fleet = Fleet(node, 100)
    fleet.run(1, down)
    fleet.run(70, down, 1_000)
    session, probes = fleet.sessions[0], dict[int, int]()
    for _ in range(30):
        node.advance(1_000)
        node.renew(session, *sorted({*probes.values()}))
        leased = node.lease(session, 2)
        probes |= dict.fromkeys(leased.executions, leased.token)
    assert len(probes) >= 10
    fleet.running = {Attempt(token, execution, 0, "", session): 0 for execution, token in probes.items()}
    assert fleet.run(10, down, 1_000) <= 2


def test_last_attempts_eject_a_worker(node: Node) -> None:
    fleet = Fleet(node, 200)
    broken = fleet.sessions[0]
    fleet.run(2, lambda one: one.worker == broken, permanent=True, error_classes=["OSError", LAST_ATTEMPT_CLASS])
    assert node.machine.ejections
    assert fleet.dead < 3 * SLOTS


def test_last_attempts_open_a_breaker_but_never_run_again(node: Node) -> None:
    put_breaker(node)
    fleet = Fleet(node, 200)
    starts = fleet.run(4, down, permanent=True, error_classes=["OSError", LAST_ATTEMPT_CLASS])
    assert fleet.dead + len(fleet.running) == starts < 2 * PER_S


@pytest.mark.parametrize("has_breaker", [False, True])
def test_an_outage_keeps_the_demand_for_the_slots_in_use(node: Node, has_breaker: bool) -> None:
    if has_breaker:
        put_breaker(node)
    fleet = Fleet(node, 300, tenants=list("abc"))
    fleet.run(2, up)
    fleet.run(3, down)
    leasable = count_leasable(node.machine.lane_counts({QUEUE}), node.machine.queues.limits, node.now_ms)
    assert leasable + len(fleet.running) == 2 * SLOTS


@pytest.mark.suite("long")
def test_only_bad_jobs_become_dead_letters_after_a_day(node: Node) -> None:
    put_breaker(node)
    fleet = Fleet(node, 12)
    fleet.run(1, down)
    fleet.run(DAY_MS // 1000, down, HOUR_MS // 2)
    assert not fleet.dead
    fleet.run(1_200, down, 15_000)
    assert fleet.dead == 12


def test_deleting_a_breaker_closes_it(node: Node) -> None:
    put_breaker(node)
    fleet = Fleet(node, 100)
    fleet.run(2, down)
    delete(node, LIMIT_SCOPE_HANDLER, "*")
    assert fleet.run(1, up) == PER_S


@pytest.mark.suite("long")
def test_a_replica_that_restarts_often_decides_alike_across_a_rewind(node: Node, tmp_path: Path) -> None:
    fleet = Fleet(node, 300, tenants=list("abc"))
    fleet.run(2, up, 250)
    fleet.run(1, percent(90), 250)
    put_breaker(node)
    fleet.run(5, down, 250)
    # If only the tenants' breakers were open, each would have its own probes.
    assert handler_slot(1) in fleet.circuits.open_slots()
    node.rewind(HOUR_MS)
    assert 0 < fleet.run(5, down, 250) < 10
    fleet.run(8, up, 250)
    replica = Node(tmp_path / "replica")
    for number, entry in enumerate(node.entries[len(replica.entries) :]):
        replica.apply(entry)
        if number % 7 == 0:
            replica.machine.commit()
            replica.reopen()
    assert replica.machine.digest == node.machine.digest
    replica.machine.close()


@pytest.mark.parametrize("broken", [1, 2])
def test_a_snapshot_has_the_ejections_and_open_breakers(node: Node, tmp_path: Path, broken: int) -> None:
    put_breaker(node)
    fleet = Fleet(node, 300)
    fleet.run(2, up, 250)
    fleet.run(4, lambda one: one.worker <= broken, 250)
    assert node.machine.ejections if broken == 1 else fleet.circuits.open_slots()
    node.machine.commit()
    write_snapshot(node.machine, tmp_path / "snapshot")
    replica, installed = Node(tmp_path / "replica"), len(node.entries)
    replica.machine.install_snapshot(tmp_path / "snapshot")
    fleet.run(6, up, 250)
    for index, entry in enumerate(node.entries[installed:], installed + 1):
        replica.machine.apply_entry(index, 1, entry)
    assert replica.machine.digest == node.machine.digest
    replica.machine.close()


def test_circuits_are_bounded_and_expire(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(circuits, "MAX_CIRCUITS", 20)
    fleet = Fleet(node, 200, tenants=MANY_TENANTS)
    fleet.run(2, down)
    assert fleet.circuits.tripped
    assert len(fleet.circuits.by_slot) <= 20
    node.advance(2 * circuits.IDLE_MS)
    node.reclaim_all()
    assert not fleet.circuits.by_slot
    assert not node.machine.queues.limits.limited


def test_the_sweep_removes_circuits_and_baselines_with_their_names(node: Node) -> None:
    fleet = Fleet(node, 1, max_attempts=1)
    fleet.run(1, down)
    assert fleet.circuits.by_slot
    node.do(command_pb2.DeleteJob(job=1))
    node.do(command_pb2.Sweep(limit=10_000))
    assert (fleet.circuits.by_slot, fleet.circuits.baselines) == ({}, {})


def test_nothing_is_paced_below_the_level(tmp_path: Path) -> None:
    node = Node(tmp_path, level=levels.CIRCUITS - 1)
    assert Fleet(node, 200).run(1, down) == 10 * 2 * SLOTS
    node.machine.close()


@pytest.mark.suite("long")
@pytest.mark.parametrize("keyed", [{}, {"concurrency_key": "k", "concurrency_limit": PER_S}], ids=["keyless", "keyed"])
@pytest.mark.parametrize("has_own_workers", [False, True])
def test_namespaces_with_one_handler_name_have_separate_breakers(
    node: Node, has_own_workers: bool, keyed: dict[str, Any]
) -> None:
    def in_shop(one: Attempt) -> bool:
        return one.job <= 300

    put_breaker(node)
    fleet = Fleet(node, 300, namespace="shop", max_attempts=5, initial_backoff_ms=1_000, **keyed)
    if has_own_workers:
        node.batch(*(command_pb2.CloseSession(session=one) for one in fleet.sessions))
        openings = [
            command_pb2.OpenSession(worker=name, queues=[QUEUE], ttl_ms=HOUR_MS, namespace=name)
            for name in ("shop", "billing")
        ]
        fleet.sessions = [node.want(SessionOpened, one).session for one in openings]
    node.create(1_000, namespace="billing")
    fleet.run(3, up, 250)
    fleet.run(6, in_shop, 250)
    before = fleet.successes.total()
    starts = fleet.run(10, in_shop, 250)
    succeeded = fleet.successes.total() - before
    assert succeeded >= 9 * (SLOTS if has_own_workers else PER_S)
    assert starts - succeeded <= 10
    assert (len(fleet.circuits.open_slots()), fleet.dead) == (1, 0)
