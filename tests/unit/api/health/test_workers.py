"""Health, `why`, the worker list and the metrics name an absent or an ejected worker."""

from datetime import timedelta

import pytest

from raftsched.api.metrics import job_families
from raftsched.client import HealthProblem, InvalidField, JobSpec, RetryPolicy
from raftsched.internal.v1.command_pb2 import Command, LeaseMany, LeaseShare, OpenSession, Tick
from raftsched.state.results import Leased, LeasedMany, SessionOpened
from tests.unit.api.explain.support import checked, why
from tests.unit.api.harness import Harness


async def problems(harness: Harness) -> tuple[HealthProblem, ...]:
    return (await harness.client.health(linearizable=True)).problems


def connect(harness: Harness, name: str) -> int:
    opening = OpenSession(worker=name, queues=["default"], ttl_ms=600_000)
    return harness.core.apply_as(SessionOpened, Command(open_session=opening)).session


def probe(harness: Harness, session: int, seconds: int = 5) -> Leased:
    harness.advance(seconds=seconds)
    lease = LeaseMany(queues=["default"], shares=[LeaseShare(session=session, limit=1, probe="mail")])
    return harness.core.apply_as(LeasedMany, Command(lease_many=lease)).leases[0]


async def test_an_absent_worker_is_named_until_its_run_is_abandoned(harness: Harness) -> None:
    core, client = harness.core, harness.client
    job = await client.create("fax", at_most_once=True)
    core.fire()
    (execution,) = core.lease(connect(harness, "db1")).executions
    with pytest.raises(InvalidField, match="absent"):
        await client.cancel_execution(execution, abandon=True)
    harness.advance(seconds=601)
    core.apply(Command(tick=Tick(limit=10)))
    abandon = f"raftsched execution abandon {execution}"
    found = [(one.kind, one.worker, one.command) for one in await problems(harness)]
    assert found == [("WORKER_ABSENT", "db1", abandon)]
    assert [one.absent_since is not None async for one in client.workers(linearizable=True)] == [True]
    hosts = await client.hosts(["default", "other"])
    assert [(one.has_worker, one.absent) for one in hosts] == [(False, True), (False, False)]
    assert (await why(harness, job.id, "WORKER_ABSENT", "db1")).command == abandon

    assert (await client.cancel_execution(execution, abandon=True)).state == "CANCELLED"
    core.apply(Command(tick=Tick(limit=10)))
    assert not await problems(harness)


def blamed_in_metrics(harness: Harness) -> list[str]:
    with harness.core.store.read() as view:
        return [one.labels["worker"] for family in job_families.workers(view) for one in family.samples]


async def eject(harness: Harness) -> tuple[int, int]:
    """Returns the sessions of a healthy and of an ejected worker."""
    good, bad = connect(harness, "web-1"), connect(harness, "web-2")
    await harness.client.create_many([JobSpec("mail", retry=RetryPolicy(initial_backoff=timedelta(minutes=5)))] * 40)
    harness.core.fire()
    harness.core.fail(harness.core.lease(bad, limit=5), permanent=False)
    return good, bad


async def test_an_unproven_ejection_is_named_without_blame_until_it_is_closed(harness: Harness) -> None:
    client = harness.client
    await eject(harness)
    found, failing = await problems(harness)
    assert (found.kind, found.severe, found.worker, failing.kind) == ("WORKER_PROBED", False, "", "FAILING")
    assert (found.command, blamed_in_metrics(harness)) == ("raftsched circuit close worker web-2", [])
    assert [one.ejected_handlers async for one in client.workers()] == [(), ("mail",)]
    first = await why(harness, 20, "WORKER_EJECTED WORKERS_BUSY", "web-2 gets only probes", "the jobs may be at fault")
    assert (first.summary, first.command) == (found.summary, found.command)
    assert "repair" not in first.remedy + found.next_step
    checked(await client.explain_queue("default"), "WORKER_EJECTED WORKERS_BUSY")

    assert await client.close_circuits(worker="web-2") == 1
    await why(harness, 20, "WORKERS_BUSY")


async def test_a_proven_worker_is_named_in_place_of_the_handler_until_it_recovers(harness: Harness) -> None:
    core, client = harness.core, harness.client
    good, bad = await eject(harness)
    for _ in range(3):
        core.succeed(core.lease(good, limit=5))
        core.fail(probe(harness, bad), permanent=False)
    (found,) = await problems(harness)
    assert (
        found.summary
        == "The worker web-2 fails jobs of mail that other workers run without failing, so it gets only probes."
    )
    assert (found.worker, found.handler, found.error, found.severe) == ("web-2", "mail", "no such host", True)
    assert [one.ejected_handlers async for one in client.workers()] == [(), ("mail",)]
    assert (await why(harness, 1, "BACKOFF WORKER_EJECTED")).also[0].summary == found.summary
    assert ("repair" in found.next_step, blamed_in_metrics(harness)) == (True, ["web-2"])

    core.succeed(probe(harness, bad, seconds=30))
    assert [one.kind for one in await problems(harness)] == ["FAILING"]
