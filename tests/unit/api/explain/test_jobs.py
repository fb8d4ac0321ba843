"""Produces each reason for which a job does not fire, now or on a given day, and checks `why`."""

from datetime import date, timedelta

import pytest

from raftsched.api.explain import periods
from raftsched.client import Calendar, CalendarRule, CalendarUse, CatchUpPolicy, DependencyRule, LimitScope
from raftsched.internal.v1.command_pb2 import Command
from tests.unit.api.explain.support import why
from tests.unit.api.harness import Harness

DAILY, MINUTELY = "0 8 * * *", "* * * * *"


@pytest.fixture(autouse=True)
def _worker(harness: Harness) -> None:
    harness.core.open_session()


async def test_a_job_waits_for_its_time_its_jitter_and_the_fire_backlog(harness: Harness) -> None:
    job = await harness.create(cron=DAILY, jitter=timedelta(hours=1), max_runs=1)
    explanation = await why(harness, job, "NOT_DUE", "Sat 2027-01-16 08:")
    await why(harness, job, "NOT_DUE", when="tomorrow")
    await why(harness, job, "COMPLETED", "only 1 run left", when="2027-01-17")
    harness.advance(days=1)
    assert (await why(harness, job, "JITTER")).until == explanation.until
    harness.advance(hours=1)
    await why(harness, job, "FIRE_BACKLOG")
    harness.core.succeed(harness.lease_after())
    await why(harness, job, "COMPLETED SUCCEEDED", "limited to 1 run")
    await why(harness, job, "SUCCEEDED", when="today")
    await why(harness, job, "COMPLETED", when="tomorrow")


async def test_the_advice_for_a_one_off_does_not_run_it_twice(harness: Harness) -> None:
    job = await harness.create(delay=timedelta(days=1))
    assert (await why(harness, job, "NOT_DUE")).command == f"raftsched job reschedule {job} --run-at now"


async def test_a_mistyped_queue_shows_before_the_job_is_due(harness: Harness) -> None:
    job = await harness.create(cron=DAILY, queue="typo")
    await why(harness, job, "NOT_DUE NO_WORKER")
    harness.advance(days=1)
    await why(harness, job, "NO_WORKER FIRE_BACKLOG")


async def test_a_pause_says_by_whom_and_explains_only_days_with_ticks(harness: Harness) -> None:
    job = await harness.create(cron="0 9 * * mon-fri", time_zone="Europe/London")
    await harness.client.pause(job, note="audit")
    await why(harness, job, "JOB_PAUSED", 'by ann (stated) on Fri 2027-01-15 08:00 GMT: "audit"')
    harness.advance(days=6)
    await why(harness, job, "JOB_PAUSED", "audit", when="monday")
    await harness.client.resume(job)
    harness.core.succeed(harness.lease_after())
    await why(harness, job, "JOB_PAUSED", "skipped 3 runs", when="Mon")
    await why(harness, job, "NOT_SCHEDULED", "Sunday 2027-01-17", "at 09:00 on Monday to Friday", when="sunday")
    await why(harness, job, "NOT_CREATED_YET", when="last thursday")
    await harness.client.cancel(job)
    await why(harness, job, "CANCELLED SUCCEEDED")


async def test_a_failure_of_last_night_is_still_reported(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    job = await harness.create(every=timedelta(hours=1))
    harness.core.fail(harness.lease_after(hours=1))
    await why(harness, job, "FAILED NOT_DUE", "no such host")
    for _ in range(3):
        harness.core.succeed(harness.lease_after(hours=1))
    await why(harness, job, "NOT_DUE SUCCEEDED FAILED")
    explanation = await why(harness, job, "FAILED SUCCEEDED NOT_DUE", when="today")
    assert "2 earlier runs likewise" in explanation.also[0].summary
    await why(harness, job, "SUCCEEDED", "Execution 3", when=harness.now - timedelta(hours=1))
    await why(harness, job, "NOT_SCHEDULED", "every 1h", when=harness.now - timedelta(minutes=30))
    monkeypatch.setattr(periods, "MAX_OCCURRENCES", 2)
    await why(harness, job, "NO_RECORD SUCCEEDED NOT_DUE", "too many runs", when="today")


async def test_a_job_that_paused_itself_shows_the_failure(harness: Harness) -> None:
    job = await harness.create(cron=DAILY, pause_after_failures=1)
    harness.core.fail(harness.lease_after(days=1))
    await why(harness, job, "JOB_PAUSED FAILED", "was paused on", "dead letters")


@pytest.mark.parametrize(("policy", "words"), [("SKIP", "skipped its run"), ("QUEUE", "defers its run")])
async def test_an_overlap_names_the_unfinished_run(harness: Harness, policy: str, words: str) -> None:
    job = await harness.create(cron=MINUTELY, overlap=policy)
    harness.lease_after(minutes=1)
    await why(harness, job, "RUNNING NOT_DUE")
    harness.fire_after(minutes=1)
    assert (await why(harness, job, "OVERLAP RUNNING NOT_DUE", words)).blocking_execution_ids == (1,)


async def test_an_outage_leaves_jobs_skipping_catching_up_or_without_ticks(harness: Harness) -> None:
    skipping = await harness.create(cron=DAILY)
    paced = await harness.create(cron=DAILY, catch_up="ALL", catch_up_interval=timedelta(hours=1))
    awaiting_ticks = await harness.create(cron=MINUTELY)
    harness.core.succeed(harness.lease_after(days=3))
    await why(harness, skipping, "MISSED", "2 runs", when="sunday")
    await why(harness, paced, "CATCHING_UP SUCCEEDED", "in 1h")
    explanation = await harness.client.explain(awaiting_ticks)
    assert "AWAITING_TICKS" in [one.reason for one in (explanation, *explanation.also)]


@pytest.mark.parametrize(
    ("rule", "reason", "words"),
    [("NEXT_OPEN_DAY", "CALENDAR_MOVED", "to Mon 2027-01-18 08:00"), ("EXCLUDE", "CALENDAR_EXCLUDED", "leaves out")],
)
async def test_a_calendar_explains_an_excluded_tick(harness: Harness, rule: str, reason: str, words: str) -> None:
    await harness.client.put_calendar(Calendar(name="holidays", dates=[date(2027, 1, 17)]))
    job = await harness.create(cron="0 8 * * sun", calendars=[CalendarUse("holidays", CalendarRule(rule))])
    harness.advance(days=2, hours=1)
    await why(harness, job, f"{reason} NOT_DUE", "holidays", words)
    harness.core.succeed(harness.lease_after(days=1))
    await why(harness, job, reason, words, when="sunday")


async def test_exclusions_and_clock_changes_explain_a_day(harness: Harness) -> None:
    job = await harness.create(cron="30 2 * * *", time_zone="Europe/Berlin", gap="SKIP", exclude=["* * * * sat"])
    await why(harness, job, "EXCLUDED", "* * * * sat", when=date(2027, 3, 27))
    await why(harness, job, "CLOCK_CHANGE", "02:30 is left out", when=date(2027, 3, 28))
    await why(harness, job, "NOT_DUE", when=date(2027, 3, 29))


async def test_a_day_without_a_record_is_not_guessed_at(harness: Harness) -> None:
    job = await harness.create(cron=DAILY)
    for _ in range(3):
        harness.core.succeed(harness.lease_after(days=1))
    harness.core.apply(Command(reclaim={"limit": 1_000, "age_ms": 1_000}))
    await why(harness, job, "NO_RECORD", when="saturday")
    await harness.client.update(job, cron="0 9 * * mon")
    await why(harness, job, "SCHEDULE_CHANGED", when="saturday")


@pytest.mark.parametrize("cron", [None, DAILY])
async def test_a_dependent_job_names_the_upstream_that_it_waits_for(harness: Harness, cron: str | None) -> None:
    good, bad = await harness.create(cron=cron), await harness.create(cron=cron, name="load")
    job = await harness.create(depends_on=[good, bad])
    assert (await why(harness, job, "UPSTREAM_UNFINISHED")).blocking_job_ids == (good, bad)
    harness.fire_after(days=1)
    harness.core.succeed(harness.core.lease(1, limit=1))
    await why(harness, job, "UPSTREAM_UNFINISHED", "waits for job 2 (load) to finish")
    assert (await harness.client.explain(job, when="today")).blocking_job_ids == (bad,)
    harness.core.fail(harness.core.lease(1))
    explanation = await why(
        harness, job, "UPSTREAM_FAILED" + " UPSTREAM_UNFINISHED" * bool(cron), "job 2 (load) failed"
    )
    assert explanation.command == "raftsched why --execution 2"
    assert (await harness.client.explain(job, when="today")).reason == "UPSTREAM_FAILED"
    if cron:
        await why(harness, job, "NO_RECORD", "runs only after", when="yesterday")


async def test_a_limit_is_the_cause_for_due_work_that_has_not_fired(harness: Harness) -> None:
    retrying = await harness.ready()
    harness.core.fail(harness.lease_after(), permanent=False)
    await harness.client.put_limit(LimitScope.HANDLER, "h", concurrency=1)
    await harness.ready()
    harness.lease_after()
    job = await harness.create()
    harness.advance(seconds=5)
    assert not (await why(harness, job, "LIMIT_FULL FIRE_BACKLOG")).also[0].remedy
    assert "to be fired" in (await why(harness, retrying, "BACKOFF LIMIT_FULL")).remedy


async def test_unfired_jobs_may_be_ahead_by_their_priority_too(harness: Harness) -> None:
    harness.core.open_session()
    job = await harness.ready()
    await harness.ready(priority=9)
    await harness.create(priority=9)
    await why(harness, job, "HIGHER_PRIORITY_FIRST", "at least 1 execution")


async def test_a_skipped_tick_is_explained_by_its_pause_until_a_backfill_has_run_it(harness: Harness) -> None:
    hour, start = timedelta(hours=1), harness.now
    job = await harness.create(every=hour, catch_up=CatchUpPolicy.NONE)
    await harness.client.pause(job)
    harness.advance(hours=3.5)
    await harness.client.resume(job)
    harness.core.fire()
    await why(harness, job, "JOB_PAUSED", when=start + hour)
    await harness.client.create_backfill(job, start + hour, start + 3 * hour)
    for _step in range(3):
        harness.advance(seconds=5)
        harness.core.apply(Command(tick={"limit": 100}))
        if (leased := harness.lease_after()).executions:
            harness.core.succeed(leased)
    for hours, reason in ((1, "SUCCEEDED"), (2, "SUCCEEDED"), (3, "JOB_PAUSED")):
        await why(harness, job, reason, when=start + hours * hour)
    await why(harness, job, "JOB_PAUSED SUCCEEDED NOT_DUE", when="today")


async def test_the_downstreams_of_a_completed_root_name_it(harness: Harness) -> None:
    root, other = await harness.create(cron=DAILY, max_runs=1), await harness.create(cron="0 0 1 1 *")
    middle = await harness.create(depends_on=[root])
    last = await harness.create(depends_on=[middle])
    either = await harness.create(depends_on=[root, other], rule=DependencyRule.ANY_SUCCESS)
    leased = harness.lease_after(days=1)
    assert (await harness.client.get(root)).state == "COMPLETED"
    await why(harness, last, "UPSTREAM_UNFINISHED", "waits for job 3 to finish before its next run")
    while leased.executions:
        harness.core.succeed(leased)
        leased = harness.core.lease(1)
    harness.core.machine.commit()
    for job in (middle, last):
        explanation = await harness.client.explain(job)
        assert (explanation.blocking_job_ids, "no further run because job 1 is complete" in explanation.summary) == (
            (root,),
            True,
        )
    assert (await harness.client.explain(either)).blocking_job_ids == (other,)


async def test_an_error_step_is_not_needed_after_a_success(harness: Harness) -> None:
    upstream = await harness.create()
    step = await harness.create(depends_on=[upstream], rule=DependencyRule.ANY_FAILED)
    harness.core.succeed(harness.lease_after(seconds=0))
    await why(harness, step, "NOT_NEEDED", "no upstream failed")
