"""How slot time and contended limits are divided among queues, priorities, tenants and handlers."""

from collections import Counter
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.scheduler import candidates, reservations
from raftsched.state.scheduler.shares import accounts
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER, LIMIT_SCOPE_QUEUE, LIMIT_SCOPE_TENANT
from tests.unit.state.support.limits import counts, delete, put
from tests.unit.state.support.machines import QUEUE, Node, replayed
from tests.unit.state.support.sealed import SealedNode
from tests.unit.state.support.slots import Worker, add_backlog
from tests.unit.state.support.workers import open_with, settings_of


def put_weight(node: Node, tenant: str, weight: int) -> None:
    node.do(command_pb2.PutLimit(scope=LIMIT_SCOPE_TENANT, name=tenant, weight=weight))


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    ("settings", "share", "slots", "prefetch"),
    [
        ({"queue": "other"}, 0.5, 3, 0),
        ({"priority": 9}, 0.9, 4, 0),
        ({"priority": 9}, 0.9, 4, 30),
        ({"tenant": "other"}, 0.5, 1, 0),
        ({"tenant": "heavy"}, 0.75, 5, 30),
        ({"handler": "other"}, 0.5, 4, 30),
    ],
)
def test_short_jobs_get_their_share_of_the_slot_time_beside_long_ones(
    node: Node, settings: dict[str, Any], share: float, slots: int, prefetch: int
) -> None:
    put_weight(node, "heavy", 3)
    add_backlog(node, "long", 100, 2_000)
    add_backlog(node, "short", 700, 200, **settings)
    worker = Worker(node, slots, QUEUE, "other", prefetch=prefetch)
    worker.run(10_000)
    used = worker.run(20_000)
    assert used["short"] / slots == pytest.approx(share, abs=0.06)
    assert sum(used.values()) == pytest.approx(slots)


def test_prefetch_gives_jobs_of_unknown_length_no_more_than_their_slots(node: Node) -> None:
    add_backlog(node, "long", 100, 3_600_000)
    add_backlog(node, "short", 400, 100, tenant="other")
    assert Worker(node, 8, prefetch=50).run(5_000) == {"long": 4, "short": 4}


@pytest.mark.parametrize("settings", [{"handler": "limited"}, {"concurrency_key": "k", "concurrency_limit": 2}])
@pytest.mark.parametrize(("backlog", "prefetch"), [(100, 4), (100, 20), (15, 20)])
def test_long_jobs_do_not_fill_the_prefetch_that_limited_ones_leave(
    node: Node, settings: dict[str, Any], backlog: int, prefetch: int
) -> None:
    put(node, LIMIT_SCOPE_HANDLER, "limited", concurrency=2)
    add_backlog(node, "long", backlog, 3_000, handler="export")
    add_backlog(node, "short", 200, 200, priority=9, **settings)
    assert Worker(node, 4, prefetch=prefetch).run(9_000) == {"long": 2, "short": 2}


def test_a_weight_holds_among_more_tenants_than_a_lease_compares(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(candidates, "SPARE_TENANTS", 4)
    put_weight(node, "heavy", 20)
    add_backlog(node, "heavy", 100, 1_000, tenant="heavy")
    add_backlog(node, "others", 300, 1_000, tenants=[f"t{number}" for number in range(60)])
    assert Worker(node, 2).run(80_000)["heavy"] == pytest.approx(0.5, abs=0.1)


@pytest.mark.suite("long")
def test_prefetch_is_shared_among_more_tenants_than_a_lease_compares(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(candidates, "SPARE_TENANTS", 2)
    for tenant in "abcdefgh":
        for handler in "wxyz":
            add_backlog(node, tenant, 20, 100, tenant=tenant, handler=handler)
    assert Worker(node, 8, prefetch=16).run(5_000) == pytest.approx(dict.fromkeys("abcdefgh", 1), abs=0.15)


def test_with_equal_run_times_the_lower_priorities_share_a_tenth(node: Node) -> None:
    for priority in (0, 2, 9):
        add_backlog(node, str(priority), 60, 1_000, priority=priority)
    (worker := Worker(node, 1)).run(40_000)
    assert "".join(worker.starts) == ("9" * 18 + "20") * 2


def test_lower_priorities_share_the_tenth_of_one_that_runs_out(node: Node) -> None:
    for priority in (9, 5, 1):
        node.create(180, priority=priority)
    node.fire()
    assert Counter(settings_of(node, node.lease(node.open_session(), 205), "priority")) == {9: 180, 5: 10 + 5, 1: 10}


def test_the_highest_weight_passes_down_as_priorities_run_out(node: Node) -> None:
    for priority in range(10):
        node.create(30 if priority < 2 else 2, priority=priority)
    node.fire()
    leased = Counter(settings_of(node, node.lease(node.open_session(), 36), "priority"))
    assert leased == dict.fromkeys(range(2, 10), 2) | {1: 18, 0: 2}


def test_weights_hold_however_the_slots_are_leased(node: Node) -> None:
    for tenant, weight in (("a", 1), ("b", 5), ("c", 2), ("idle", 100)):
        put_weight(node, tenant, weight)
        node.create(2 if tenant == "idle" else 300, tenant=tenant)
    node.fire()
    session = node.open_session()
    total = sum([counts(node, node.lease(session, size)) for size in (7, 100, 1, 14, 200)], Counter[str]())
    assert total == {"a": 40, "b": 200, "c": 80, "idle": 2}


def test_an_idle_tenant_saves_up_no_credit(node: Node) -> None:
    add_backlog(node, "a", 100, 1_000, tenant="a")
    add_backlog(node, "b", 1, 1_000, tenant="b")
    (worker := Worker(node, 1)).run(30_000)
    add_backlog(node, "b", 100, 1_000, tenant="b")
    assert worker.run(4_000) == {"a": 0.5, "b": 0.5}


def test_a_limited_tenant_saves_up_no_credit(node: Node) -> None:
    put(node, LIMIT_SCOPE_TENANT, "a", concurrency=1)
    for tenant in "ab":
        add_backlog(node, tenant, 300, 1_000, tenant=tenant)
    (worker := Worker(node, 5)).run(40_000)
    delete(node, LIMIT_SCOPE_TENANT, "a")
    worker.run(6_000)
    assert worker.run(10_000) == {"a": 2.5, "b": 2.5}


@pytest.mark.suite("long")
def test_the_slot_that_a_tenant_with_endless_jobs_leaves_is_shared(node: Node) -> None:
    add_backlog(node, "endless", 3, 3_600_000, tenant="a")
    (worker := Worker(node, 4)).run(1_000)
    for tenant, run_ms in (("a", 3_600_000), ("b", 100), ("c", 1_000)):
        add_backlog(node, tenant, 100, run_ms, tenant=tenant)
    assert worker.run(10_000) == pytest.approx({"endless": 3, "b": 0.5, "c": 0.5}, abs=0.1)


def test_slots_of_another_worker_pool_do_not_count(node: Node) -> None:
    node.create(100, tenant="a", handler="elsewhere")
    node.create(100, tenants="ab")
    node.fire()
    node.lease(open_with(node, "elsewhere"), 50)
    assert counts(node, node.lease(open_with(node, "h"), 10)) == {"a": 5, "b": 5}


@pytest.mark.suite("long")
@pytest.mark.parametrize("spare", [1, candidates.SPARE_TENANTS])
def test_a_flood_of_new_tenants_starves_no_earlier_one(node: Node, monkeypatch: pytest.MonkeyPatch, spare: int) -> None:
    monkeypatch.setattr(candidates, "SPARE_TENANTS", spare)
    add_backlog(node, "earlier", 50, 1_000, tenant="earlier")
    worker = Worker(node, 1)
    for number in range(50):
        add_backlog(node, "new", 2, 1_000, tenants=[f"a{number}", f"b{number}"])
        worker.run(1_000)
    assert worker.starts.count("earlier") >= 3


def test_a_lone_job_does_not_wait_for_a_batch_with_a_tenant_for_each_job(node: Node) -> None:
    add_backlog(node, "slow", 1, 60_000)
    add_backlog(node, "batch", 400, 100, tenants=[f"t{number}" for number in range(400)])
    (worker := Worker(node, 4)).run(500)
    add_backlog(node, "tick", 1, 1, tenant="cron", handler="other")
    assert "tick" in worker.run(500)


@pytest.mark.suite("long")
@pytest.mark.parametrize("slots", [4, 8])
def test_a_limit_is_divided_whatever_else_its_tenants_run(node: Node, slots: int) -> None:
    put(node, LIMIT_SCOPE_HANDLER, "h", concurrency=1)
    add_backlog(node, "a", 100, 200, tenant="a")
    add_backlog(node, "b", 100, 1_000, tenant="b")
    add_backlog(node, "other", 200, 1_000, tenant="a", handler="other")
    assert Worker(node, slots).run(20_000) == pytest.approx({"a": 0.5, "b": 0.5, "other": slots - 1}, abs=0.06)


@pytest.mark.parametrize(
    ("scope", "name", "queue", "handler"),
    [
        (LIMIT_SCOPE_TENANT, "t", "other", "g"),
        (LIMIT_SCOPE_HANDLER, "h", "other", "h"),
        (LIMIT_SCOPE_QUEUE, QUEUE, QUEUE, "g"),
    ],
)
def test_a_limit_is_divided_among_services_while_their_workers_ask(
    node: Node, scope: int, name: str, queue: str, handler: str
) -> None:
    put(node, scope, name, concurrency=4)
    node.create(50, tenant="t")
    node.create(50, tenant="t", queue=queue, handler=handler)
    node.fire()
    slow, quick = Worker(node, 10).session, Worker(node, 10, queue).session
    node.batch(*[command_pb2.NameHandlers(session=one, handlers=[own]) for one, own in ((slow, "h"), (quick, handler))])
    assert len(node.lease(slow, 10).jobs) == 2
    for _ in range(5):
        leased = node.lease(quick, 10, queue)
        assert len(leased.jobs) == 2
        node.advance(1_000)
        node.ack(leased.token, leased.executions)
        assert not node.lease(slow, 8).jobs
    node.advance(reservations.PATIENCE_MS)
    assert len(node.lease(slow, 8).jobs) == 2


def test_a_rate_is_divided_by_starts(node: Node) -> None:
    put(node, LIMIT_SCOPE_HANDLER, "h", rate_per_s=1)
    put_weight(node, "long", 3)
    add_backlog(node, "short", 50, 1, tenant="short")
    add_backlog(node, "long", 50, 5_000, tenant="long")
    worker = Worker(node, 10)
    for _ in range(20):
        worker.run(1_000)
    assert Counter(worker.starts) == {"short": 5, "long": 15}


@pytest.mark.suite("long")
@pytest.mark.parametrize("settings", [{"tenant": "limited"}, {"concurrency_key": "k", "concurrency_limit": 1}])
def test_priorities_share_the_time_of_a_limit_or_key(node: Node, settings: dict[str, Any]) -> None:
    put(node, LIMIT_SCOPE_TENANT, "limited", concurrency=1)
    add_backlog(node, "low", 50, 1_000, **settings)
    add_backlog(node, "high", 200, 300, priority=9, **settings)
    assert Worker(node, 4).run(30_000) == pytest.approx({"high": 0.9, "low": 0.1}, abs=0.02)


def test_accounts_are_bounded_and_end_with_the_backlog(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(accounts, "MAX_ACCOUNTS", 40)
    add_backlog(node, "a", 100, 600, tenants=[f"t{number}" for number in range(50)])
    (worker := Worker(node, 7, prefetch=3)).run(6_000)
    assert 0 < len(node.machine._context.accounts.table) <= 40
    other = replayed(node, tmp_path / "other", range(len(node.entries)))
    assert other.dump() == node.dump()
    other.machine.close()
    worker.run(6_000)
    assert node.table("share_accounts") == []


@pytest.mark.parametrize("written_at_level", [3, 5])
def test_leases_from_before_the_upgrade_count(tmp_path: Path, written_at_level: int) -> None:
    old = SealedNode(tmp_path, written_at_level)
    old.create(30, tenant="a")
    old.fire()
    old.lease(session := old.open_session(), 10)
    old.create(30, tenant="b", concurrency_key="k", concurrency_limit=20)
    old.fire()
    with old.converted() as node:
        assert counts(node, node.lease(session, 14)) == {"a": 2, "b": 12}


def test_a_batch_with_a_tenant_for_each_job_delays_no_other_handler_if_its_jobs_end_together(node: Node) -> None:
    add_backlog(node, "batch", 100, 100, tenants=[f"t{number}" for number in range(100)])
    (worker := Worker(node, 4)).run(200)
    add_backlog(node, "tick", 1, 100, handler="other")
    assert "tick" in worker.run(100)


def test_late_acknowledgements_do_not_make_short_jobs_too_long_for_a_prefetch(node: Node) -> None:
    node.create(40, tenants="ab")
    node.fire()
    leased = node.lease(session := Worker(node, 4).session, 4)
    node.advance(3_000)
    node.ack(leased.token, leased.executions, node.now_ms - 2_000, node.now_ms - 1_900)
    assert len(node.lease_many([command_pb2.LeaseShare(session=session, limit=12, prefetch=8)])[0].jobs) == 12


def test_reconnecting_workers_cause_at_most_one_recount(node: Node) -> None:
    sessions = [node.open_session() for _ in range(accounts.FEW_LEASES + 5)]
    hellos = [command_pb2.NameHandlers(session=one, slot_pool={"handlers": ["p"], "slots": 1}) for one in sessions]
    node.batch(*hellos)
    node.create(len(sessions))
    node.fire()
    leases = node.lease_many([command_pb2.LeaseShare(session=one, limit=1) for one in sessions])
    moves = [command_pb2.SetSessionQueues(session=one, queues=[QUEUE, "other"]) for one in sessions]
    counter = node.machine._context.accounts
    with mock.patch.object(counter, "_all_leased", wraps=counter._all_leased) as recounts:
        for expected, commands in enumerate((hellos, moves)):
            node.batch(*commands)
            node.ack(leases[expected].token, leases[expected].executions)
            assert recounts.call_count == expected
