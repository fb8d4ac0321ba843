"""The node gives a job its default retry policy, and a change of that default disturbs nothing that is stored."""

from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from raftsched.client import (
    LONG_RETRY,
    Client,
    EnsureOutcome,
    IdempotencyConflict,
    JobSpec,
    Node,
    RetryPolicy,
    WorkflowSpec,
)
from raftsched.internal.v1.command_pb2 import Command, SetLevel
from raftsched.model import levels
from raftsched.state.queries.jobs import get_job
from raftsched.v1.worker_pb2 import JobKind, UnnamedLimits
from tests.unit.api.support import Api, running_api

SHORT = RetryPolicy(max_attempts=3, max_backoff=timedelta(hours=1))
ONCE = replace(SHORT, max_attempts=1)
PICKY = RetryPolicy(non_retryable_errors=("ValueError",), max_elapsed=60)


@pytest.fixture
async def old(tmp_path: Path) -> AsyncIterator[tuple[Api, Client]]:
    async with running_api(tmp_path, level=levels.LEVEL_8) as api, Client([api.address]) as client:
        yield api, client


async def rise(api: Api) -> None:
    level = SetLevel(level=levels.LONG_RETRIES, release=levels.RELEASE_OF_LEVEL[levels.LONG_RETRIES])
    await api.core.submit(Command(set_level=level), 1, 1)


async def unnamed(api: Api, client: Client, job: int) -> UnnamedLimits:
    """Returns what a lease of the job would tell its worker."""
    await client.get(job, linearizable=True)
    with api.core.store.read() as view:
        profile = get_job(view, job).row.profile
    (kind,), _ = api.core.machine._context.catalog.worker_settings(np.array([profile]))
    return JobKind.FromString(kind).unnamed


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, LONG_RETRY),
        ({"retry": RetryPolicy()}, LONG_RETRY),
        ({"retry": PICKY}, replace(LONG_RETRY, non_retryable_errors=("ValueError",), max_elapsed=60)),
        ({"retry": RetryPolicy(max_attempts=5)}, replace(SHORT, max_attempts=5)),
        ({"retry": RetryPolicy(initial_backoff=5)}, replace(SHORT, initial_backoff=5)),
        ({"retry": RetryPolicy(jitter=0)}, SHORT),
        ({"start_deadline": 3_599}, SHORT),
        ({"start_deadline": 3_600}, LONG_RETRY),
        ({"every": 3_599}, SHORT),
        ({"every": 3_600}, LONG_RETRY),
        ({"every": 60, "start": timedelta(days=1)}, SHORT),
        ({"cron": "0 9 * * *", "more_crons": ["30 9 * * *"]}, SHORT),
        ({"cron": "@hourly"}, LONG_RETRY),
        ({"every": 60, "retry": LONG_RETRY}, LONG_RETRY),
        ({"at_most_once": True}, ONCE),
        ({"at_most_once": True, "every": 60}, ONCE),
        ({"at_most_once": True, "retry": RetryPolicy(initial_backoff=5)}, replace(ONCE, initial_backoff=5)),
        ({"at_most_once": True, "retry": LONG_RETRY}, LONG_RETRY),
        ({"handler": "shell.run"}, ONCE),
        ({"handler": "shell.run", "retry": SHORT}, SHORT),
    ],
    ids=str,
)
async def test_a_job_gets_the_default_for_what_it_does_not_name(
    sdk: Client, settings: dict[str, Any], expected: RetryPolicy
) -> None:
    spec = JobSpec(**{"handler": "h", **settings})
    assert (await sdk.create_spec(spec)).retry == expected
    assert [(await sdk.get(job)).retry for job in await sdk.create_many([spec, spec])] == [expected] * 2
    await sdk.apply([replace(spec, name="applied")])
    assert (await sdk.get("applied")).retry == expected
    assert [one.outcome for one in await sdk.apply([replace(spec, name="applied")])] == [EnsureOutcome.UNCHANGED]


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({}, ""),
        ({"retry": LONG_RETRY}, ""),
        ({"cron": "* * * * *"}, ""),
        ({"retry": SHORT}, "max_attempts"),
        ({"retry": PICKY}, "non_retryable_errors"),
        ({"run_timeout": 5}, "run_timeout"),
        ({"at_most_once": True}, "at_most_once"),
    ],
    ids=str,
)
async def test_a_lease_says_which_limits_are_unnamed(
    api: Api, sdk: Client, settings: dict[str, Any], named: str
) -> None:
    job = await sdk.create("h", **{"delay": None if "cron" in settings else 60, **settings})
    expected = UnnamedLimits(**{name: name != named for name in UnnamedLimits.DESCRIPTOR.fields_by_name})
    assert await unnamed(api, sdk, job.id) == expected
    await sdk.update(job.id, priority=1)
    assert await unnamed(api, sdk, job.id) == expected


@pytest.mark.parametrize(
    ("settings", "changes", "expected"),
    [
        ({}, {"priority": 1}, LONG_RETRY),
        ({}, {"at_most_once": True}, ONCE),
        ({}, {"handler": "shell.run"}, ONCE),
        ({"retry": RetryPolicy(initial_backoff=5)}, {"at_most_once": True}, replace(ONCE, initial_backoff=5)),
        ({"retry": RetryPolicy(initial_backoff=5)}, {"handler": "shell.run"}, replace(ONCE, initial_backoff=5)),
        ({}, {"retry": {"max_backoff": 60}, "at_most_once": True}, replace(LONG_RETRY, max_attempts=1, max_backoff=60)),
        ({}, {"retry": {"max_attempts": 4}, "at_most_once": True}, replace(LONG_RETRY, max_attempts=4)),
        ({}, {"cron": "* * * * *"}, SHORT),
        ({}, {"retry": {"max_attempts": 4}}, replace(LONG_RETRY, max_attempts=4)),
        ({"retry": SHORT}, {"at_most_once": True}, SHORT),
        ({"retry": ONCE, "at_most_once": True}, {"at_most_once": False}, ONCE),
        ({"retry": SHORT}, {"retry": {"max_attempts": None}}, LONG_RETRY),
        ({"retry": SHORT}, {"retry": None}, LONG_RETRY),
        ({"retry": ONCE, "cron": "* * * * *"}, {"retry": None}, SHORT),
        ({"retry": replace(LONG_RETRY, max_attempts=4)}, {"retry": {"max_attempts": None}}, LONG_RETRY),
    ],
    ids=str,
)
async def test_an_update_adds_no_attempts_unasked(
    sdk: Client, settings: dict[str, Any], changes: dict[str, Any], expected: RetryPolicy
) -> None:
    job = await sdk.create("h", **{"cron": "@daily", **settings})
    assert (await sdk.update(job.id, **changes)).retry == expected


@pytest.mark.parametrize(
    ("settings", "changes", "is_unnamed"),
    [
        ({"cron": "*/30 * * * *"}, {"cron": "@daily"}, True),
        ({"start_deadline": 60}, {"start_deadline": None}, True),
        ({}, {"retry": {"initial_backoff": 5}}, True),
        ({"retry": RetryPolicy(initial_backoff=5)}, {"priority": 1}, True),
        ({"retry": RetryPolicy(5, initial_backoff=5)}, {"retry": {"max_attempts": None}}, True),
        ({}, {"retry": {"max_attempts": 4}}, False),
        ({}, {"retry": SHORT}, False),
        ({"retry": SHORT}, {"retry": {"initial_backoff": 5}}, False),
    ],
    ids=str,
)
async def test_only_an_update_that_names_attempts_replaces_those_of_the_task(
    api: Api, sdk: Client, settings: dict[str, Any], changes: dict[str, Any], is_unnamed: bool
) -> None:
    job = await sdk.create("h", **{"cron": "@daily", **settings})
    await sdk.update(job.id, **changes)
    assert (await unnamed(api, sdk, job.id)).max_attempts == is_unnamed


async def test_a_changed_backoff_names_no_attempts(sdk: Client) -> None:
    job = await sdk.create("h", cron="@daily")
    await sdk.update(job.id, retry={"max_backoff": 60})
    assert (await sdk.update(job.id, at_most_once=True)).retry == replace(LONG_RETRY, max_attempts=1, max_backoff=60)


async def test_a_stored_job_keeps_its_policy_until_it_is_saved_again(old: tuple[Api, Client]) -> None:
    (api, client), spec = old, JobSpec("h", name="nightly", cron="@daily")
    await client.apply([spec])
    assert [one.outcome for one in await client.apply([spec])] == [EnsureOutcome.UNCHANGED]
    await rise(api)
    job = await client.get("nightly")
    assert (job.retry, await unnamed(api, client, job.id)) == (SHORT, UnnamedLimits())
    assert (await client.update(job.id, priority=0, labels={})).retry == SHORT
    (applied,) = await client.apply([spec])
    assert ("retry.max_attempts", "3", "10") in [(one.field, one.before, one.after) for one in applied.differences]
    assert (await client.get("nightly")).retry == LONG_RETRY


async def test_a_repeated_apply_may_cross_the_rise_of_the_level(old: tuple[Api, Client]) -> None:
    (api, client), job = old, JobSpec("h", name="nightly", cron="@daily")
    deployment = [job, WorkflowSpec("flow", [Node("step", replace(job, name=None))])]
    await client.apply(deployment, request_id="commit")
    await rise(api)
    assert {one.outcome for one in await client.apply(deployment, request_id="commit")} == {EnsureOutcome.UNCHANGED}
    assert (await client.get("nightly")).retry == SHORT
    await client.update("nightly", retry={"max_attempts": 4})
    with pytest.raises(IdempotencyConflict, match="has changed since"):
        await client.apply(deployment, request_id="commit")


async def test_a_repeat_may_cross_the_rise_of_the_level(old: tuple[Api, Client]) -> None:
    api, client = old

    async def send_all(payload: str) -> None:
        spec = JobSpec("h", payload=payload, tenant="acme", concurrency_key="one")
        await client.create_spec(spec, request_id="plain")
        await client.create_spec(replace(spec, key="key"), request_id="keyed")
        await client.create_spec(replace(spec, key="other", retry=PICKY, at_most_once=True), request_id="partial")
        await client.create_many([replace(spec, key="many"), replace(spec, tenant="")], request_id="batch")
        await client.create_workflow([Node("step", spec)], request_id="workflow")
        # The new default joins the profiles of these steps, and parts those of the two schedules.
        await client.create_workflow([Node("a", spec), Node("b", replace(spec, retry=LONG_RETRY))], request_id="joined")
        often, seldom = (JobSpec("h", every=every, start=timedelta(days=1)) for every in (60, 86_400))
        await client.create_many([often, seldom, replace(spec, key="parted")], request_id="parted")

    await send_all("first")
    await client.create("h", retry=LONG_RETRY, request_id="spelled out")
    later = await client.create("h", delay=60, request_id="time")
    jobs = [job async for job in client.list()]
    await rise(api)
    await send_all("first")
    await client.create("h", request_id="spelled out")
    await client.create("h", run_at=later.run_at, request_id="time")
    assert [job async for job in client.list()] == jobs
    with pytest.raises(IdempotencyConflict, match="differs in payload"):
        await send_all("second")
