"""EnsureJob creates a job, updates it, or leaves it unchanged."""

import asyncio
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from raftsched.client import (
    Client,
    DisksNearlyFull,
    IdempotencyConflict,
    InvalidField,
    JitterMode,
    JobSpec,
    OverlapPolicy,
    RetryPolicy,
)
from raftsched.internal.v1 import command_pb2
from raftsched.state.rules.jobs import declarations
from tests.unit.api.apply.support import (
    MINUTE,
    START,
    differences,
    expire,
    lease,
    run_all,
)
from tests.unit.api.support import Api

NIGHTLY = JobSpec("h", name="n", cron="0 2 * * *")


@pytest.mark.parametrize(
    "settings",
    [
        {"cron": "H H * * *", "time_zone": "Europe/Berlin", "labels": {"a": ""}, "payload": {"x": 1}},
        {"cron": "@every 90s", "overlap": OverlapPolicy.QUEUE},
        {"cron": "* * * * *", "start": 5 * MINUTE, "end": 9 * MINUTE},
        {"cron": "* * * * *", "end": START + 1.1 * MINUTE},
        {"every": MINUTE, "jitter": MINUTE / 2, "jitter_mode": JitterMode.AROUND},
        {"every": MINUTE, "max_runs": 1},
        {"every": MINUTE, "start": 5 * MINUTE, "end": 9 * MINUTE},
        {"every": MINUTE, "start": START - 1.5 * MINUTE},
        {"every": MINUTE, "start": START + 9 * MINUTE},
        {"delay": 5 * MINUTE},
        {"run_at": START + 5 * MINUTE},
    ],
)
async def test_only_a_schedule_change_moves_the_next_tick(api: Api, sdk: Client, settings: dict[str, Any]) -> None:
    spec = JobSpec("h", name="n", **settings)
    created = await sdk.ensure_job(spec)
    run_all(api, 77)
    before, submitted = await sdk.get(created.id), api.core.submitted
    again = await sdk.ensure_job(spec)
    # The only command is the record of the answer.
    assert (created.outcome, again.outcome, api.core.submitted) == ("CREATED", "UNCHANGED", submitted + 1)
    updated = await sdk.ensure_job(replace(spec, priority=3))
    assert (updated.id, differences(updated)) == (created.id, {"priority": ("", "3")})
    assert (updated.job.next_run_time, updated.job.end, updated.job.state) == (
        before.next_run_time,
        before.end,
        before.state,
    )


@pytest.mark.parametrize("shared", [20, 21, 4_095, 4_096, 4_097, 200_000])
async def test_a_changed_payload_is_shown_around_its_first_difference(sdk: Client, shared: int) -> None:
    start = "é".encode() * (shared - 1) + b"\xff"
    await sdk.ensure_job(replace(NIGHTLY, payload=start + b"a" * 200))
    updated = await sdk.ensure_job(replace(NIGHTLY, payload=start))
    context = "…" * (shared > 20) + "é" * 19 + r"\xff"
    assert differences(updated) == {"payload": (context + "a" * 100 + "…", context)}


async def test_a_byte_differs_from_the_text_of_its_escape(sdk: Client) -> None:
    await sdk.ensure_job(replace(NIGHTLY, payload=b"\xff"))
    updated = await sdk.ensure_job(replace(NIGHTLY, payload=rb"\xff"))
    assert (updated.outcome, updated.job.payload) == ("UPDATED", rb"\xff")


@pytest.mark.parametrize(
    ("old", "new", "next_s"),
    [
        ({"every": MINUTE}, {"every": 2 * MINUTE}, 130),
        ({"every": MINUTE}, {"every": MINUTE, "end": 9 * MINUTE}, 60),
        ({"every": MINUTE}, {"every": MINUTE, "start": START + 5 * MINUTE}, 300),
        ({"every": MINUTE, "start": START + 5 * MINUTE}, {"every": MINUTE, "start": START}, 60),
        ({"every": MINUTE, "start": START + 5 * MINUTE}, {"every": MINUTE}, 70),
        ({"every": MINUTE, "start": 5 * MINUTE}, {"every": 2 * MINUTE, "start": 5 * MINUTE}, 300),
        ({"delay": MINUTE}, {"delay": 2 * MINUTE}, 130),
        ({"delay": MINUTE}, {}, 10),
        ({"delay": MINUTE}, {"cron": "*/5 * * * *"}, 300),
        ({"cron": "*/5 * * * *"}, {"run_at": START + MINUTE}, 60),
    ],
)
async def test_a_new_schedule_takes_effect_once(
    api: Api, sdk: Client, old: dict[str, Any], new: dict[str, Any], next_s: int
) -> None:
    await sdk.ensure_job(JobSpec("h", name="n", **old))
    for outcome in ("UPDATED", "UNCHANGED"):
        api.core.now_ms += 10_000
        result = await sdk.ensure_job(JobSpec("h", name="n", **new))
        assert (result.outcome, result.job.next_run_time) == (outcome, START + timedelta(seconds=next_s))


async def test_omitted_settings_return_to_their_defaults(sdk: Client) -> None:
    job = await sdk.create_spec(replace(NIGHTLY, queue="q", labels={"a": "b"}, retry=RetryPolicy(max_attempts=9)))
    await sdk.pause(job.id, note="incident")
    planned, made = await sdk.ensure_job(NIGHTLY, dry_run=True), await sdk.ensure_job(NIGHTLY)
    assert differences(made) == {
        "queue": ("q", "default"),
        "labels.a": ("b", ""),
        "retry.max_attempts": ("9", "10"),
        "retry.initial_backoff": ("1s", "2s"),
        "retry.max_backoff": ("1h", "10m"),
        "retry.multiplier": ("2.0", "4.0"),
        "retry.jitter": ("", "0.25"),
    }
    assert (planned.differences, planned.job.queue, made.job.queue) == (made.differences, "q", "default")
    assert (made.paused, made.job.state, made.job.pause_note) == (True, "PAUSED", "incident")


async def test_one_of_twenty_callers_makes_each_change(sdk: Client) -> None:
    for priority, outcome, job in ((0, "CREATED", 1), (1, "UPDATED", 1), (1, "REVIVED", 2)):
        if outcome == "REVIVED":
            await sdk.cancel(1)
        results = await asyncio.gather(*(sdk.ensure_job(replace(NIGHTLY, priority=priority)) for _ in range(20)))
        assert [one.outcome for one in results if one.changed] == [outcome]
        assert {one.id for one in results} == {job}


@pytest.mark.parametrize("when", [{}, {"delay": MINUTE}, {"run_at": START + MINUTE}])
async def test_a_one_off_runs_once_even_after_retention(api: Api, sdk: Client, when: dict[str, Any]) -> None:
    spec = JobSpec("migrate", name="n", **when)
    await sdk.ensure_job(spec)
    assert len(run_all(api, 60)) == 1
    assert (await sdk.ensure_job(replace(spec, payload="other"))).outcome == "ALREADY_RAN"
    expire(api)
    again = await sdk.ensure_job(spec)
    assert (again.outcome, again.job, run_all(api, 60)) == ("ALREADY_RAN", None, [])
    assert (await sdk.ensure_job(JobSpec("migrate", name="n", run_at=START + 90 * MINUTE))).outcome == "REPLACED"
    assert run_all(api, 3_600) == [("migrate", 5_400)]


async def test_a_running_one_off_can_set_its_next_time(api: Api, sdk: Client) -> None:
    first = await sdk.ensure_job(JobSpec("h", name="n"))
    leased = lease(api)
    await sdk.ensure_job(JobSpec("h", name="n", run_at=START + MINUTE))
    api.core.succeed(leased)
    assert run_all(api, 60) == [("h", 60)]
    assert (await sdk.get(first.id)).state == "SUCCEEDED"


async def test_remembered_one_offs_are_bounded(api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(declarations, "REMEMBERED_MAX", 2)
    specs = [JobSpec("h", name=name) for name in "abcd"]
    await sdk.apply(specs[:1], application="shop")
    await sdk.apply(specs)
    run_all(api)
    expire(api)
    assert [one.name for one in await sdk.apply(specs) if one.changed] == ["b"]


async def test_changing_the_upstreams_replaces_the_job(api: Api, sdk: Client) -> None:
    first, second = await sdk.create("first"), await sdk.create("second", delay=MINUTE)
    for upstream, outcome in ((first, "CREATED"), (second, "REPLACED"), (second, "UNCHANGED")):
        assert (await sdk.ensure_job(JobSpec("h", name="n", depends_on=[upstream.id]))).outcome == outcome
    assert run_all(api) + run_all(api, 60) == [("first", 0), ("second", 60), ("h", 60)]


async def test_a_delayed_duplicate_undoes_nothing(sdk: Client) -> None:
    await sdk.ensure_job(NIGHTLY, request_id="old")
    await sdk.ensure_job(replace(NIGHTLY, priority=5))
    for spec in (NIGHTLY, replace(NIGHTLY, priority=6)):
        with pytest.raises(IdempotencyConflict):
            await sdk.ensure_job(spec, request_id="old")
    assert (await sdk.get(NIGHTLY.name)).priority == 5


async def test_full_disks_refuse_only_new_jobs(api: Api, sdk: Client) -> None:
    await sdk.ensure_job(NIGHTLY)
    api.core.takes_work = False
    assert (await sdk.ensure_job(replace(NIGHTLY, priority=1))).changed
    with pytest.raises(DisksNearlyFull):
        await sdk.ensure_job(replace(NIGHTLY, name="other"))


@pytest.mark.parametrize(
    ("wrong", "field"),
    [({"name": None}, "name"), ({"cron": "61 * * * *"}, "cron.expression"), ({"payload": bytes(4_200_000)}, "payload")],
)
async def test_errors_name_the_field_for_new_and_stored_jobs(sdk: Client, wrong: dict[str, Any], field: str) -> None:
    for _ in range(2):
        with pytest.raises(InvalidField) as caught:
            await sdk.ensure_job(replace(NIGHTLY, **wrong))
        assert caught.value.field == f"job.{field}"
        await sdk.ensure_job(NIGHTLY)


@pytest.mark.parametrize("kind", ["cron", "every"])
async def test_a_schedule_change_does_not_restart_a_relative_end(api: Api, sdk: Client, kind: str) -> None:
    first, second = ({kind: f"*/{count} * * * *" if kind == "cron" else count * MINUTE} for count in (1, 2))
    trial = JobSpec("trial", name="trial", end=3 * MINUTE)
    await sdk.ensure_job(replace(trial, **first))  # type: ignore[arg-type]
    run_all(api, 600)
    api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
    changed = replace(trial, **second)  # type: ignore[arg-type]
    job = (await sdk.ensure_job(changed)).job
    assert job is not None
    assert (job.state, job.end) == ("COMPLETED", START + 3 * MINUTE)
    assert not (await sdk.ensure_job(changed)).changed
