"""`why` gives the true cause and a command that works, also after applies, deletions and retention."""

from datetime import timedelta

import pytest

from raftsched.client import Calendar, CatchUpPolicy, DependencyRule, InvalidField, JobSpec, Node, WorkflowSpec
from raftsched.internal.v1 import command_pb2
from tests.unit.api.apply.support import with_ticks
from tests.unit.api.explain.support import checked, why
from tests.unit.api.harness import Harness
from tests.unit.api.support import Api

HOURLY = "0 * * * *"


async def dead_letter(harness: Harness, job: int) -> int:
    await harness.client.trigger(job)
    harness.core.fail(leased := harness.lease_after(seconds=1))
    return leased.executions[0]


async def test_no_replay_is_advised_that_a_cancelled_job_would_refuse(harness: Harness) -> None:
    old, new = [await harness.create(cron=HOURLY) for _ in range(2)]
    lost, dead = await dead_letter(harness, old), await dead_letter(harness, new)
    await harness.client.cancel(old)
    explanations = [checked(await harness.client.explain_execution(one), "FAILED") for one in (lost, dead)]
    assert [explanation.command for explanation in explanations] == [
        f"raftsched dead-letter discard {lost}",
        f"raftsched dead-letter replay --like {dead} --job {new}",
    ]


async def test_a_replaced_or_pruned_job_is_not_said_to_have_ended_or_to_be_paused(api: Api, harness: Harness) -> None:
    steps = [Node("a", JobSpec("h", cron=HOURLY))]
    flow = await harness.client.ensure_workflow(WorkflowSpec("etl", steps))
    await harness.client.trigger_workflow("etl")
    harness.lease_after(seconds=1)
    await harness.client.ensure_workflow(WorkflowSpec("etl", [*steps, Node("b", JobSpec("h"), depends_on=["a"])]))
    await why(harness, flow.id, "CANCELLED RUNNING", "its workflow etl was replaced")
    harness.advance(seconds=1)
    harness.core.apply(command_pb2.Command(reclaim=command_pb2.Reclaim(limit=100, audit_age_ms=1)))
    await why(harness, flow.id, "CANCELLED RUNNING", f"its workflow {flow.id} was replaced.")
    (later,) = await harness.client.apply([JobSpec("h", name="later", delay=timedelta(1))], application="shop")
    await with_ticks(api, harness.client.apply([], application="shop", prune=True))
    await why(harness, later.id, "CANCELLED", "it was pruned")


async def test_a_series_that_used_up_an_earlier_max_runs_says_so(harness: Harness) -> None:
    job = await harness.create(cron=HOURLY, max_runs=1)
    harness.core.succeed(harness.lease_after(hours=1))
    await harness.client.update(job, max_runs=10)
    await why(harness, job, "COMPLETED SUCCEEDED", "earlier max_runs with 1 run")
    assert (await harness.client.update(job, cron=HOURLY)).state == "SCHEDULED"


async def test_a_downstream_is_not_promised_an_impossible_replay(harness: Harness) -> None:
    upstream = await harness.create()
    downstream = await harness.create(depends_on=[upstream])
    harness.core.fail(leased := harness.lease_after(seconds=0))
    assert "successful replay" in (await why(harness, downstream, "UPSTREAM_FAILED")).remedy
    await harness.client.discard(list(leased.executions))
    assert "cannot be replayed" in (await why(harness, downstream, "UPSTREAM_FAILED")).remedy
    await harness.client.delete(upstream)
    await harness.core.apply_nothing()
    assert (await why(harness, downstream, "UPSTREAM_FAILED")).command == f"raftsched audit --job {upstream}"


async def test_no_trigger_is_advised_that_would_be_skipped_or_refused(harness: Harness) -> None:
    job = await harness.create(cron=HOURLY)
    leased = harness.lease_after(hours=1)
    assert not (await why(harness, job, "RUNNING NOT_DUE")).also[0].command
    harness.core.succeed(leased)
    assert (await why(harness, job, "NOT_DUE SUCCEEDED")).command == f"raftsched job trigger {job}"
    harness.core.takes_work = False
    assert not (await why(harness, job, "NOT_DUE DISKS_FULL SUCCEEDED")).command


async def test_a_name_with_a_leading_hyphen_is_not_taken_for_an_option(harness: Harness) -> None:
    job = await harness.ready(queue="-q")
    await harness.client.pause_queue("-q")
    assert (await why(harness, job, "QUEUE_PAUSED NO_WORKER")).command == "raftsched queue resume -- -q"


async def test_a_downstream_without_further_ticks_does_not_blame_its_rule(harness: Harness) -> None:
    upstream = await harness.create(cron=HOURLY)
    downstream = await harness.create(depends_on=[upstream], rule=DependencyRule.ALL_DONE)
    await harness.client.cancel(upstream)
    explanation = await why(
        harness, downstream, "UPSTREAM_FAILED", f"no further tick because job {upstream} will not run again"
    )
    assert explanation.command == f"raftsched why {upstream}"


async def test_no_trigger_is_advised_that_the_run_of_a_pruned_predecessor_forbids(api: Api, harness: Harness) -> None:
    listed = [JobSpec("h", name="report", cron=HOURLY)]
    await harness.client.apply(listed, application="shop")
    leased = harness.lease_after(hours=1)
    await with_ticks(api, harness.client.apply([], application="shop", prune=True))
    (successor,) = await harness.client.apply(listed, application="shop")
    assert not (await why(harness, successor.id, "NOT_DUE")).command
    harness.core.succeed(leased)
    assert (await why(harness, successor.id, "NOT_DUE")).command == f"raftsched job trigger {successor.id}"


async def test_a_cancelled_replay_is_not_promised_to_revive_a_downstream(harness: Harness) -> None:
    downstream = await harness.create(depends_on=[await harness.create()])
    harness.core.fail(leased := harness.lease_after(seconds=0))
    (replay,) = await harness.client.replay(list(leased.executions))
    assert "successful replay" in (await why(harness, downstream, "UPSTREAM_FAILED")).remedy
    await harness.client.cancel_execution(replay)
    assert "cannot be replayed" in (await why(harness, downstream, "UPSTREAM_FAILED")).remedy


@pytest.mark.parametrize(
    ("rule", "remedy", "place"), [("ANY_SUCCESS", "successful replay", 1), ("ALL_SUCCESS", "cannot be replayed", 0)]
)
async def test_the_rule_decides_whether_one_replay_is_enough(
    harness: Harness, rule: str, remedy: str, place: int
) -> None:
    downstream = await harness.create(
        depends_on=[await harness.create(), await harness.create()], rule=DependencyRule(rule)
    )
    harness.core.fail(leased := harness.lease_after(seconds=0))
    await harness.client.discard([leased.executions[0]])
    explanation = await why(harness, downstream, "UPSTREAM_FAILED")
    assert remedy in explanation.remedy
    assert explanation.command == f"raftsched why --execution {leased.executions[place]}"


async def test_no_replay_is_promised_to_suffice_while_another_upstream_cannot_run(harness: Harness) -> None:
    first, dead = await harness.create(), await harness.create()
    unmet = await harness.create(depends_on=[first])
    join = await harness.create(depends_on=[dead, unmet])
    harness.core.fail(harness.lease_after(seconds=0))
    explanation = await why(harness, join, "UPSTREAM_FAILED")
    assert (explanation.remedy, explanation.command) == (
        "Find out why the upstream did not run.",
        f"raftsched why {unmet}",
    )


async def test_a_skip_is_not_blamed_under_none_failed(harness: Harness) -> None:
    dead, skipped = await harness.create(), await harness.create(delay=timedelta(1))
    downstream = await harness.create(depends_on=[dead, skipped], rule=DependencyRule.NONE_FAILED)
    await harness.client.cancel(skipped)
    harness.core.fail(harness.lease_after(seconds=0))
    await why(harness, downstream, "UPSTREAM_FAILED", f"because job {dead} failed, and its rule")


async def test_a_step_is_resumed_in_the_way_that_it_was_paused(harness: Harness) -> None:
    steps = [Node("a", JobSpec("h", cron=HOURLY)), Node("b", JobSpec("h"), depends_on=["a"])]
    flow = await harness.client.ensure_workflow(WorkflowSpec("etl", steps))
    step = flow.id + 1
    await harness.client.pause_workflow(flow.id)
    assert (await why(harness, step, "JOB_PAUSED")).command == f"raftsched workflow resume {flow.id}"
    await harness.client.resume_workflow(flow.id)
    await harness.client.pause(step)
    assert (await why(harness, step, "JOB_PAUSED")).command == f"raftsched job resume {step}"


async def test_no_trigger_of_one_root_is_advised_that_would_leave_the_join_out(harness: Harness) -> None:
    roots = [Node(name, JobSpec("h", cron=HOURLY)) for name in "ab"]
    flow = await harness.client.create_workflow([*roots, Node("join", JobSpec("h"), depends_on=["a", "b"])])
    explanation = await why(harness, flow.id, "NOT_DUE NO_WORKER")
    assert explanation.remedy.startswith("Trigger its workflow")
    assert explanation.command == f"raftsched workflow get {flow.id}"


async def test_a_skipped_trigger_does_not_hide_the_rest_of_a_pause(harness: Harness) -> None:
    job, missed = await harness.create(every=timedelta(hours=1)), harness.now + timedelta(hours=3)
    await harness.client.pause(job)
    harness.advance(minutes=90)
    await harness.client.trigger(job)
    assert (await harness.client.trigger(job)).skipped
    harness.core.succeed(harness.lease_after(hours=4))
    await harness.client.resume(job)
    harness.core.succeed(harness.lease_after(seconds=1))
    await why(harness, job, "JOB_PAUSED", "skipped 4 runs", when=missed)
    listed = [(one.skipped, one.count) async for one in harness.client.occurrences(job, start=missed)]
    assert listed == [(None, 1), ("PAUSED", 4)]


async def test_a_cancelled_trigger_is_not_blamed_on_deadlines_that_adjacent_ticks_missed(harness: Harness) -> None:
    job = await harness.create(every=timedelta(hours=1), start_deadline=timedelta(minutes=1))
    harness.fire_after(hours=1)
    harness.lease_after(minutes=10)
    await harness.client.trigger(job)
    await harness.client.cancel_execution(2)
    harness.fire_after(minutes=50)
    harness.lease_after(minutes=10)
    reasons = [(await harness.client.explain_execution(execution)).reason for execution in (1, 2, 3)]
    assert reasons == ["START_DEADLINE", "CANCELLED", "START_DEADLINE"]


async def test_a_cancelled_backfill_is_not_blamed_on_the_deadline_that_its_tick_missed(harness: Harness) -> None:
    job = await harness.create(every=timedelta(hours=1), start_deadline=timedelta(minutes=1))
    harness.fire_after(minutes=70)
    await harness.client.create_backfill(job, harness.now - timedelta(hours=1), harness.now)
    harness.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
    await harness.client.cancel_execution(1)
    checked(await harness.client.explain_execution(1), "CANCELLED")


async def test_workers_alone_are_not_blamed_for_a_deadline_that_passed_in_a_pause(harness: Harness) -> None:
    job = await harness.create(delay=timedelta(hours=1), start_deadline=timedelta(minutes=1))
    await harness.client.pause(job)
    harness.advance(hours=2)
    await harness.client.resume(job)
    harness.lease_after(seconds=0)
    await why(harness, job, "START_DEADLINE", "during a pause")
    assert "during a pause" in (await harness.client.explain_execution(1)).summary


async def test_no_backfill_is_advised_while_the_calendar_of_an_ended_job_is_gone(harness: Harness) -> None:
    hour, start, holidays = timedelta(hours=1), harness.now, Calendar("holidays")
    await harness.client.put_calendar(holidays)
    job = await harness.create(cron=HOURLY, calendars=["holidays"], max_runs=1, catch_up=CatchUpPolicy.NONE)
    await harness.client.pause(job)
    harness.advance(hours=3.5)
    await harness.client.resume(job)
    harness.core.fire()
    harness.core.succeed(harness.lease_after(minutes=30))

    async def remedies() -> set[str]:
        skipped = await why(harness, job, "JOB_PAUSED", when=start + hour)
        return {skipped.remedy, (await why(harness, job, "NOT_CREATED_YET", when=start - hour)).remedy}

    await harness.client.delete_calendar("holidays")
    assert await remedies() == {"A backfill is refused until the calendar holidays exists again."}
    with pytest.raises(InvalidField, match="no calendar"):
        await harness.client.create_backfill(job, start - hour, start + 2 * hour)
    await harness.client.put_calendar(holidays)
    assert await remedies() == {"Start a backfill to run the missed ticks."}
    await harness.client.create_backfill(job, start - hour, start + 2 * hour)
