"""create_many converts shared settings once, and reads the next batch while the previous one is in flight."""

import itertools
import random
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import grpc
import pytest

from raftsched.client import Client, InvalidField, JobSpec, OutcomeUnknown, RetryPolicy
from raftsched.client.calls import create_calls
from raftsched.client.messages import batches
from raftsched.client.messages.batches import Batcher
from raftsched.client.messages.convert import job_message
from raftsched.client.transport import failover
from tests.unit.client.scripted_jobs import JobsNode, refusal
from tests.waiting import DEADLINE_S, EXPIRING_S, sleep_while

TWICE = datetime(2030, 10, 27, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
TIMES = [TWICE, TWICE.replace(fold=1), datetime(1969, 1, 1, 0, 0, 0, 7, UTC), datetime.max.replace(tzinfo=UTC)]


def test_a_batch_has_the_same_messages_as_single_conversions() -> None:
    rng, batcher, expected = random.Random(1), Batcher("ours"), []
    # All specs share this list, which is mutated between them.
    upstreams = [0]
    for number in range(2_000):
        upstreams[0] = number
        schedules = [
            {},
            {"run_at": rng.choice(TIMES)},
            {"delay": rng.choice([0, 0.5, timedelta(days=2)])},
            {"cron": "0 * * * *", rng.choice(["start", "end"]): rng.choice(TIMES)},
            {"depends_on": upstreams},
        ]
        spec = JobSpec(
            "h",
            name=rng.choice([None, str(number)]),
            payload=rng.choice([None, b"", b"b", "text", {"n": number}]),
            content_type=rng.choice(["", "a/b"]),
            labels=rng.choice([{}, {str(number): "x"}]),
            tenant=rng.choice(["", f"t{number}"]),
            concurrency_key=rng.choice(["", f"k{number}"]),
            key=rng.choice([None, f"j{number}"]),
            if_waiting=rng.choice(["keep", "replace"]),
            max_delay=rng.choice([None, 0, 60]),
            retry=rng.choice([None, RetryPolicy(max_attempts=rng.randint(1, 2))]),
            **rng.choice(schedules),
        )
        expected.append(job_message(spec, "ours"))
        assert batcher.add(spec) is None
    assert list(batcher.batch.jobs) == expected


@pytest.mark.parametrize("moment", TIMES)
def test_a_time_arrives_as_the_same_instant(moment: datetime) -> None:
    assert job_message(JobSpec("h", run_at=moment), "").run_at.ToDatetime(UTC) == moment.astimezone(UTC)


async def test_no_batch_follows_a_refused_one_and_its_error_comes_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batches, "BATCH_JOBS", 10)
    for valid_count in (15, 35):
        async with JobsNode() as node, Client([node.address]) as client:
            node.script.append(refusal(grpc.StatusCode.INVALID_ARGUMENT, "INVALID_FIELD", field="jobs[3].handler"))
            with pytest.raises(InvalidField) as refused:
                await client.create_many([*[JobSpec("h")] * valid_count, JobSpec("h", name="")])
            assert (refused.value.field, refused.value.created_ids, len(node.requests)) == ("jobs[3].handler", (), 1)


async def test_a_second_try_does_not_hide_that_the_first_may_have_been_applied(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(create_calls, "monotonic", itertools.count(step=DEADLINE_S).__next__)
    monkeypatch.setattr(failover, "_FIRST_BACKOFF_S", 1e9)
    monkeypatch.setattr(failover, "_FIRST_ATTEMPT_S", DEADLINE_S)
    async with JobsNode() as node, Client([node.address], timeout_s=DEADLINE_S) as client:
        node.script.extend(refusal(grpc.StatusCode.UNAVAILABLE, why) for why in ("OUTCOME_UNKNOWN", "NO_QUORUM"))
        with pytest.raises(OutcomeUnknown):
            await client.create_many([JobSpec("h")])
        assert len(node.requests) == 2


async def test_a_source_that_blocks_beyond_the_timeout_fails_no_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batches, "BATCH_JOBS", 10)
    monkeypatch.setattr(create_calls, "_YIELD_INTERVAL_S", -1)

    def slow() -> Iterator[JobSpec]:
        yield from [JobSpec("h")] * 11
        sleep_while("the source blocks the event loop", 2 * EXPIRING_S)
        # Give the retry a timeout that suffices on a slow machine, and advance the clock so that the blocking still
        # appears longer than that timeout.
        client._default_timeout_s = DEADLINE_S
        monkeypatch.setattr(create_calls, "monotonic", lambda: time.monotonic() + DEADLINE_S)

    async with JobsNode() as node, Client([node.address], timeout_s=EXPIRING_S) as client:
        assert len(await client.create_many(slow())) == 11
