"""A circuit breaker keeps a backlog through an outage, and lets a few bad jobs end."""

from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS
from raftsched.model.retry import LAST_ATTEMPT_CLASS
from raftsched.state.scheduler import circuits
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER, LIMIT_SCOPE_QUEUE, LIMIT_SCOPE_TENANT
from tests.unit.state.rules.circuits.fleet import Fleet, always, never
from tests.unit.state.support.limits import delete
from tests.unit.state.support.machines import QUEUE

BREAKERS = [
    (LIMIT_SCOPE_HANDLER, "*"),
    (LIMIT_SCOPE_HANDLER, "mail"),
    (LIMIT_SCOPE_QUEUE, QUEUE),
    (LIMIT_SCOPE_TENANT, "t0"),
]


def trip(fleet: Fleet, count: int = 60, tag: str = "", **settings: Any) -> None:
    """Begins an outage, with the breaker `*` unless there is one."""
    if not fleet.node.machine.queues.limits.breakers:
        fleet.put_limit(circuit_breaker=True)
    fleet.add(slots=10)
    fleet.fails = always
    fleet.send(count, tag, **settings)
    fleet.run(30, lambda: fleet.open)
    assert {one.is_breaker for one in fleet.open} == {True}


@pytest.mark.parametrize(("scope", "name"), BREAKERS)
def test_an_outage_costs_no_job_and_reaches_no_other_namespace(fleet: Fleet, scope: int, name: str) -> None:
    fleet.put_limit(name, scope, circuit_breaker=True)
    trip(fleet, tenant="t0", max_attempts=2)
    fleet.step_ms = 500
    fleet.run(25)
    assert fleet.run(20) == 4
    fleet.fails, fleet.step_ms = lambda attempt: not attempt.tag, 100
    fleet.send(5, "production", tenant="t0", namespace="production")
    fleet.run(0.1)
    assert len(fleet.starts("production")) == 5
    fleet.fails = never
    fleet.run(12, lambda: fleet.succeeded[""] == 60)
    assert (fleet.succeeded[""], fleet.dead, fleet.open) == (60, 0, [])


def test_an_outage_of_many_tenants_with_one_job_each_opens_the_handlers_breaker(fleet: Fleet) -> None:
    trip(fleet, tenants=[f"t{number}" for number in range(60)], max_attempts=2)
    assert (fleet.run(5), fleet.dead) == (4, 0)


def test_one_tenants_outage_keeps_its_jobs_and_slows_no_other_tenant(fleet: Fleet) -> None:
    trip(fleet, tenant="down", max_attempts=2)
    fleet.fails = lambda attempt: not attempt.tag
    fleet.send(40, "good", tenant="up")
    fleet.run(2.2)
    assert (fleet.succeeded["good"], fleet.dead, len(fleet.open)) == (40, 0, 1)


@pytest.mark.parametrize(("count", "attempts"), [(24, 1), (12, 3), (2, 60)])
def test_a_few_bad_jobs_end_as_their_retry_policy_says(fleet: Fleet, count: int, attempts: int) -> None:
    fleet.put_limit(circuit_breaker=True)
    fleet.add()
    fleet.send(count, "bad", max_attempts=attempts, initial_backoff_ms=1, max_backoff_ms=1)
    assert fleet.run(40, lambda: fleet.dead == count) == count * attempts
    assert fleet.dead == count


def test_a_breaker_does_not_pace_exempt_jobs(fleet: Fleet) -> None:
    fleet.put_limit(circuit_breaker=True)
    fleet.add(slots=20)
    fleet.send(20, "bad", fifo=True, max_attempts=8, initial_backoff_ms=1, max_backoff_ms=1)
    assert (fleet.run(2), fleet.ever_open) == (160, False)


def test_the_runs_of_one_schedule_open_no_breaker(fleet: Fleet) -> None:
    fleet.put_limit(circuit_breaker=True)
    fleet.add()
    fleet.send(1, "bad", every_ms=1_000, max_attempts=1)
    fleet.step_ms = 500
    fleet.run(30)
    assert (fleet.dead >= 29, fleet.ever_open) == (True, False)


def test_bad_jobs_do_not_hold_up_their_key(fleet: Fleet) -> None:
    key = {"concurrency_key": "account", "concurrency_limit": 1}
    trip(fleet, 27, "bad", initial_backoff_ms=5_000, **key)
    fleet.fails = never
    fleet.run(5)
    fleet.send(1, "good", **key)
    fleet.run(10, lambda: fleet.starts("good"))
    assert fleet.starts("good")


def test_last_attempts_open_a_breaker_but_never_run_again(fleet: Fleet) -> None:
    fleet.failure = {"permanent": True, "error_classes": ["OSError", LAST_ATTEMPT_CLASS]}
    trip(fleet, fifo=True)
    fleet.run(3.1)
    assert fleet.dead == len(fleet.started) == 33


def test_probes_cost_attempts_again_after_a_day(fleet: Fleet) -> None:
    trip(fleet, max_attempts=1)
    dead = fleet.dead
    fleet.run(3)
    assert fleet.dead == dead == 25
    fleet.skip(DAY_MS)
    fleet.run(0.3)
    assert fleet.dead > dead


def test_a_breaker_that_is_added_during_a_pace_spares_the_probes(fleet: Fleet) -> None:
    fleet.add(slots=50)
    fleet.send(200, "bad", max_attempts=1)
    fleet.run(0.5)
    fleet.put_limit(circuit_breaker=True)
    fleet.run(5)
    assert fleet.dead <= 101


def test_a_handlers_own_limit_decides_before_that_of_all_handlers(fleet: Fleet) -> None:
    fleet.put_limit(ignore_streaks=True)
    fleet.put_limit("mail", circuit_breaker=True)
    trip(fleet)
    fleet.put_limit(circuit_breaker=True)
    assert fleet.open
    fleet.put_limit("mail", ignore_streaks=True)
    assert not fleet.open


@pytest.mark.parametrize(("scope", "name"), BREAKERS[1:])
def test_a_breaker_closes_by_command_and_with_its_limit(fleet: Fleet, scope: int, name: str) -> None:
    fleet.put_limit(name, scope, circuit_breaker=True)
    trip(fleet, 200, tenant="t0")
    field = {LIMIT_SCOPE_HANDLER: "handler", LIMIT_SCOPE_QUEUE: "queue", LIMIT_SCOPE_TENANT: "tenant"}[scope]
    fleet.node.do(command_pb2.CloseCircuits(**{field: name}))
    assert not fleet.open
    fleet.run(1, lambda: fleet.open)
    assert fleet.open
    delete(fleet.node, scope, name)
    assert (fleet.open, fleet.run(0.1)) == ([], 10)


def test_the_number_of_circuits_is_bounded(fleet: Fleet, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(circuits, "MAX_CIRCUITS", 10)
    trip(fleet, tenants=[f"t{number}" for number in range(60)])
    assert len(fleet.node.machine.queues.limits.circuits.by_slot) <= 10


@pytest.mark.parametrize("failure", [{"snooze": True, "retry_after_ms": 1_000}, {"permanent": True}], ids=str)
def test_a_breaker_goes_on_protecting_when_the_error_changes(fleet: Fleet, failure: dict[str, object]) -> None:
    fleet.put_limit(circuit_breaker=True)
    fleet.add()
    fleet.send(300, "bad")
    fleet.run(2)
    fleet.failure = failure
    assert 0 < fleet.run(5) <= 5


def test_spared_bad_jobs_do_not_keep_the_probes_from_jobs_that_have_failed_once(fleet: Fleet) -> None:
    fleet.put_limit(circuit_breaker=True)
    fleet.send(1, "bad", max_attempts=100)
    trip(fleet, 24, "good", max_attempts=100)
    fleet.send(3, "bad", max_attempts=100)
    fleet.fails, fleet.step_ms = never, 500
    fleet.run(30, lambda: fleet.succeeded["good"] == 24)
    assert fleet.succeeded["good"] == 24


def test_a_probe_finds_another_tenants_job_behind_the_bad_jobs_of_its_key(fleet: Fleet) -> None:
    key = {"concurrency_key": "account", "concurrency_limit": 1}
    trip(fleet, 25, "bad", tenants=["t0", "t1"], max_attempts=1)
    fleet.send(2, "bad", tenant="t0", **key)
    fleet.send(1, "good", tenant="t1", **key)
    fleet.fails, fleet.step_ms = never, 500
    fleet.run(30, lambda: fleet.succeeded["good"])
    assert fleet.succeeded["good"] == 1


def test_a_key_passes_to_another_tenant_when_the_wider_of_two_circuits_closes(fleet: Fleet) -> None:
    """A restarted replica admits that job, so one that did not would diverge."""
    key = {"concurrency_key": "account", "concurrency_limit": 1}
    fleet.put_limit("t0", LIMIT_SCOPE_TENANT, circuit_breaker=True)
    trip(fleet, 25, "bad", handler="other", tenant="t0", max_attempts=1)
    fleet.send(100, "bad", tenant="t2", max_attempts=1)
    fleet.run(5, lambda: len(fleet.open) == 2)
    assert len(fleet.open) == 2
    fleet.send(1, tenant="t0", **key)
    fleet.send(1, tenant="t1", **key)
    fleet.put_limit("mail", ignore_streaks=True)
    assert (len(fleet.open), fleet.node.machine._context.ready.key_queues.blocked) == (1, {})


def test_a_key_keeps_its_order_when_two_stopped_handlers_recover(fleet: Fleet) -> None:
    key = {"concurrency_key": "account", "concurrency_limit": 1}
    trip(fleet, 25, "bad", max_attempts=1)
    fleet.send(25, "bad", handler="other", max_attempts=1)
    fleet.run(1)
    assert (len({one.scope.handler for one in fleet.open}), fleet.dead) == (2, 50)
    fleet.send(3, "update", handler="other", **key)
    fleet.send(1, "delete", **key)
    fleet.fails = never
    fleet.run(10)
    assert [one.tag for one in fleet.started if one.tag != "bad"] == ["update"] * 3 + ["delete"]


def test_probes_keep_the_order_of_jobs_with_a_limit_of_1_behind_a_higher_limit(fleet: Fleet) -> None:
    trip(fleet, 25, max_attempts=1)
    fleet.fails = never
    for tag, limit in zip("abcd", (3, 1, 1, 1), strict=True):
        fleet.send(1, tag, concurrency_key="account", concurrency_limit=limit)
    fleet.run(10)
    assert "".join(one.tag for one in fleet.started) == "abcd"


def test_a_handler_gets_a_probe_behind_the_stopped_jobs_of_a_key_without_an_order(fleet: Fleet) -> None:
    key = {"concurrency_key": "account", "concurrency_limit": 2}
    trip(fleet, 25, "bad", max_attempts=1)
    fleet.send(25, "bad", handler="other", max_attempts=1)
    fleet.run(3)
    assert len(fleet.open) == 2
    fleet.fails = never
    fleet.send(5, "bad", max_attempts=1, **key)
    fleet.send(3, "good", handler="other", **key)
    fleet.run(20)
    assert fleet.succeeded["good"] == 3


@pytest.mark.parametrize("is_at_most_once", [True, False], ids=["at most once", "after a day"])
def test_probes_that_cost_attempts_do_not_use_up_those_of_small_tenants(fleet: Fleet, is_at_most_once: bool) -> None:
    settings = {"at_most_once": is_at_most_once, "max_attempts": 3}
    trip(fleet, 500, tenants=["a", "b"], **settings)
    fleet.skip(0 if is_at_most_once else DAY_MS)
    fleet.step_ms = 1_000
    fleet.send(3, "small", tenants=["c", "d", "e"], **settings)
    fleet.run(250)
    assert len(fleet.starts("small")) == 3
