"""By default, a handler that keeps failing gets only probes. That protects its backlog, and delays no healthy work."""

from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import circuit_settings
from raftsched.model.errors import InvalidField
from raftsched.model.limits import HOUR_MS
from raftsched.model.retry import CHILD_FAILED_CLASS
from raftsched.state.queries.demand import count_leasable
from raftsched.state.results import CircuitsClosed
from raftsched.state.scheduler import probes
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_QUEUE, LIMIT_SCOPE_TENANT
from tests.unit.state.rules.circuits.fleet import Fleet, always, never
from tests.unit.state.support.machines import QUEUE


def pace(fleet: Fleet, bad: int = 300, **settings: Any) -> None:
    """Sends bad jobs to a worker of 50 slots, until their handler is paced."""
    fleet.add(slots=50)
    fleet.send(bad, "bad", **settings)
    fleet.run(5, lambda: fleet.open)
    assert [one.is_breaker for one in fleet.open] == [False]


def test_a_hundred_failures_in_a_row_leave_one_probe_a_second_until_a_success(fleet: Fleet) -> None:
    fleet.add(slots=10)
    fleet.send(300)
    fleet.fails = always
    assert fleet.run(5, lambda: fleet.open) == 100
    assert fleet.run(6) == 6
    fleet.fails = never
    fleet.run(1.5)
    assert not fleet.open
    assert fleet.run(1) == 20


@pytest.mark.suite("long")
def test_an_outage_of_ten_minutes_costs_few_of_5000_jobs(fleet: Fleet) -> None:
    fleet.add(), fleet.add()
    fleet.send(5_000)
    fleet.run(1)
    fleet.fails = always
    fleet.run(3)
    fleet.step_ms = 1_000
    fleet.run(600)
    assert 0 < fleet.dead <= 120


def test_the_probes_do_not_use_up_the_attempts_of_small_tenants(fleet: Fleet) -> None:
    fleet.add(slots=50)
    fleet.step_ms, fleet.fails = 1_000, always
    fleet.send(500, tenant="big")
    fleet.run(10)
    fleet.send(3, "small", tenants=["a", "b", "c"])
    fleet.run(60)
    fleet.fails = never
    fleet.run(30, lambda: fleet.succeeded["small"] == 3)
    assert fleet.succeeded["small"] == 3


def test_an_outage_that_comes_and_goes_is_paced_each_time(fleet: Fleet) -> None:
    fleet.add(slots=25)
    fleet.send(1_000)
    for _ in range(3):
        fleet.fails = always
        assert fleet.run(3) <= 230
        fleet.fails = never
        fleet.run(2.5)
        assert not fleet.open


def test_successes_from_before_an_outage_do_not_let_it_through(fleet: Fleet) -> None:
    fleet.add(slots=60)
    fleet.run_ms = 10_000
    for _ in range(10):
        fleet.send(1)
        fleet.run(1)
    fleet.fails = always
    fleet.send(1_000)
    assert fleet.run(10) <= 170
    assert fleet.succeeded[""] == 10


@pytest.mark.parametrize("run_ms", [100, 3_000])
def test_a_steady_share_of_failures_opens_nothing_even_in_large_reports(fleet: Fleet, run_ms: int) -> None:
    fleet.add(slots=2_000)
    fleet.run_ms, fleet.step_ms = run_ms, run_ms // 3
    for step in range(8):
        fleet.send(120 if step >= 4 else 1, "bad", max_attempts=1)
        fleet.send(200)
        fleet.run(fleet.step_ms / 1_000)
    assert not fleet.ever_open


@pytest.mark.parametrize(
    ("bad", "good"),
    [
        ({}, {}),
        ({"tenants": [f"t{number}" for number in range(100)]}, {"tenant": "acme"}),
        ({"concurrency_key": "down", "concurrency_limit": 50}, {"concurrency_key": "up", "concurrency_limit": 50}),
        ({"concurrency_key": "api", "concurrency_limit": 50}, {"concurrency_key": "api", "concurrency_limit": 50}),
        ({"priority": 9}, {}),
    ],
    ids=["one lane", "tenants", "keys", "one key", "priorities"],
)
def test_new_jobs_behind_bad_ones_start_soon(fleet: Fleet, bad: dict[str, Any], good: dict[str, Any]) -> None:
    pace(fleet, **bad)
    fleet.send(10, "good", **good)
    fleet.run(8, lambda: fleet.succeeded["good"] == 10)
    assert fleet.succeeded["good"] == 10


@pytest.mark.parametrize("field", ["tenant", "concurrency_key"])
def test_newer_jobs_of_dead_hosts_do_not_hide_a_healthy_host(fleet: Fleet, field: str) -> None:
    def of_host(name: str) -> dict[str, Any]:
        return {field: name, "max_attempts": 1, "concurrency_limit": 20 * (field != "tenant")}

    for number in range(25):
        fleet.send(4, "bad", **of_host(f"dead-{number}"))
    pace(fleet, 1)
    for name in [*(f"dead-{number}" for number in range(12)), "up", *(f"dead-{number}" for number in range(12, 25))]:
        fleet.send(1 if name == "up" else 15, "good" if name == "up" else "bad", **of_host(name))
    fleet.run(2.2)
    assert fleet.starts("good")


def test_probes_find_one_healthy_tenant_among_more_than_they_compare(
    fleet: Fleet, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(probes, "_MOST_TENANTS", 40)
    pace(fleet, tenants=[f"t{number}" for number in range(150)], max_attempts=20)
    fleet.send(1, "good", tenant="t77")
    fleet.run(15, lambda: fleet.starts("good"))
    assert fleet.starts("good")


def test_probes_find_good_jobs_between_bad_ones(fleet: Fleet) -> None:
    fleet.send(400, "bad")
    fleet.send(200, "good")
    pace(fleet, 400)
    fleet.run(12, lambda: len(fleet.starts("good")) == 200)
    assert len(fleet.starts("good")) == 200


def test_probes_prefer_jobs_that_have_never_failed_but_each_third_is_the_oldest(fleet: Fleet) -> None:
    pace(fleet, max_attempts=20)
    fleet.run(6)
    newest, spread, oldest, *others = fleet.started[-6:]
    assert [one.number for one in (newest, spread, oldest, *others[:2])] == [1, 1, 2, 1, 1]
    assert (newest.execution, oldest.execution) == (300, 1)
    assert 100 < spread.execution < 300


def test_jobs_that_all_need_a_retry_get_done(fleet: Fleet) -> None:
    fleet.add(slots=50)
    fleet.fails = lambda attempt: attempt.number == 1
    fleet.send(400)
    fleet.run(15, lambda: fleet.succeeded[""] == 400)
    assert (fleet.ever_open, fleet.succeeded[""]) == (True, 400)


def test_after_a_false_alarm_the_streak_is_four_times_as_long_for_a_minute(fleet: Fleet) -> None:
    pace(fleet, 1_000, max_attempts=1)
    fleet.send(1, "good")
    fleet.run(5, lambda: not fleet.open)
    assert 350 <= fleet.run(5, lambda: fleet.open) <= 400
    fleet.send(1, "good")
    fleet.run(5, lambda: not fleet.open)
    fleet.skip(60_000)
    assert fleet.run(5, lambda: fleet.open) <= 100


def test_after_a_false_alarm_dead_tenants_do_not_crowd_out_a_healthy_one(fleet: Fleet) -> None:
    fleet.add(slots=10)
    fleet.step_ms, fleet.run_ms = 20, 400
    fleet.send(600, "bad", tenants=[f"t{number}" for number in range(60)], max_attempts=10)
    fleet.run(1, lambda: fleet.open)
    fleet.send(6, "good", tenant="acme")
    fleet.run(4, lambda: len(fleet.starts("good")) == 6)
    assert len(fleet.starts("good")) == 6


def test_probes_that_keep_running_admit_more(fleet: Fleet) -> None:
    pace(fleet, 100, max_attempts=1)
    fleet.run_ms = HOUR_MS
    fleet.send(50, "long")
    fleet.run(13)
    assert (len(fleet.starts("long")), len(fleet.open)) == (50, 1)


def test_probes_obey_limits_and_the_order_of_a_key(fleet: Fleet) -> None:
    pace(fleet, 100, max_attempts=1)
    fleet.run_ms = 2_500
    fleet.put_limit("full", LIMIT_SCOPE_TENANT, concurrency=1)
    ordered = fleet.send(3, "ordered", concurrency_key="account", concurrency_limit=1)
    fleet.send(3, "limited", tenant="full")
    fleet.run(3.4)
    assert len(fleet.starts("limited")) == 1
    fleet.run(10)
    assert len(executions := [one.execution for one in fleet.starts("ordered")]) == len(ordered)
    assert executions == sorted(executions)


@pytest.mark.parametrize("other", [{"handler": "other"}, {"namespace": "production"}])
@pytest.mark.parametrize("is_sent_first", [False, True])
def test_other_work_passes_also_through_shared_keys(fleet: Fleet, other: dict[str, str], is_sent_first: bool) -> None:
    keys = [{"concurrency_key": f"account-{number}", "concurrency_limit": 1} for number in range(8)]
    fleet.send(100, "bad", max_attempts=1)
    for key in keys:
        fleet.send(2, "bad", **key)
    if not is_sent_first:
        pace(fleet, 1)
    for key in keys:
        fleet.send(1, "good", **key | other)
    if is_sent_first:
        pace(fleet, 1)
    fleet.run(0.3)
    assert len(fleet.starts("good")) == len(keys)


def test_slow_probes_take_only_their_share_of_the_slots(fleet: Fleet) -> None:
    pace(fleet, 100, max_attempts=1)
    fleet.stop(fleet.workers[0])
    fleet.add(slots=2)
    fleet.run_ms = 2_000
    fleet.send(50, "probe")
    fleet.send(50, "good", handler="other")
    fleet.run(1.5)
    assert len(fleet.starts("probe")) <= len(fleet.starts("good"))


@pytest.mark.parametrize(
    ("settings", "failure"),
    [
        ({"handler": "shell.run"}, {}),
        ({"fifo": True}, {}),
        ({}, {"permanent": True}),
        ({}, {"error_classes": [CHILD_FAILED_CLASS]}),
        ({"non_retryable_errors": ["ValueError"]}, {"error_classes": ["ValueError"]}),
        ({}, {"snooze": True, "retry_after_ms": 60_000}),
    ],
)
def test_exempt_failures_pace_nothing(fleet: Fleet, settings: dict[str, Any], failure: dict[str, Any]) -> None:
    fleet.add(slots=100)
    fleet.failure = failure
    fleet.send(200, "bad", max_attempts=1, **settings)
    assert (fleet.run(0.4), fleet.ever_open) == (200, False)


@pytest.mark.parametrize("name", ["mail", "*"])
def test_a_limit_switches_the_pace_off_at_once(fleet: Fleet, name: str) -> None:
    pace(fleet, max_attempts=1)
    fleet.put_limit(name, ignore_streaks=True)
    fleet.run(1)
    assert fleet.dead == 300


def test_only_a_handler_without_a_breaker_can_ignore_streaks(fleet: Fleet) -> None:
    for scope, has_breaker in ((LIMIT_SCOPE_QUEUE, False), (LIMIT_SCOPE_TENANT, False), (3, True)):
        put = command_pb2.PutLimit(scope=scope, name="a", ignore_streaks=True, circuit_breaker=has_breaker)
        assert fleet.node.refused(InvalidField, put).field == "limit.ignore_streaks"


def test_a_command_ends_the_pace(fleet: Fleet) -> None:
    pace(fleet)
    fleet.node.refused(InvalidField, command_pb2.CloseCircuits())
    for name, count in (("other", 0), ("mail", 1), ("mail", 0)):
        assert fleet.node.do(command_pb2.CloseCircuits(handler=name)) == CircuitsClosed(count)
    assert fleet.run(0.1) == 50


def test_the_leader_sets_the_numbers(fleet: Fleet) -> None:
    started = command_pb2.LeaderStarted(circuit_settings=circuit_settings.INITIAL)
    started.circuit_settings.handler_streak = 0
    fleet.node.refused(InvalidField, started)
    started.circuit_settings.handler_streak = 20
    fleet.node.do(started)
    fleet.node.drop_memory()
    fleet = Fleet(fleet.node)
    fleet.add(slots=10)
    fleet.send(100, "bad")
    assert fleet.run(5, lambda: fleet.open) == 20


def test_a_paced_handler_keeps_the_demand_for_its_slots(fleet: Fleet) -> None:
    pace(fleet)
    machine = fleet.node.machine
    assert count_leasable(machine.lane_counts([QUEUE]), machine.queues.limits, machine.now_ms) == 50


def test_probes_continue_after_a_rewind_of_the_clock(fleet: Fleet) -> None:
    pace(fleet)
    fleet.node.rewind(HOUR_MS)
    fleet.node.tick()
    assert fleet.run(3.1) == 3


def test_a_circuit_expires(fleet: Fleet) -> None:
    pace(fleet)
    fleet.skip(700_000)
    fleet.node.reclaim_all()
    assert not fleet.node.machine.queues.limits.circuits.by_slot


@pytest.mark.parametrize("failure", [{"snooze": True, "retry_after_ms": 60_000}, {"permanent": True}], ids=str)
def test_a_probe_that_shows_nothing_is_replaced_at_once(fleet: Fleet, failure: dict[str, Any]) -> None:
    pace(fleet)
    fleet.run(0.3)
    fleet.failure = failure
    assert fleet.run(4) >= 40
    assert fleet.open


def test_snoozes_from_before_the_pace_admit_no_probes(fleet: Fleet) -> None:
    fleet.add(slots=200)
    fleet.run_ms = HOUR_MS
    fleet.send(20)
    fleet.send(500, "bad", max_attempts=1)
    fleet.run(5, lambda: fleet.open)
    fleet.run(0.2)
    snoozes = command_pb2.Fail()
    for one in fleet.starts(""):
        snoozes.failures.add(token=one.token, execution=one.execution, snooze=True, retry_after_ms=60_000)
    fleet.node.do(snoozes)
    assert (len(snoozes.failures), fleet.run(1)) == (20, 1)


def test_queues_with_their_own_workers_share_the_probes_on_any_nodes(fleet: Fleet) -> None:
    fleet.nodes = 3
    fleet.add(slots=20, queues=["bulk"]), fleet.add(queues=["web"])
    fleet.send(500, "bad", queue="bulk")
    fleet.run(5, lambda: fleet.open)
    fleet.send(10, "bad", queue="web")
    fleet.run(6)
    assert fleet.starts_on(fleet.workers[1])


def test_probes_go_on_when_the_workers_of_another_queue_have_died(fleet: Fleet) -> None:
    fleet.nodes = 3
    live, dead = fleet.add(slots=20, queues=["bulk"]), fleet.add(queues=["web"])
    fleet.send(500, "bad", queue="bulk"), fleet.send(500, "bad", queue="web")
    fleet.run(3)
    fleet.workers.remove(dead)
    dead.planner.close(dead.session)
    before = len(fleet.starts_on(live))
    fleet.run(12)
    assert len(fleet.starts_on(live)) - before >= 10


def test_probes_prefer_schedules_whose_previous_run_has_succeeded(fleet: Fleet) -> None:
    fleet.add(slots=50)
    fleet.put_limit(ignore_streaks=True)
    tags = [b"good" if 150 <= number < 165 else b"bad" for number in range(300)]
    fleet.node.create(300, due_ms=fleet.node.now_ms, every_ms=5_000, handler="mail", payloads=tags, max_attempts=1)
    fleet.run(4)
    fleet.put_limit(concurrency=1_000)
    fleet.run(2, lambda: fleet.open)
    assert (len(fleet.open), len(fleet.starts("good"))) == (1, 15)
    fleet.run(3)
    assert len(fleet.starts("good")) == 30
