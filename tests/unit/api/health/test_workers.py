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


def probe(harness: Harness, session: int) -> Leased:
    harness.advance(seconds=5)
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
    assert [(one.kind, one.worker) for one in await problems(harness)] == [("WORKER_ABSENT", "db1")]
    assert [one.absent_since is not None async for one in client.workers(linearizable=True)] == [True]
    assert (await why(harness, job.id, "WORKER_ABSENT", "db1")).command == f"raftsched execution abandon {execution}"

    assert (await client.cancel_execution(execution, abandon=True)).state == "CANCELLED"
    core.apply(Command(tick=Tick(limit=10)))
    assert not await problems(harness)


async def test_an_ejected_worker_is_named_in_place_of_the_handler_until_it_recovers(harness: Harness) -> None:
    core, client = harness.core, harness.client
    good, bad = connect(harness, "web-1"), connect(harness, "web-2")
    await client.create_many([JobSpec("mail", retry=RetryPolicy(initial_backoff=timedelta(minutes=1)))] * 20)
    core.fire()
    core.fail(core.lease(bad, limit=5), permanent=False)
    assert [one.kind for one in await problems(harness)] == ["FAILING"]
    for _ in range(2):
        core.fail(probe(harness, bad), permanent=False)
    assert [(one.kind, one.severe) for one in await problems(harness)] == [
        ("WORKER_EJECTED", False),
        ("FAILING", False),
    ]

    core.succeed(core.lease(good, limit=1))
    (found,) = await problems(harness)
    assert (
        found.summary
        == "The worker web-2 fails jobs of mail that other workers run without failing, so it gets only probes."
    )
    assert (found.worker, found.handler, found.error, found.severe) == ("web-2", "mail", "no such host", True)
    assert [one.ejected_handlers async for one in client.workers()] == [(), ("mail",)]
    assert (await why(harness, 1, "BACKOFF WORKER_EJECTED")).also[0].summary == found.summary
    await why(harness, 20, "WORKERS_BUSY WORKER_EJECTED")
    checked(await client.explain_queue("default"), "WORKERS_BUSY WORKER_EJECTED")
    with core.store.read() as view:
        samples = [(one.labels, one.value) for family in job_families.workers(view) for one in family.samples]
    assert samples == [({"worker": "web-2"}, 1)]

    core.succeed(probe(harness, bad))
    assert [one.kind for one in await problems(harness)] == ["FAILING"]
