"""Dead letters on a real node: none is dropped, and all are replayed in batches."""

import asyncio
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import pytest

from raftsched.client import (
    AlarmKind,
    Client,
    ClusterStatus,
    Context,
    JobNotFound,
    JobSpec,
    LimitScope,
    Retention,
    RetryPolicy,
    Worker,
)
from raftsched.client.calls import execution_calls
from tests.unit.client.scripted_cluster import serving
from tests.waiting import eventually


async def status_when(client: Client, question: Callable[[ClusterStatus], bool]) -> ClusterStatus:
    """Returns the cluster's status as soon as it meets the condition."""

    async def wanted() -> ClusterStatus | None:
        return status if question(status := await client.status()) else None

    return await eventually(wanted, every_s=0.05)


async def test_the_leader_removes_history_past_its_max_age(node: str) -> None:
    worker = Worker([node])

    @worker.handler("soon.over")
    async def soon_over(_context: Context, _payload: bytes) -> None: ...

    async with Client([node]) as client, serving(worker):
        retention = Retention(timedelta(seconds=1))
        job = await client.create("soon.over", run_at=datetime.now(UTC), retention=retention)
        await status_when(client, lambda status: not status.jobs and not status.executions)
        with pytest.raises(JobNotFound):
            await client.get(job.id, linearizable=True)


@pytest.mark.suite("long")
@pytest.mark.parametrize("batch", [50, pytest.param(execution_calls.BATCH_REPLAYS, marks=pytest.mark.soak)])
async def test_all_dead_letters_are_replayed_in_batches_and_replay_is_idempotent(
    node: str, batch: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(execution_calls, "BATCH_REPLAYS", batch)
    many = 2 * batch + batch // 2
    worker, works = Worker([node]), asyncio.Event()
    done: set[int] = set()

    @worker.handler("mail.send")
    async def send(context: Context, _payload: bytes) -> None:
        if not works.is_set():
            raise ConnectionError
        done.add(context.execution_id)

    spec = JobSpec("mail.send", run_at=datetime.now(UTC), retry=RetryPolicy(max_attempts=1))
    async with Client([node]) as client, serving(worker):
        # A pace would let only one job fail each second.
        await client.put_limit(LimitScope.HANDLER, "mail.send", ignore_streaks=True)
        attempts_before = (await client.status()).kept.attempts
        await client.create_many([spec] * many)
        status = await status_when(client, lambda status: status.dead_letters == many)
        assert status.kept.attempts == attempts_before + many
        assert AlarmKind.DEAD_LETTERS not in {alarm.kind for alarm in status.alarms}
        letters = [letter.execution.id async for letter in client.dead_letters(linearizable=True)]
        assert len(letters) == many
        works.set()
        new = await client.replay(letters)
        assert list(await client.replay(letters)) == list(new)
        assert len(set(new)) == many
        await eventually(lambda: done.issuperset(new), every_s=0.05)
        assert [letter async for letter in client.dead_letters(linearizable=True)] == []
