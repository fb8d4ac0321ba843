"""A removed success can be told from any other missing job, but only within its namespace."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftsched.client import (
    Client,
    ExecutionFinished,
    IdempotencyConflict,
    JobFinished,
    JobNotFound,
    JobSpec,
    JobStateForbids,
    ResultRemoved,
    Role,
)
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model.limits import MINUTE_MS
from raftsched.v1 import execution_pb2
from tests.unit.api.access.support import Teams, bearer, two_teams
from tests.unit.state.support.machines import ack_command


@pytest.fixture
async def teams(tmp_path: Path) -> AsyncIterator[Teams]:
    async with two_teams(tmp_path) as teams:
        yield teams


def succeed(teams: Teams, result: bytes) -> None:
    core = teams.api.core
    core.now_ms += MINUTE_MS
    core.fire()
    leased = core.lease(core.open_session())
    ack = ack_command(leased.token, leased.executions)
    ack.blocks[0].results.extend(result for _ in leased.executions)
    core.apply(Command(ack=ack))


def remove(teams: Teams, command: Command | None = None) -> None:
    teams.api.core.now_ms += MINUTE_MS
    teams.api.core.apply(command or Command(reclaim={"limit": 100, "age_ms": 1_000}))
    teams.api.core.machine.commit()


async def check_unknown(client: Client, job: int) -> None:
    for call in (client.wait_result, client.explain, client.cancel, lambda job: client.create("h", depends_on=[job])):
        with pytest.raises(JobNotFound, match="no such job") as raised:
            await call(job)
        assert "state" not in raised.value.metadata


async def test_a_removed_success_is_known_in_its_namespace_until_it_is_deleted(teams: Teams) -> None:
    client = await teams.client(Role.EDITOR)
    job = (await client.create("h", delay=1, request_id="send")).id
    await client.pause(job, request_id="pause")
    await client.resume(job)
    succeed(teams, b"first")
    triggered = await client.trigger(job, request_id="trigger")
    succeed(teams, b"second")
    remove(teams)
    again = await client.create("h", delay=1, request_id="send")
    assert (again.id, again.existed, again.state) == (job, True, "SUCCEEDED")
    assert await client.trigger(job, request_id="trigger") == triggered
    assert (await client.pause(job, request_id="pause")).state == "SUCCEEDED"
    for awaited in (job, triggered):
        with pytest.raises(ResultRemoved):
            await client.wait_result(awaited)
    assert (await client.explain(job)).reason == "SUCCEEDED"
    downstream = await client.create("h", depends_on=[job])
    succeed(teams, b"")
    remove(teams)
    assert await client.wait_result(downstream.id) == b""
    await check_unknown(await teams.client(Role.EDITOR, "bank"), job)
    await client.delete(job)
    await check_unknown(client, job)


async def test_no_other_missing_job_counts_as_a_success(teams: Teams) -> None:
    client, core = await teams.client(Role.EDITOR), teams.api.core
    _, deleted, cancelled = [(await client.create("h", delay=1)).id for _ in range(3)]
    await client.cancel(cancelled)
    succeed(teams, b"")
    await client.delete(deleted)
    failed = (await client.create("h", delay=0)).id
    core.fire()
    core.fail(leased := core.lease(core.open_session()))
    await client.discard(leased.executions)
    remove(teams)
    for job in (deleted, cancelled, failed, failed + 1):
        await check_unknown(client, job)


async def test_a_late_change_of_a_success_fails_alike_after_its_removal(teams: Teams) -> None:
    client = await teams.client(Role.EDITOR)
    job = (await client.create("h", delay=1)).id
    succeed(teams, b"")
    execution = (await client.get(job)).last_execution_id or 0
    for _ in range(2):
        with pytest.raises(JobFinished):
            await client.cancel(job)
        with pytest.raises(ExecutionFinished):
            await client.cancel_execution(execution)
        with pytest.raises(JobStateForbids):
            await client.signal(job, "paid")
        with pytest.raises(JobStateForbids):
            await client.signal_execution(execution, "paid")
        remove(teams)


async def test_only_a_one_off_with_its_payload_repeats_a_removed_success(teams: Teams) -> None:
    client = await teams.client(Role.EDITOR)
    job = (await client.create("h", payload="a", delay=9, request_id="row")).id
    succeed(teams, b"")
    remove(teams)
    # The outbox's relay deducts another wait in each attempt.
    assert (await client.create("h", payload="a", delay=3, request_id="row")).id == job
    for other in (JobSpec("h", payload="b", delay=9), JobSpec("h", payload="a", every=9)):
        with pytest.raises(IdempotencyConflict):
            await client.create_spec(other, request_id="row")


async def test_a_removed_result_does_not_look_empty(teams: Teams) -> None:
    client = await teams.client(Role.EDITOR)
    job = (await client.create("h", delay=1)).id
    succeed(teams, bytes(5_000))
    remove(teams, Command(evict={"limit": 99, "executions": 99, "value_bytes": 1 << 20, "large_only": True}))
    assert (await client.get(job)).state == "SUCCEEDED"
    request = execution_pb2.WaitForResultsRequest(job_ids=[job])
    for _ in range(2):
        with pytest.raises(ResultRemoved):
            await client.wait_result(job)
        (outcome,) = (await teams.api.executions.WaitForResults(request, metadata=bearer(teams.tokens[0]))).outcomes
        assert (outcome.ended, outcome.succeeded, outcome.result_removed) == (True, False, True)
        remove(teams)
