"""The Python worker claims the start of a run, in every mode. tests/conformance has its behaviour in an outage."""

import asyncio

import pytest

from raftsched.client import Client, Context, ExecutionState, InvalidField, RetryPolicy, Snooze, Worker
from tests.unit.client import handlers_for_processes
from tests.unit.client.real_runs import finished, running
from tests.unit.client.scripted_cluster import serving

ONE_ATTEMPT = RetryPolicy(max_attempts=1)


@pytest.mark.parametrize("mode", ["async", "thread", "process"])
async def test_the_start_is_claimed_before_the_handler_is_called(
    node: str, mode: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    claim, claimed, queue = Client._claim, [], f"once-{mode}"

    async def noted(client: Client, request: object) -> object:
        claimed.append(request.starts_attempt)
        return await claim(client, request)

    async def claim_async(context: Context, _payload: bytes) -> list[bool]:
        return [await context.aclaim_start(), await context.aclaim_start()]

    monkeypatch.setattr(Client, "_claim", noted)
    worker = Worker([node], queues=[queue])
    function = claim_async if mode == "async" else handlers_for_processes.claim_start_twice
    worker.handler("fax", process=mode == "process")(function)
    async with Client([node]) as client, serving(worker):
        job = await client.create("fax", queue=queue, at_most_once=True)
        # The handler's own claims are independent of the worker's.
        assert await client.get_result((await finished(client, job.id)).id) == b"[true, true]"
    assert claimed == [True, False, False]


async def test_a_snooze_uses_up_the_attempt(node: str) -> None:
    async def fax(_context: Context, _payload: bytes) -> None:
        raise Snooze(0.001, "the line is busy")

    async with running(node, "once-snooze", fax=fax) as client:
        job = await client.create("fax", queue="once-snooze", at_most_once=True, retry=ONE_ATTEMPT)
        (attempt,) = (await finished(client, job.id, ExecutionState.DEAD_LETTER)).attempts
    assert attempt.error.endswith("forbids starting it again: the line is busy")


async def test_a_run_that_a_stopping_worker_interrupts_does_not_start_again(node: str) -> None:
    worker, began = Worker([node], queues=["once-stop"], grace=0), asyncio.Event()

    @worker.handler("fax")
    async def fax(_context: Context, _payload: bytes) -> None:
        began.set()
        await asyncio.Future()

    async with Client([node]) as client:
        async with serving(worker):
            job = await client.create("fax", queue="once-stop", at_most_once=True, retry=ONE_ATTEMPT)
            await began.wait()
        (attempt,) = (await finished(client, job.id, ExecutionState.DEAD_LETTER)).attempts
    assert attempt.error.endswith("the worker was shut down")


async def test_a_grace_time_needs_the_setting_and_goes_with_it(node: str) -> None:
    async with Client([node]) as client:
        with pytest.raises(InvalidField, match="needs at_most_once"):
            await client.create("fax", delay=3_600, at_most_once_grace=60)
        job = await client.create("fax", delay=3_600, at_most_once=True, at_most_once_grace=60)
        assert (await client.update(job.id, at_most_once=False)).at_most_once_grace is None
