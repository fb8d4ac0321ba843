"""Limits of queues, tenants, handlers and concurrency keys are never exceeded, and never delay other executions."""

from collections import Counter

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.limits import BURST_MAX, CONCURRENCY_MAX
from raftsched.state.commands import put_limit
from raftsched.state.commands.run_timeouts import REPORT_GRACE_MS
from raftsched.state.results import Leased, LimitStored
from raftsched.state.rules.executions import unfinished
from raftsched.state.scheduler.ring import Ring
from raftsched.store.queues import limit_rows
from raftsched.v1 import job_pb2, limit_pb2
from tests.unit.state.support.limits import counts, delete, put
from tests.unit.state.support.machines import QUEUE, Node, cancel_command, profile

OF_QUEUE, OF_TENANT, OF_HANDLER = (
    limit_pb2.LIMIT_SCOPE_QUEUE,
    limit_pb2.LIMIT_SCOPE_TENANT,
    limit_pb2.LIMIT_SCOPE_HANDLER,
)
# The job settings that put a job under the limit of each scope, and the names of those limits.
SETTINGS = {OF_QUEUE: {"queue": "q"}, OF_TENANT: {"tenant": "t"}, OF_HANDLER: {"handler": "work"}}
NAMES = {OF_QUEUE: "q", OF_TENANT: "t", OF_HANDLER: "work"}


# --- concurrency ---


@pytest.mark.parametrize("scope", SETTINGS)
def test_no_more_than_the_limit_are_leased_at_once(node: Node, scope: int) -> None:
    put(node, scope, NAMES[scope], concurrency=3)
    node.create(10, **SETTINGS[scope])
    node.fire()
    session, other = node.open_session(), node.open_session()
    first = node.lease(session, 2, QUEUE, "q")
    second = node.lease(other, 100, QUEUE, "q")
    assert (len(first.executions), len(second.executions)) == (2, 1)
    assert node.lease(session, 100, QUEUE, "q").executions == ()
    node.check()
    node.ack(first.token, first.executions[:1])
    assert len(node.lease(other, 100, QUEUE, "q").executions) == 1
    node.check()


@pytest.mark.parametrize("scope", SETTINGS)
def test_every_way_that_a_lease_ends_frees_capacity(node: Node, scope: int) -> None:
    put(node, scope, NAMES[scope], concurrency=1)
    jobs = node.create(20, run_timeout_ms=1_000, **SETTINGS[scope])
    node.fire()
    session = node.open_session()

    def one() -> Leased:
        """Leases the next execution, which then exhausts the limit."""
        leased = node.lease(session, 100, QUEUE, "q")
        assert len(leased.executions) == 1
        assert node.lease(session, 100, QUEUE, "q").executions == ()
        node.check()
        return leased

    leased = one()
    node.ack(leased.token, leased.executions)
    leased = one()
    node.fail(leased.token, leased.executions)
    leased = one()
    node.fail(leased.token, leased.executions, permanent=True)
    leased = one()
    node.release(leased.token, leased.executions)
    leased = one()
    assert leased.jobs[0] == jobs[3]
    node.do(cancel_command(leased.jobs[0], {leased.executions[0]: leased.token}))
    leased = one()
    node.advance(1_001 + REPORT_GRACE_MS)
    node.confirm_running()
    node.tick()
    node.release(leased.token, leased.executions)
    one()
    node.do(command_pb2.CloseSession(session=session))
    session = node.open_session()
    one()
    node.advance(20_000)
    node.renew(session)
    one()


def test_an_execution_must_be_within_every_limit(node: Node) -> None:
    put(node, OF_QUEUE, QUEUE, concurrency=9)
    put(node, OF_TENANT, "t", concurrency=5)
    put(node, OF_HANDLER, "work", concurrency=3)
    for handler in ("work", "play"):
        for tenant in ("t", "u"):
            node.create(20, handler=handler, tenant=tenant)
    node.fire()
    leased = node.lease(node.open_session(), 100)
    profiles = [node.machine.profile(number) for number in leased.profiles]
    assert len(profiles) == 9
    assert Counter(found.tenant for found in profiles)["t"] <= 5
    assert Counter(found.handler for found in profiles)["work"] <= 3


def test_a_limit_counts_over_all_queues_and_priorities(node: Node) -> None:
    put(node, OF_TENANT, "t", concurrency=4)
    for queue in ("a", "b"):
        for priority in (0, 5, 9):
            node.create(5, queue=queue, priority=priority, tenant="t")
    node.fire()
    assert len(node.lease(node.open_session(), 100, "a", "b").executions) == 4


def test_throttled_executions_do_not_delay_others(node: Node) -> None:
    put(node, OF_TENANT, "slow", concurrency=1)
    put(node, OF_HANDLER, "heavy", concurrency=1)
    node.create(300, tenant="slow", priority=9)
    node.create(300, handler="heavy", priority=9)
    node.fire()
    session = node.open_session()
    assert sorted(counts(node, node.lease(session, 100)).values()) == [1, 1]
    node.create(5, handler="light", priority=1)
    node.fire()
    assert counts(node, node.lease(session, 100)) == {"light": 5}


def test_a_backlog_that_may_no_longer_run_does_not_delay_the_executions_behind_it(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unfinished, "MAX_EXECUTIONS", 1)
    put(node, OF_QUEUE, QUEUE, concurrency=1)
    (job,) = node.create(every_ms=1_000, overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    for _ in range(50):
        node.fire()
        node.advance(1_000)
    node.do(command_pb2.CancelJob(job=job))
    (other,) = node.create()
    node.fire()
    assert list(node.lease(node.open_session(), 100).jobs) == [other]
    node.check()


def test_a_new_limit_counts_executions_that_are_already_ready_or_leased(node: Node) -> None:
    node.create(20, handler="work")
    node.create(20, handler="play")
    node.fire()
    session = node.open_session()
    first = node.lease(session, 4)
    assert counts(node, first) == {"work": 2, "play": 2}
    assert put(node, OF_HANDLER, "work", concurrency=3).leased == 2
    assert counts(node, node.lease(session, 100)) == {"work": 1, "play": 18}
    assert put(node, OF_HANDLER, "work", concurrency=1).leased == 3
    node.ack(first.token, first.executions)
    assert node.lease(session, 100).executions == ()


def test_raising_or_deleting_a_limit_unthrottles_its_executions(node: Node) -> None:
    put(node, OF_TENANT, "t", concurrency=1)
    node.create(10, tenant="t")
    node.fire()
    session = node.open_session()
    node.lease(session, 100)
    assert node.lease(session, 100).executions == ()
    assert node.machine.leasable(QUEUE) == 0
    put(node, OF_TENANT, "t", concurrency=3)
    assert node.machine.leasable(QUEUE) == 9
    assert len(node.lease(session, 100).executions) == 2
    assert node.lease(session, 100).executions == ()
    delete(node, OF_TENANT, "t")
    assert len(node.lease(session, 100).executions) == 7
    assert node.table("limits") == []


def test_leased_executions_are_recounted_after_a_restart(node: Node) -> None:
    put(node, OF_TENANT, "t", concurrency=3)
    for handler in ("a", "b"):
        node.create(5, tenant="t", handler=handler)
    node.fire()
    session = node.open_session()
    leased = node.lease(session, 100)
    node.ack(leased.token, leased.executions[:1])
    node.machine.commit()
    node.reopen()
    node.check()
    assert len(node.lease(session, 100).executions) == 1
    assert node.lease(session, 100).executions == ()


# --- concurrency keys ---


def test_jobs_with_a_concurrency_key_share_its_limit_within_a_namespace(node: Node) -> None:
    for handler in ("a", "b"):
        node.create(5, handler=handler, concurrency_key="db", concurrency_limit=2)
    node.create(5, handler="c", concurrency_key="disk", concurrency_limit=1)
    node.create(5, handler="d", namespace="other", concurrency_key="db", concurrency_limit=1)
    node.create(5, handler="e")
    node.fire()
    session = node.open_session()
    leased = node.lease(session, 100)
    found = counts(node, leased)
    assert found["a"] + found["b"] == 2
    assert (found["c"], found["d"], found["e"]) == (1, 1, 5)
    node.check()
    node.ack(leased.token, leased.executions)
    found = counts(node, node.lease(session, 100))
    assert found["a"] + found["b"] == 2
    assert (found["c"], found["d"]) == (1, 1)


def test_jobs_may_name_one_key_with_different_limits(node: Node) -> None:
    node.create(2, handler="patient", concurrency_key="db", concurrency_limit=1)
    node.create(5, handler="eager", concurrency_key="db", concurrency_limit=3)
    node.fire()
    session = node.open_session()
    first = node.lease(session, 100)
    assert counts(node, first) == {"patient": 1}
    node.ack(first.token, first.executions)
    assert counts(node, node.lease(session, 100)) == {"patient": 1, "eager": 2}
    assert node.lease(session, 100).executions == ()


def test_a_concurrency_key_requires_a_limit(node: Node) -> None:
    for settings in ({"concurrency_key": "db"}, {"concurrency_limit": 2}):
        command = command_pb2.CreateJobs(profiles=[profile(**settings).SerializeToString()])
        command.jobs.add()
        assert node.refused(InvalidField, command).field == "profiles[0].concurrency_key"


# --- rates ---


def test_a_rate_lets_its_burst_through_and_then_one_at_a_time(node: Node) -> None:
    put(node, OF_QUEUE, QUEUE, rate_per_s=4, burst=6)
    node.create(100)
    node.fire()
    session = node.open_session()
    assert len(node.lease(session, 100).executions) == 6
    assert node.lease(session, 100).executions == ()
    assert node.machine.refill_ms(QUEUE) == node.now_ms + 250
    node.advance(249)
    assert node.lease(session, 100).executions == ()
    node.advance(1)
    assert len(node.lease(session, 100).executions) == 1
    node.advance(1_000)
    assert len(node.lease(session, 100).executions) == 4
    node.advance(3_600_000)
    assert len(node.lease(session, 100).executions) == 6


@pytest.mark.parametrize("scope", SETTINGS)
def test_a_release_refunds_each_unstarted_execution_once(node: Node, scope: int) -> None:
    put(node, scope, NAMES[scope], rate_per_s=1, burst=6)
    node.create(20, queue="q", tenant="t", handler="work")
    node.fire()
    session = node.open_session()
    leased = node.lease(session, 100, "q")
    assert node.lease(session, 100, "q").executions == ()
    node.start(leased.token, leased.executions[:1])
    for _ in range(2):
        node.release(leased.token, leased.executions[:4])
    assert len(node.lease(session, 100, "q").executions) == 3


def test_a_refund_never_exceeds_the_burst(node: Node) -> None:
    put(node, OF_QUEUE, QUEUE, rate_per_s=4, burst=6)
    node.create(20)
    node.fire()
    session = node.open_session()
    leased = node.lease(session, 100)
    node.advance(1_000)
    node.release(leased.token, leased.executions)
    assert len(node.lease(session, 100).executions) == 6


def test_the_default_burst_is_one_second_of_the_rate_and_at_least_one(node: Node) -> None:
    assert put(node, OF_TENANT, "a", rate_per_s=20).row.burst == 20
    assert put(node, OF_TENANT, "b", rate_per_s=0.01).row.burst == 1


def test_a_slow_rate_is_exact_however_often_it_is_asked(node: Node) -> None:
    put(node, OF_HANDLER, "work", rate_per_s=0.3, burst=2)
    node.create(100, handler="work")
    node.fire()
    session = node.open_session()
    leased = 0
    for _ in range(1_000):
        leased += len(node.lease(session, 100).executions)
        node.advance(37)
    assert leased == 2 + 999 * 37 * 3 // 10_000


def test_the_refill_time_is_the_first_millisecond_that_admits_an_execution(node: Node) -> None:
    put(node, OF_QUEUE, QUEUE, rate_per_s=3, burst=1)
    node.create(3)
    node.fire()
    session = node.open_session()
    node.lease(session, 100)
    assert node.lease(session, 100).executions == ()
    assert node.machine.refill_ms(QUEUE) == node.now_ms + 334
    node.advance(334)
    assert len(node.lease(session, 100).executions) == 1


def test_a_rate_limit_charges_each_attempt_and_nothing_that_was_not_leased(node: Node) -> None:
    put(node, OF_QUEUE, QUEUE, rate_per_s=1, burst=4)
    jobs = node.create(4)
    node.fire()
    node.do(command_pb2.CancelJob(job=jobs[0]))
    session = node.open_session()
    leased = node.lease(session, 2)
    node.do(command_pb2.CloseSession(session=session))
    assert len(leased.executions) == len(node.lease(node.open_session(), 100).executions) == 2


def test_a_stopped_clock_refills_nothing_and_a_jump_refills_at_most_the_burst(node: Node) -> None:
    put(node, OF_TENANT, "t", rate_per_s=1_000, burst=5)
    node.create(100, tenant="t")
    node.fire()
    session = node.open_session()
    assert sum(len(node.lease(session, 3).executions) for _ in range(50)) == 5
    node.advance(10**9)
    assert sum(len(node.lease(session, 3).executions) for _ in range(50)) == 5
    node.now_ms -= 10**8
    assert node.lease(session, 3).executions == ()


def test_putting_a_limit_again_does_not_refill_its_bucket(node: Node) -> None:
    put(node, OF_QUEUE, QUEUE, rate_per_s=1, burst=5)
    node.create(100)
    node.fire()
    session = node.open_session()
    assert len(node.lease(session, 100).executions) == 5
    before = node.dump()
    put(node, OF_QUEUE, QUEUE, rate_per_s=1, burst=5)
    assert node.dump() == before
    put(node, OF_QUEUE, QUEUE, rate_per_s=2, burst=50)
    assert node.lease(session, 100).executions == ()
    node.advance(1_000)
    assert len(node.lease(session, 100).executions) == 2


def test_lowering_the_burst_caps_the_bucket(node: Node) -> None:
    put(node, OF_QUEUE, QUEUE, rate_per_s=1, burst=50)
    put(node, OF_QUEUE, QUEUE, rate_per_s=1, burst=2)
    node.create(10)
    node.fire()
    assert len(node.lease(node.open_session(), 100).executions) == 2


@pytest.mark.parametrize("scope", SETTINGS)
def test_the_end_of_a_lease_does_not_unthrottle_a_rate_limit(node: Node, scope: int) -> None:
    put(node, scope, NAMES[scope], rate_per_s=1, burst=2)
    node.create(10, **{"queue": "q"} | SETTINGS[scope])
    node.fire()
    session = node.open_session("q")
    leased = node.lease(session, 100, "q")
    assert node.lease(session, 100, "q").executions == ()
    node.ack(leased.token, leased.executions)
    assert (node.machine.leasable("q"), node.machine.refill_ms("q")) == (0, node.now_ms + 1_000)
    node.advance(1_000)
    assert len(node.lease(session, 100, "q").executions) == 1


def test_an_execution_waits_for_both_its_rate_and_its_concurrency_limit(node: Node) -> None:
    put(node, OF_QUEUE, QUEUE, rate_per_s=1, burst=2, concurrency=1)
    node.create(10)
    node.fire()
    session = node.open_session()
    first = node.lease(session, 100)
    assert len(first.executions) == 1
    assert node.lease(session, 100).executions == ()
    assert node.machine.refill_ms(QUEUE) is None
    node.ack(first.token, first.executions)
    second = node.lease(session, 100)
    assert len(second.executions) == 1
    node.ack(second.token, second.executions)
    assert node.lease(session, 100).executions == ()
    assert node.machine.refill_ms(QUEUE) == node.now_ms + 1_000


# --- large backlogs ---


@pytest.mark.parametrize("by", ["tenant", "handler", "concurrency_key"])
def test_throttled_executions_cost_a_lease_nothing(node: Node, monkeypatch: pytest.MonkeyPatch, by: str) -> None:
    for number in range(50):
        name = f"noisy{number}"
        node.create(20, concurrency_limit=int(by == "concurrency_key"), **{by: name})
        if by != "concurrency_key":
            put(node, OF_TENANT if by == "tenant" else OF_HANDLER, name, concurrency=1)
    node.fire()
    session = node.open_session()
    assert len(node.lease(session, 1_000).executions) == 50
    steps, after = [], Ring.after
    monkeypatch.setattr(Ring, "after", lambda ring, position: steps.append(position) or after(ring, position))
    assert (node.lease(session, 1_000).executions, steps) == ((), [])
    node.create(1, tenant="quiet")
    node.fire()
    assert counts(node, node.lease(session, 1_000)) == {"quiet": 1}
    # Three steps find the tenant, and three more show that no other competes with it.
    assert len(steps) <= 3 + 3
    assert node.machine.leasable(QUEUE) == 0


# --- commands ---


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        ({"scope": 0, "name": "a", "concurrency": 1}, "limit.scope"),
        ({"scope": 4, "name": "a", "concurrency": 1}, "limit.scope"),
        ({"scope": OF_QUEUE, "name": "", "concurrency": 1}, "limit.name"),
        ({"scope": OF_QUEUE, "name": "ü" * 300, "concurrency": 1}, "limit.name"),
        ({"scope": OF_QUEUE, "name": "a", "concurrency": CONCURRENCY_MAX + 1}, "limit.concurrency"),
        ({"scope": OF_QUEUE, "name": "a", "rate": 10**9 + 1}, "limit.rate"),
        ({"scope": OF_QUEUE, "name": "a", "rate": 1, "burst": BURST_MAX + 1}, "limit.burst"),
        ({"scope": OF_QUEUE, "name": "a", "concurrency": 1, "burst": 1}, "limit.burst"),
        ({"scope": OF_QUEUE, "name": "a"}, "limit"),
    ],
)
def test_a_limit_that_makes_no_sense_is_refused(node: Node, settings: dict[str, object], field: str) -> None:
    assert node.refused(InvalidField, command_pb2.PutLimit(**settings)).field == field  # type: ignore[arg-type]


def test_deleting_what_is_not_there_is_harmless(node: Node) -> None:
    delete(node, OF_QUEUE, "nobody")
    put(node, OF_QUEUE, "q", concurrency=1)
    delete(node, OF_QUEUE, "q")
    delete(node, OF_QUEUE, "q")
    node.refused(InvalidField, command_pb2.DeleteLimit(scope=9, name="q"))


def test_the_number_of_limits_is_bounded(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(put_limit.limits, "LIMITS_MAX", 2)
    put(node, OF_QUEUE, "a", concurrency=1)
    put(node, OF_TENANT, "a", concurrency=1)
    node.refused(InvalidField, command_pb2.PutLimit(scope=OF_HANDLER, name="a", concurrency=1))
    put(node, OF_QUEUE, "a", concurrency=2)
    assert [limit_rows.LimitRow.unpack(value).concurrency for _, value in node.table("limits")] == [2, 1]


@pytest.mark.suite("long")
def test_a_node_without_workers_does_not_accumulate_refill_times(node: Node) -> None:
    put = command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_HANDLER, name="h", rate=50_000, burst=1)
    node.want(LimitStored, put)
    node.create(200, tenants=["a", "b", "c", "d"])
    node.fire()
    session = node.open_session(ttl_ms=3_600_000)
    for _ in range(300):
        node.advance(5)
        leased = node.lease(session, 10)
        if leased.executions:
            node.ack(leased.token, leased.executions)
    heaps = node.machine._context.ready._throttles._refills
    assert max(map(len, heaps.values())) <= 8
