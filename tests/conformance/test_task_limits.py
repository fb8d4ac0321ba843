"""A worker enforces its task's limits on the jobs that name none.

The tasks run one function. `limited` has two attempts and does not retry app.Declined, `limited.once` starts at most
once, and `limited.timed` has one attempt of 300 ms.
"""

import time
import uuid
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest

from raftsched.client import Client, Execution, JobFailed, RetryPolicy
from tests.conformance.rules import rule
from tests.conformance.running import Program, running
from tests.conformance.worker_cluster import StartCluster
from tests.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.cluster


@dataclass
class Sender:
    client: Client
    queue: str

    async def send(self, task: str, how: str, **settings: Any) -> int:
        return (await self.client.create(task, payload={"how": how}, queue=self.queue, **settings)).id

    async def dead_letter(self, job_id: int) -> Execution:
        with pytest.raises(JobFailed):
            await self.client.wait_result(job_id, DEADLINE_S)
        job = await self.client.get(job_id, linearizable=True)
        return await self.client.get_execution(job.last_execution_id, linearizable=True)


@pytest.fixture
async def sender(node: str) -> AsyncIterator[Sender]:
    async with Client([node]) as client:
        yield Sender(client, f"limits-{uuid.uuid4().hex}")


def begins(program: Program, execution: Execution) -> int:
    return program.lines.count(f"begin {execution.id}")


@rule("W62")
async def test_a_tasks_limits_hold_unless_the_job_names_its_own(worker: list[str], node: str, sender: Sender) -> None:
    async with running(worker, [node], QUEUE=sender.queue):
        for how, retry, attempts in (
            ("fail", None, 2),
            ("fail", RetryPolicy(max_attempts=4), 4),
            ("declined", None, 1),
            ("declined", RetryPolicy(max_attempts=4), 1),
            ("declined", RetryPolicy(non_retryable_errors=("app.Other",)), 2),
            # The second attempt has a step that succeeds, which starts the count again.
            ("step", None, 3),
        ):
            dead = await sender.dead_letter(await sender.send("limited", how, retry=retry))
            assert (len(dead.attempts), "declined" in dead.error) == (attempts, True), (how, retry)
        for settings in ({}, {"run_timeout": 0.6}):
            dead = await sender.dead_letter(await sender.send("limited.timed", "hang", **settings))
            first = dead.attempts[0]
            assert first.error_class == "raftsched.RunTimeout"
            assert (first.end_time - dead.scheduled_for).total_seconds() >= settings.get("run_timeout", 0.3)


@rule("W62")
async def test_an_attempt_beyond_the_tasks_limit_does_not_start(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        cluster.lease_only_at(None)
        kind = {"content_type": "application/json", "max_attempts": 10}
        [surplus] = cluster.offer("limited", b'{"how":"succeed"}', unnamed={"max_attempts": True}, **kind)
        [own] = cluster.offer("limited", b'{"how":"succeed"}', **kind)
        surplus.attempt = own.attempt = 3
        cluster.lease_to(cluster.connections[0], [surplus, own])
        await cluster.succeed_once([own])
        failure = await cluster.failure_of(surplus)
        assert (failure.permanent, "its task has max_attempts=2" in failure.error) == (True, True)
        assert cluster.begins(surplus) == 0


@rule("W63")
async def test_no_attempt_starts_again_after_a_snooze_or_a_wait(worker: list[str], node: str, sender: Sender) -> None:
    async with running(worker, [node], QUEUE=sender.queue):
        await sender.client.wait_result(await sender.send("limited.once", "succeed"), DEADLINE_S)
        for how, retry, attempts, text in (
            ("fail", None, 1, "declined"),
            ("snooze", None, 1, "forbids starting it again"),
            ("snooze", RetryPolicy(max_attempts=2), 2, "forbids starting it again"),
            ("wait", RetryPolicy(max_attempts=2), 1, "cannot wait"),
        ):
            dead = await sender.dead_letter(await sender.send("limited.once", how, retry=retry))
            assert (len(dead.attempts), text in dead.error) == (attempts, True), (how, dead.error)


@rule("W63")
async def test_a_retry_waits_for_the_timed_out_handler(worker: list[str], node: str, sender: Sender) -> None:
    async with running(worker, [node], QUEUE=sender.queue) as program:
        retry = RetryPolicy(max_attempts=2, initial_backoff=0.01)
        dead = await sender.dead_letter(await sender.send("limited.once", "linger", retry=retry, run_timeout=1))
        await eventually(lambda: f"end {dead.id}" in program.lines, "a handler has ended")
        events = [line.split()[0] for line in program.lines if line.endswith(f" {dead.id}")]
        assert events[:2] == ["begin", "end"]
        assert len(dead.attempts) == 2


@rule("W63")
async def test_a_run_whose_worker_died_starts_again_only_as_a_replay(
    worker: list[str], node: str, sender: Sender
) -> None:
    async with running(worker, [node], QUEUE=sender.queue) as killed:
        job_id = await sender.send("limited.once", "hang", retry=RetryPolicy(max_attempts=5))
        await eventually(lambda: any(line.startswith("begin") for line in killed.lines), "the run has begun")
        killed.process.kill()
    async with running(worker, [node], QUEUE=sender.queue) as second:
        dead = await sender.dead_letter(job_id)
        assert dead.error_class == "raftsched.OutcomeUnknown"
        await sender.client.replay([dead.id])
        await eventually(lambda: any(line.startswith("begin") for line in second.lines), "the replay has begun")
        assert (begins(killed, dead), begins(second, dead)) == (1, 0)


@rule("W65")
async def test_a_job_with_an_unknown_field_waits_unclaimed(worker: list[str], node: str, sender: Sender) -> None:
    client, payload = sender.client, {"how": "succeed", "gift": True}

    async def answered(job_id: int) -> Execution | None:
        execution_id = (await client.get(job_id)).last_execution_id
        found = await client.get_execution(execution_id) if execution_id else None
        return found if found and found.state.name in ("SNOOZED", "FAILED", "DEAD_LETTER") else None

    async with running(worker, [node], QUEUE=sender.queue) as program:
        for task, at_most_once in (("limited", False), ("limited.once", False), ("limited", True)):
            job = await client.create(task, payload=payload, queue=sender.queue, at_most_once=at_most_once)
            waiting = await eventually(partial(answered, job.id), "the worker has answered")
            assert (waiting.state.name, waiting.attempts[0].error_class) == ("SNOOZED", "raftsched.UnknownField")
            why = (await client.explain(job.id)).summary
            assert ("waits for a worker that knows all its fields" in why, "gift" in why) == (True, True), why
            await client.cancel(job.id)
        assert not any(line.startswith("begin") for line in program.lines)


@rule("W65")
async def test_an_unknown_field_is_snoozed_however_late_the_job_is(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        cluster.lease_only_at(None)
        (late,) = cluster.offer("limited", b'{"how":"succeed","gift":true}', 1, content_type="application/json")
        late.scheduled_for_ms = int(time.time() - 86_400) * 1000
        cluster.lease_to(cluster.connections[0], [late])
        snooze = await cluster.failure_of(late)
        assert (snooze.snooze, snooze.retry_after_ms, snooze.error_class) == (True, 5_000, "raftsched.UnknownField")
        assert "gift" in snooze.error
