"""Probes reach a good job beside bad ones, however many open circuits cover it."""

import random
from itertools import permutations
from pathlib import Path

import pytest

from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER, LIMIT_SCOPE_QUEUE, LIMIT_SCOPE_TENANT
from tests.unit.state.rules.circuits.fleet import Fleet, always, check_restarting_replica, never
from tests.unit.state.support.machines import QUEUE

SCOPES = {"queue": LIMIT_SCOPE_QUEUE, "handler": LIMIT_SCOPE_HANDLER, "tenant": LIMIT_SCOPE_TENANT}
# The names that have breakers, and names that have none.
INSIDE = {"queue": QUEUE, "handler": "mail", "tenant": "t0"}
OUTSIDE = {"queue": "second", "handler": "other"}


def open_breaker(fleet: Fleet, field: str) -> None:
    """Opens one breaker, with bad jobs that no other breaker covers, and that go on taking its probes."""
    fleet.put_limit(INSIDE[field], SCOPES[field], circuit_breaker=True)
    # With only one tenant, a handler's breaker would open for that tenant alone.
    for tenant in [INSIDE[field]] * 2 if field == "tenant" else ["a", "b"]:
        names = OUTSIDE | {"tenant": tenant, field: INSIDE[field]}
        fleet.send(15, "bad", max_attempts=100, max_backoff_ms=500, **names)
    fleet.run(2.25)
    assert [field] in [[name for name in SCOPES if getattr(one.scope, name)] for one in fleet.open]


@pytest.mark.parametrize("pools", [[[QUEUE, "second"]], [[QUEUE], ["second"]]], ids=["one pool", "two pools"])
@pytest.mark.parametrize("fields", [*permutations(SCOPES, 2)], ids="-".join)
def test_a_job_under_two_breakers_gets_a_probe_beside_the_bad_jobs_of_each(
    fleet: Fleet, fields: tuple[str, str], pools: list[list[str]]
) -> None:
    fleet.step_ms = 250
    for queues in pools:
        fleet.add(slots=10, queues=queues)
    for field in fields:
        open_breaker(fleet, field)
    fleet.run(20)
    fleet.send(1, "good", **INSIDE)
    fleet.run(30, lambda: fleet.succeeded["good"])
    assert fleet.succeeded["good"] == 1


def test_the_breakers_of_tenants_add_no_probes_to_that_of_their_handler(fleet: Fleet) -> None:
    fleet.add(slots=50)
    fleet.step_ms = 250
    for tenant in ("t0", "t1", "t2"):
        fleet.put_limit(tenant, LIMIT_SCOPE_TENANT, circuit_breaker=True)
        fleet.send(30, "bad", tenant=tenant, max_attempts=100, max_backoff_ms=500)
    fleet.run(2)
    open_breaker(fleet, "handler")
    fleet.run(25)
    assert fleet.run(20) == 4


@pytest.mark.parametrize("fields", [("tenant", "handler"), ("tenant", "queue"), ("handler", "queue")], ids="-".join)
def test_a_breaker_that_opens_takes_over_the_throttled_jobs_of_another(
    fleet: Fleet, fields: tuple[str, str], tmp_path: Path
) -> None:
    fleet.add(slots=10, queues=[QUEUE, "second"])
    fleet.step_ms = 250
    open_breaker(fleet, fields[0])
    fleet.run(25)
    # The first breaker's next probe is then five seconds away.
    starts = len(fleet.started)
    fleet.run(5, lambda: len(fleet.started) > starts)
    fleet.send(1, "good", **INSIDE)
    open_breaker(fleet, fields[1])
    assert fleet.starts("good")
    check_restarting_replica(fleet, tmp_path, random.Random(0))


def test_a_pace_that_becomes_a_breaker_takes_over_the_throttled_jobs_of_a_tenant(fleet: Fleet) -> None:
    fleet.add(slots=50, queues=["second"])
    fleet.step_ms = 250
    open_breaker(fleet, "tenant")
    fleet.run(25)
    fleet.send(100, "bad", max_attempts=1, queue="second", tenants=["a", "b"])
    fleet.run(1)
    starts = len(fleet.started)
    fleet.run(5, lambda: len(fleet.started) > starts)
    fleet.send(1, "good", queue="second", tenant="t0")
    fleet.put_limit("mail", circuit_breaker=True)
    fleet.send(1, "bad", max_attempts=1, queue="second", tenant="a")
    fleet.run(2)
    assert fleet.starts("good")


@pytest.mark.parametrize("failure", [{}, {"snooze": True, "retry_after_ms": 1_000}], ids=str)
def test_a_pace_adds_no_probes_for_a_tenant_whose_breaker_is_open(fleet: Fleet, failure: dict[str, object]) -> None:
    fleet.add(slots=50, queues=["second"])
    fleet.step_ms = 250
    open_breaker(fleet, "tenant")
    fleet.run(25)
    fleet.send(100, "bad", max_attempts=1, queue="second", handler="other")
    fleet.run(1)
    assert sorted(one.is_breaker for one in fleet.open) == [False, True]
    fleet.failure = failure
    assert 0 < fleet.run(10) <= 2


@pytest.mark.parametrize(
    ("limit", "dead"),
    [
        (("*", LIMIT_SCOPE_HANDLER), {"tenant": "dead"}),
        (("dead", LIMIT_SCOPE_TENANT), {"tenant": "dead"}),
        ((QUEUE, LIMIT_SCOPE_QUEUE), {"tenant": "dead"}),
        ((QUEUE, LIMIT_SCOPE_QUEUE), {"tenant": "a", "handler": "other"}),
        ((QUEUE, LIMIT_SCOPE_QUEUE), {"tenant": "a", "concurrency_key": "dead", "concurrency_limit": 5}),
    ],
    ids=["handler's breaker", "pace", "another tenant", "another handler", "another key"],
)
def test_an_untried_backlog_of_bad_jobs_leaves_probes_to_good_ones_that_have_failed(
    fleet: Fleet, limit: tuple[str, int], dead: dict[str, object]
) -> None:
    fleet.add(slots=10)
    fleet.step_ms, fleet.fails = 500, always
    fleet.put_limit(*limit, circuit_breaker=True)
    # The oldest job gets every third probe.
    fleet.send(1, "bad", max_attempts=100, max_backoff_ms=500, **dead)
    fleet.send(6, "good", tenants=["a", "b"], max_attempts=100, max_backoff_ms=500)
    fleet.send(300, "bad", max_attempts=100, **dead)
    fleet.run(40)
    assert len({one.job for one in fleet.starts("good")}) == 6
    fleet.fails = never
    fleet.run(45, lambda: fleet.succeeded["good"])
    assert fleet.succeeded["good"]


def test_a_backlog_that_fails_permanently_leaves_probes_to_good_jobs(fleet: Fleet) -> None:
    fleet.add(slots=30)
    fleet.step_ms, fleet.fails = 500, always
    fleet.put_limit(circuit_breaker=True)
    fleet.send(20, "bad", tenant="dead", max_attempts=100, max_backoff_ms=500)
    fleet.send(10, "good", tenant="up", max_attempts=100, max_backoff_ms=500)
    fleet.run(3)
    assert fleet.open
    fleet.send(200, "bad", tenant="gone")
    fleet.fails, fleet.failure = never, {"permanent": True}
    fleet.run(15, lambda: fleet.succeeded["good"])
    assert fleet.succeeded["good"]
