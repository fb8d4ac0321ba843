"""The cause is true, and the advised command works, also after deployments, deletions and retention."""

from datetime import timedelta

import pytest

from raftsched.client import Calendar, CatchUpPolicy, DependencyRule, InvalidField, JobSpec, Node, WorkflowSpec
from raftsched.internal.v1 import command_pb2
from tests.unit.api.apply.support import with_ticks
from tests.unit.api.explain.support import checked, why
from tests.unit.api.harness import Desk
from tests.unit.api.support import Api

HOURLY = "0 * * * *"


async def dead_letter(desk: Desk, job: int) -> int:
    await desk.client.trigger(job)
    desk.core.fail(leased := desk.lease_after(seconds=1))
    return leased.executions[0]


async def test_no_replay_is_advised_that_a_cancelled_job_would_refuse(desk: Desk) -> None:
    old, new = [await desk.create(cron=HOURLY) for _ in range(2)]
    lost, dead = await dead_letter(desk, old), await dead_letter(desk, new)
    await desk.client.cancel(old)
    answers = [checked(await desk.client.explain_execution(one), "FAILED") for one in (lost, dead)]
    assert [answer.command for answer in answers] == [
        f"raftsched dead-letter discard {lost}",
        f"raftsched dead-letter replay --like {dead} --job {new}",
    ]


async def test_a_replaced_or_pruned_job_is_not_said_to_have_ended_or_to_be_paused(api: Api, desk: Desk) -> None:
    steps = [Node("a", JobSpec("h", cron=HOURLY))]
    flow = await desk.client.ensure_workflow(WorkflowSpec("etl", steps))
    await desk.client.trigger_workflow("etl")
    desk.lease_after(seconds=1)
    await desk.client.ensure_workflow(WorkflowSpec("etl", [*steps, Node("b", JobSpec("h"), depends_on=["a"])]))
    await why(desk, flow.id, "CANCELLED RUNNING", "its workflow etl was replaced")
    desk.advance(seconds=1)
    desk.core.apply(command_pb2.Command(reclaim=command_pb2.Reclaim(limit=100, audit_age_ms=1)))
    await why(desk, flow.id, "CANCELLED RUNNING", f"its workflow {flow.id} was replaced.")
    (later,) = await desk.client.apply([JobSpec("h", name="later", delay=timedelta(1))], application="shop")
    await with_ticks(api, desk.client.apply([], application="shop", prune=True))
    await why(desk, later.id, "CANCELLED", "it was pruned")


async def test_a_series_that_used_up_an_earlier_max_runs_says_so(desk: Desk) -> None:
    job = await desk.create(cron=HOURLY, max_runs=1)
    desk.core.succeed(desk.lease_after(hours=1))
    await desk.client.update(job, max_runs=10)
    await why(desk, job, "COMPLETED SUCCEEDED", "earlier max_runs with 1 run")
    assert (await desk.client.update(job, cron=HOURLY)).state == "SCHEDULED"


async def test_a_downstream_is_not_promised_an_impossible_replay(desk: Desk) -> None:
    upstream = await desk.create()
    follower = await desk.create(depends_on=[upstream])
    desk.core.fail(leased := desk.lease_after(seconds=0))
    assert "successful replay" in (await why(desk, follower, "UPSTREAM_FAILED")).remedy
    await desk.client.discard(list(leased.executions))
    assert "cannot bring it back" in (await why(desk, follower, "UPSTREAM_FAILED")).remedy
    await desk.client.delete(upstream)
    await desk.core.apply_nothing()
    assert (await why(desk, follower, "UPSTREAM_FAILED")).command == f"raftsched audit --job {upstream}"


async def test_no_trigger_is_advised_that_would_be_skipped_or_refused(desk: Desk) -> None:
    job = await desk.create(cron=HOURLY)
    leased = desk.lease_after(hours=1)
    assert not (await why(desk, job, "RUNNING NOT_DUE")).also[0].command
    desk.core.succeed(leased)
    assert (await why(desk, job, "NOT_DUE SUCCEEDED")).command == f"raftsched job trigger {job}"
    desk.core.takes_work = False
    assert not (await why(desk, job, "NOT_DUE DISKS_FULL SUCCEEDED")).command


async def test_a_name_with_a_leading_hyphen_is_not_taken_for_an_option(desk: Desk) -> None:
    job = await desk.ready(queue="-q")
    await desk.client.pause_queue("-q")
    assert (await why(desk, job, "QUEUE_PAUSED NO_WORKER")).command == "raftsched queue resume -- -q"


async def test_a_downstream_without_further_ticks_does_not_blame_its_rule(desk: Desk) -> None:
    upstream = await desk.create(cron=HOURLY)
    follower = await desk.create(depends_on=[upstream], rule=DependencyRule.ALL_DONE)
    await desk.client.cancel(upstream)
    answer = await why(desk, follower, "UPSTREAM_FAILED", f"no further tick because job {upstream} will not run again")
    assert answer.command == f"raftsched why {upstream}"


async def test_no_trigger_is_advised_that_the_run_of_a_pruned_predecessor_forbids(api: Api, desk: Desk) -> None:
    listed = [JobSpec("h", name="report", cron=HOURLY)]
    await desk.client.apply(listed, application="shop")
    leased = desk.lease_after(hours=1)
    await with_ticks(api, desk.client.apply([], application="shop", prune=True))
    (heir,) = await desk.client.apply(listed, application="shop")
    assert not (await why(desk, heir.id, "NOT_DUE")).command
    desk.core.succeed(leased)
    assert (await why(desk, heir.id, "NOT_DUE")).command == f"raftsched job trigger {heir.id}"


async def test_a_cancelled_replay_is_not_promised_to_revive_a_downstream(desk: Desk) -> None:
    follower = await desk.create(depends_on=[await desk.create()])
    desk.core.fail(leased := desk.lease_after(seconds=0))
    (replay,) = await desk.client.replay(list(leased.executions))
    assert "successful replay" in (await why(desk, follower, "UPSTREAM_FAILED")).remedy
    await desk.client.cancel_execution(replay)
    assert "cannot bring it back" in (await why(desk, follower, "UPSTREAM_FAILED")).remedy


@pytest.mark.parametrize(
    ("rule", "remedy", "place"), [("ANY_SUCCESS", "successful replay", 1), ("ALL_SUCCESS", "cannot bring it back", 0)]
)
async def test_the_rule_decides_whether_one_replay_is_enough(desk: Desk, rule: str, remedy: str, place: int) -> None:
    follower = await desk.create(depends_on=[await desk.create(), await desk.create()], rule=DependencyRule(rule))
    desk.core.fail(leased := desk.lease_after(seconds=0))
    await desk.client.discard([leased.executions[0]])
    answer = await why(desk, follower, "UPSTREAM_FAILED")
    assert remedy in answer.remedy
    assert answer.command == f"raftsched why --execution {leased.executions[place]}"


async def test_no_replay_is_promised_to_suffice_while_another_upstream_cannot_run(desk: Desk) -> None:
    first, dead = await desk.create(), await desk.create()
    unmet = await desk.create(depends_on=[first])
    join = await desk.create(depends_on=[dead, unmet])
    desk.core.fail(desk.lease_after(seconds=0))
    answer = await why(desk, join, "UPSTREAM_FAILED")
    assert (answer.remedy, answer.command) == ("Find out why the upstream did not run.", f"raftsched why {unmet}")


async def test_a_skip_is_not_blamed_under_none_failed(desk: Desk) -> None:
    dead, skipped = await desk.create(), await desk.create(delay=timedelta(1))
    follower = await desk.create(depends_on=[dead, skipped], rule=DependencyRule.NONE_FAILED)
    await desk.client.cancel(skipped)
    desk.core.fail(desk.lease_after(seconds=0))
    await why(desk, follower, "UPSTREAM_FAILED", f"because job {dead} failed, and its rule")


async def test_a_step_is_resumed_in_the_way_that_it_was_paused(desk: Desk) -> None:
    steps = [Node("a", JobSpec("h", cron=HOURLY)), Node("b", JobSpec("h"), depends_on=["a"])]
    flow = await desk.client.ensure_workflow(WorkflowSpec("etl", steps))
    step = flow.id + 1
    await desk.client.pause_workflow(flow.id)
    assert (await why(desk, step, "JOB_PAUSED")).command == f"raftsched workflow resume {flow.id}"
    await desk.client.resume_workflow(flow.id)
    await desk.client.pause(step)
    assert (await why(desk, step, "JOB_PAUSED")).command == f"raftsched job resume {step}"


async def test_no_trigger_of_one_root_is_advised_that_would_leave_the_join_out(desk: Desk) -> None:
    roots = [Node(name, JobSpec("h", cron=HOURLY)) for name in "ab"]
    flow = await desk.client.create_workflow([*roots, Node("join", JobSpec("h"), depends_on=["a", "b"])])
    answer = await why(desk, flow.id, "NOT_DUE NO_WORKER")
    assert answer.remedy.startswith("Trigger its workflow")
    assert answer.command == f"raftsched workflow get {flow.id}"


async def test_a_skipped_trigger_does_not_hide_the_rest_of_a_pause(desk: Desk) -> None:
    job, missed = await desk.create(every=timedelta(hours=1)), desk.now + timedelta(hours=3)
    await desk.client.pause(job)
    desk.advance(minutes=90)
    await desk.client.trigger(job)
    assert (await desk.client.trigger(job)).skipped
    desk.core.succeed(desk.lease_after(hours=4))
    await desk.client.resume(job)
    desk.core.succeed(desk.lease_after(seconds=1))
    await why(desk, job, "JOB_PAUSED", "skipped 4 runs", when=missed)
    listed = [(one.skipped, one.count) async for one in desk.client.occurrences(job, start=missed)]
    assert listed == [(None, 1), ("PAUSED", 4)]


async def test_a_cancelled_trigger_is_not_blamed_on_deadlines_that_adjacent_ticks_missed(desk: Desk) -> None:
    job = await desk.create(every=timedelta(hours=1), start_deadline=timedelta(minutes=1))
    desk.fire_after(hours=1)
    desk.lease_after(minutes=10)
    await desk.client.trigger(job)
    await desk.client.cancel_execution(2)
    desk.fire_after(minutes=50)
    desk.lease_after(minutes=10)
    reasons = [(await desk.client.explain_execution(execution)).reason for execution in (1, 2, 3)]
    assert reasons == ["START_DEADLINE", "CANCELLED", "START_DEADLINE"]


async def test_a_cancelled_backfill_is_not_blamed_on_the_deadline_that_its_tick_missed(desk: Desk) -> None:
    job = await desk.create(every=timedelta(hours=1), start_deadline=timedelta(minutes=1))
    desk.fire_after(minutes=70)
    await desk.client.create_backfill(job, desk.now - timedelta(hours=1), desk.now)
    desk.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
    await desk.client.cancel_execution(1)
    checked(await desk.client.explain_execution(1), "CANCELLED")


async def test_workers_alone_are_not_blamed_for_a_deadline_that_passed_in_a_pause(desk: Desk) -> None:
    job = await desk.create(delay=timedelta(hours=1), start_deadline=timedelta(minutes=1))
    await desk.client.pause(job)
    desk.advance(hours=2)
    await desk.client.resume(job)
    desk.lease_after(seconds=0)
    await why(desk, job, "START_DEADLINE", "during a pause")
    assert "during a pause" in (await desk.client.explain_execution(1)).summary


async def test_no_backfill_is_advised_while_the_calendar_of_an_ended_job_is_gone(desk: Desk) -> None:
    hour, start, holidays = timedelta(hours=1), desk.now, Calendar("holidays")
    await desk.client.put_calendar(holidays)
    job = await desk.create(cron=HOURLY, calendars=["holidays"], max_runs=1, catch_up=CatchUpPolicy.NONE)
    await desk.client.pause(job)
    desk.advance(hours=3.5)
    await desk.client.resume(job)
    desk.core.fire()
    desk.core.succeed(desk.lease_after(minutes=30))

    async def remedies() -> set[str]:
        skipped = await why(desk, job, "JOB_PAUSED", when=start + hour)
        return {skipped.remedy, (await why(desk, job, "NOT_CREATED_YET", when=start - hour)).remedy}

    await desk.client.delete_calendar("holidays")
    assert await remedies() == {"A backfill is refused until the calendar holidays exists again."}
    with pytest.raises(InvalidField, match="no calendar"):
        await desk.client.create_backfill(job, start - hour, start + 2 * hour)
    await desk.client.put_calendar(holidays)
    assert await remedies() == {"A backfill runs past ticks."}
    await desk.client.create_backfill(job, start - hour, start + 2 * hour)
