from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsched.api.jobs.creator import read_created
from raftsched.internal.v1 import command_pb2
from raftsched.node.engine import Engine
from raftsched.state.queries.jobs import JobRecord
from raftsched.state.results import Acknowledged, JobsCreated, Leased, Result, SessionOpened
from raftsched.v1 import job_pb2, limit_pb2
from tests.unit.node.engines import open_engine, result_of, run_until
from tests.unit.state.support.job_keys import send_command
from tests.unit.state.support.machines import QUEUE, ack_command, create_command


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[Engine]:
    engine = open_engine(tmp_path)
    run_until(engine, lambda: engine.replica.is_leader)
    yield engine
    engine.close(commit=False)


@pytest.fixture
def granted(engine: Engine) -> list[Leased]:
    session = command_pb2.OpenSession(worker="w", queues=[QUEUE], ttl_ms=60_000)
    opened = result_of(engine, command_pb2.Command(open_session=session))
    assert isinstance(opened, SessionOpened)
    leases: list[Leased] = []
    engine.rounds.planner.open(1, opened.session, [QUEUE], leases.append)
    engine.rounds.planner.credit(1, 10)
    engine.rounds.poll()
    run_until(engine, lambda: not engine.proposals_pending)
    return leases


def create(engine: Engine, *, in_ms: int = 0, **settings: str) -> tuple[int, JobRecord]:
    """Returns the number of commands that were proposed together, and the job id in the caller's response."""
    command = command_pb2.Command(create_jobs=create_command(1, due_ms=engine.clock.wall_ms() + in_ms, **settings))
    command.create_jobs.key, command.create_jobs.fingerprint = str(engine.machine.counters.jobs), bytes(16)
    found: list[JobRecord | None] = []
    before = engine.proposals_pending
    engine.submit_for_caller(
        command, 1, lambda result: found.append(read_created(engine.machine.view(), result)), timeout_s=60
    )
    engine.rounds.poll()
    proposed = engine.proposals_pending - before
    run_until(engine, lambda: bool(found))
    assert found[0] is not None
    return proposed, found[0]


def test_a_job_that_is_due_at_once_is_leased_by_the_entry_that_creates_it(
    engine: Engine, granted: list[Leased]
) -> None:
    for number in (1, 2):
        proposed, job = create(engine)
        assert (proposed, len(granted)) == (2, number)
        assert (job.state, job.waits, job.row.last_execution) == (job_pb2.JOB_STATE_SCHEDULED, True, 0)
        # The first lease is followed by a RecordTimings, which the next create would overtake, without its lease.
        engine.poll()
        run_until(engine, lambda: not engine.proposals_pending)


@pytest.mark.usefixtures("granted")
def test_neither_a_later_job_nor_one_without_a_worker_is_leased(engine: Engine) -> None:
    assert create(engine, in_ms=60_000)[0] == 1
    assert create(engine, queue="unserved")[0] == 1


@pytest.mark.usefixtures("granted")
def test_a_draining_node_asks_for_nothing(engine: Engine) -> None:
    engine.drain()
    assert create(engine)[0] == 1


def test_the_lease_goes_to_a_worker_of_the_jobs_namespace(engine: Engine) -> None:
    leases: dict[str, list[Leased]] = {"bank": [], "shop": []}
    for stream, (namespace, granted) in enumerate(leases.items()):
        session = command_pb2.OpenSession(worker="w", queues=[QUEUE], ttl_ms=60_000, namespace=namespace)
        opened = result_of(engine, command_pb2.Command(open_session=session))
        assert isinstance(opened, SessionOpened)
        engine.rounds.planner.open(stream, opened.session, [QUEUE], granted.append)
        engine.rounds.planner.credit(stream, 10)
    create(engine, namespace="shop")
    assert (len(leases["bank"]), len(leases["shop"])) == (0, 1)
    assert create(engine, namespace="unserved")[0] == 1


def test_a_limit_still_applies_and_the_loops_start_the_job_later(engine: Engine, granted: list[Leased]) -> None:
    def put_limit(concurrency: int) -> None:
        limit = command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="t", concurrency=concurrency)
        result_of(engine, command_pb2.Command(put_limit=limit))

    put_limit(1)
    create(engine, tenant="t")
    create(engine, tenant="t")
    assert len(granted) == 1
    put_limit(2)
    run_until(engine, lambda: len(granted) == 2)


@pytest.mark.parametrize("if_running", [job_pb2.IF_RUNNING_SKIP, job_pb2.IF_RUNNING_REPLACE])
def test_a_send_does_not_take_a_reported_run_for_a_running_one(
    engine: Engine, granted: list[Leased], if_running: int
) -> None:
    result_of(engine, command_pb2.Command(create_jobs=send_command("kab", due_ms=engine.clock.wall_ms())))
    run_until(engine, lambda: bool(granted))
    results: list[Result] = []
    for command in (
        command_pb2.Command(ack={}),
        command_pb2.Command(ack=ack_command(granted[0].token, granted[0].executions)),
        command_pb2.Command(create_jobs=send_command("k", key="again", if_running=if_running)),
    ):
        engine.submit_for_caller(command, 3, results.append, timeout_s=60)
        engine.rounds.poll()
    run_until(engine, lambda: len(results) == 3)
    assert results == [Acknowledged([]), Acknowledged([]), JobsCreated(range(4, 5), existed=False)]
