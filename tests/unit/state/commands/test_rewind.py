"""After the replicated clock ran ahead and was set back, all work continues and no tick is lost or runs twice."""

from pathlib import Path
from typing import Any

import pytest
from google.protobuf.duration_pb2 import Duration

from raftsched.api.jobs.convert import create_jobs_command
from raftsched.api.jobs.messages import job_message, timestamp
from raftsched.api.jobs.update import update_command
from raftsched.dispatch.tick_loop import TickLoop
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ClockUnsure
from raftsched.model.limits import DAY_MS, HOUR_MS, YEAR_MS
from raftsched.state.commands.rewind import history
from raftsched.state.commands.run_timeouts import REPORT_GRACE_MS
from raftsched.state.queries.jobs import get_whole_job
from raftsched.state.queries.occurrences import OccurrencePosition, list_occurrences
from raftsched.state.results import JobsCreated, KeyClaimed, Rejected
from raftsched.state.rules.occurrences import ran_ahead
from raftsched.store import keys, rows
from raftsched.store.meta import rewind_rows
from raftsched.v1 import job_pb2, limit_pb2
from tests.unit.dispatch.support import ManualClock
from tests.unit.state.support.firing_paths import on_both_paths
from tests.unit.state.support.machines import (
    FAILED,
    MINUTE_MS,
    RUNNING,
    START_MS,
    Node,
    create_command,
    replayed,
)
from tests.unit.state.support.workers import open_with

pytestmark = on_both_paths

STEP_MS = 10 * MINUTE_MS
SERIES = [{"cron": {"expression": "*/10 * * * *"}}, {"interval": {"every": Duration(seconds=600)}}]
each_series = pytest.mark.parametrize("series", SERIES, ids=["cron", "interval"])
each_error = pytest.mark.parametrize("ahead_ms", [HOUR_MS, YEAR_MS], ids=["hour", "year"])


def create(node: Node, **fields: Any) -> int:
    command = create_jobs_command(
        [job_pb2.Job(handler="h", **fields)], str(node.next_request), node.now_ms, batch=False
    )
    return node.want(JobsCreated, command).job_ids[0]


def run_every(node: Node, job: int, minutes: int) -> None:
    record = get_whole_job(node.machine.view(), job)
    assert record is not None
    request = job_pb2.UpdateJobRequest(
        job={"cron": {"expression": f"*/{minutes} * * * *"}}, update_mask={"paths": ["cron"]}
    )
    node.do(update_command(job_message(record), request, node.now_ms))


def work(node: Node) -> None:
    """Does all the work that a leader and a worker have at this moment."""
    loop = TickLoop(
        machine=node.machine,
        submit=lambda command, _ops, on_result: on_result(node.do(command)),
        clock=ManualClock(wall=node.now_ms),
        on_result=lambda: None,
    )
    sweep(node)
    while node.machine.schedules_to_extend(node.now_ms):
        loop.poll()
    node.fire()
    node.tick()
    session = node.open_session()
    while (leased := node.lease(session)).executions:
        node.ack(leased.token, leased.executions)


def run(node: Node, steps: int) -> None:
    for _ in range(steps):
        node.advance(STEP_MS)
        work(node)


def sweep(node: Node) -> None:
    while node.machine.rewind.phase:
        node.tick()
    node.check()


def steps_of(node: Node, job: int) -> list[float]:
    """Returns the ticks that ran, in order, as numbers of steps from the start."""
    return [(row.scheduled_for_ms - START_MS) / STEP_MS for row in reversed(node.executions_of(job))]


@each_series
@each_error
def test_a_schedule_continues_without_repeating_ticks_that_ran_ahead(
    node: Node, series: dict[str, Any], ahead_ms: int
) -> None:
    job = create(node, **series)
    run(node, 1)
    node.advance(ahead_ms)
    run(node, 2)
    node.rewind(ahead_ms)
    run(node, 8)
    early = [2 + ahead_ms / STEP_MS, 3 + ahead_ms / STEP_MS]
    assert steps_of(node, job) == [1, *early, *(step for step in range(4, 12) if step not in early)]
    assert [skipped[:3] for skipped in node.skipped(job)] == [(START_MS + 2 * STEP_MS, START_MS + 3 * STEP_MS, 2)]

    listed: list[float] = []
    position: OccurrencePosition | None = OccurrencePosition(keys.MAX_MS, node.job(job).last_execution)
    while position is not None:
        page = list_occurrences(node.machine.view(), job, start_ms=0, position=position, limit=2)
        listed += [(one.scheduled_for_ms - START_MS) / STEP_MS for one in page.items if one.execution]
        position = page.next
    assert listed == sorted(steps_of(node, job), reverse=True)


@each_series
@each_error
def test_jobs_created_while_the_clock_was_ahead_continue_even_after_a_pause_or_an_update(
    node: Node, series: dict[str, Any], ahead_ms: int
) -> None:
    node.advance(ahead_ms)
    plain, paused, updated = (create(node, **series) for _ in range(3))
    run(node, 1)
    node.do(command_pb2.PauseJob(job=paused))
    node.rewind(ahead_ms)
    work(node)
    run_every(node, updated, 20)
    node.do(command_pb2.ResumeJob(job=paused))
    run(node, 3)
    assert [steps_of(node, job)[1:] for job in (plain, paused, updated)] == [[2, 3, 4], [2, 3, 4], [2, 4]]


@each_series
def test_a_schedule_keeps_its_start_and_is_reopened_if_it_ended_too_early(node: Node, series: dict[str, Any]) -> None:
    bounds = {"start": timestamp(START_MS + 3 * STEP_MS), "end": timestamp(START_MS + 6 * STEP_MS)}
    job = create(node, name="n", **{kind: fields | bounds for kind, fields in series.items()})
    node.advance(YEAR_MS)
    work(node)
    assert node.job(job).state == rows.JOB_COMPLETED
    node.rewind(YEAR_MS)
    run(node, 8)
    assert (steps_of(node, job), node.skipped(job), node.job(job).state) == ([5, 3, 4], [], rows.JOB_COMPLETED)


@each_series
def test_a_job_that_used_up_its_runs_early_stays_completed_and_takes_new_schedules(
    node: Node, series: dict[str, Any]
) -> None:
    job = create(node, max_runs=1, **series)
    node.advance(DAY_MS)
    work(node)
    node.rewind(DAY_MS)
    work(node)
    assert node.job(job).state == rows.JOB_COMPLETED
    for minutes in (30, 20):
        run_every(node, job, minutes)
        assert node.job(job).scheduled_for_ms == START_MS + minutes * MINUTE_MS


@each_error
def test_one_offs_keep_an_absolute_time_or_the_remainder_of_a_delay(node: Node, ahead_ms: int) -> None:
    before = create(node, delay=Duration(seconds=2 * ahead_ms // 1000))
    node.advance(ahead_ms)
    named = create(node, run_at=timestamp(node.now_ms + MINUTE_MS))
    delayed, at_once = create(node, delay=Duration(seconds=60)), create(node, run_at=timestamp(0))
    node.advance(1_000)
    node.rewind(ahead_ms)
    after = create(node, delay=Duration(seconds=60))
    sweep(node)
    times_ms = [node.job(job).scheduled_for_ms - START_MS for job in (before, named, delayed, at_once, after)]
    assert times_ms == [2 * ahead_ms, ahead_ms + MINUTE_MS, MINUTE_MS, 1_000, MINUTE_MS + 1_000]


@each_error
def test_backoffs_run_timeouts_sessions_and_claims_end_on_time(node: Node, ahead_ms: int) -> None:
    node.advance(ahead_ms)
    node.do(command_pb2.LeaderStarted(session_grace_ms=2_000))
    session = node.open_session(ttl_ms=10_000)
    silent = node.open_session(ttl_ms=10_000)
    leased = node.run(session, 2, run_timeout_ms=5_000)
    node.confirm_running()
    claim = command_pb2.ClaimKey(namespace="default", key="k", execution=2, token=leased.token, keep_ms=MINUTE_MS)
    node.do(claim)
    node.do(command_pb2.CompleteKey(namespace="default", key="k", token=leased.token))
    node.fail(leased.token, [1])
    node.rewind(ahead_ms)
    sweep(node)
    assert node.execution(1).changed_ms == START_MS + 1_000
    assert node.want(KeyClaimed, claim) == KeyClaimed(False, True, b"", leased.token, START_MS + MINUTE_MS)
    over_ms = 5_000 + REPORT_GRACE_MS
    for at_ms, state, is_open in ((over_ms - 1, RUNNING, True), (over_ms, FAILED, True), (10_000, FAILED, False)):
        node.now_ms = START_MS + at_ms
        node.renew(session, leased.token)
        node.tick()
        assert (node.state_of(2), silent in node.machine.sessions) == (state, is_open)


def test_a_rate_neither_stalls_nor_gives_an_extra_burst(node: Node) -> None:
    node.advance(HOUR_MS)
    node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name="default", rate=1_000, burst=2))
    node.create(9)
    node.fire()
    session = node.open_session()
    assert len(node.lease(session).executions) == 2
    node.rewind(HOUR_MS)
    assert not node.lease(session).executions
    sweep(node)
    assert not node.lease(session).executions
    node.advance(1_000)
    assert len(node.lease(session).executions) == 1


@pytest.mark.parametrize("restarts", [False, True])
def test_a_once_throttled_worker_group_leases_the_same_with_and_without_a_restart(node: Node, restarts: bool) -> None:
    node.advance(HOUR_MS)
    node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name="default", rate=1_000, burst=3))
    for handler in "hi":
        node.create(9, handler=handler)
    node.fire()
    waiting, other = open_with(node, "h"), open_with(node, "i")
    assert [len(node.lease(waiting).executions) for _ in range(2)] == [3, 0]
    node.advance(3_000)
    assert node.lease(other, 1).executions
    if restarts:
        node.machine.commit()
        node.reopen()
    node.rewind(HOUR_MS)
    assert len(node.lease(waiting).executions) == 2


def test_a_run_timeout_deferred_by_the_wrong_clock_expires_on_time(node: Node) -> None:
    session = node.open_session(ttl_ms=DAY_MS)
    node.run(session, run_timeout_ms=5_000, max_attempts=1)
    node.advance(HOUR_MS)
    node.tick()
    node.rewind(HOUR_MS)
    sweep(node)
    node.advance(5_000 + REPORT_GRACE_MS)
    node.confirm_running()
    node.tick()
    assert node.machine.counters.dead_letters == 1


@each_error
@pytest.mark.parametrize("times_out", [False, True])
def test_a_backoff_ends_on_time_if_the_clock_jumped_during_the_run(node: Node, ahead_ms: int, times_out: bool) -> None:
    session = node.open_session()
    leased = node.run(session, run_timeout_ms=5_000, initial_backoff_ms=MINUTE_MS)
    node.advance(ahead_ms)
    node.renew(session, leased.token)
    if times_out:
        node.tick()
    else:
        node.fail(leased.token, [1])
    node.advance(10_000)
    node.rewind(ahead_ms)
    sweep(node)
    assert node.execution(1).changed_ms == START_MS + MINUTE_MS


def test_a_backoff_that_begins_just_after_a_rewind_keeps_its_length(node: Node) -> None:
    node.advance(HOUR_MS)
    leased = node.run(node.open_session(), initial_backoff_ms=MINUTE_MS)
    node.rewind(HOUR_MS)
    node.fail(leased.token, [1])
    sweep(node)
    assert node.execution(1).changed_ms == START_MS + MINUTE_MS


def test_retention_continues_and_a_tick_whose_execution_is_removed_does_not_run_again(node: Node) -> None:
    node.advance(YEAR_MS)
    job = create(node, **SERIES[1])
    run(node, 1)
    node.rewind(YEAR_MS)
    run(node, 2)
    node.advance(DAY_MS)
    node.reclaim_all(age_ms=HOUR_MS)
    assert not {1, 2} & {keys.unpack_id(key) for key, _ in node.table("executions")}
    assert node.table("extras") == []
    node.now_ms = START_MS + YEAR_MS
    run(node, 1)
    assert node.job(job).last_execution == 3
    node.advance(ran_ahead.KEPT_MS + 1)
    node.reclaim_all()
    assert not [key for key, _ in node.table("meta") if key.startswith(rewind_rows.META_RAN_AHEAD)]


@pytest.mark.suite("long")
def test_the_sweep_takes_small_steps_through_restarts_and_a_second_rewind(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history, "AT_ONCE", 2)
    node.advance(2 * HOUR_MS)
    jobs = [create(node, **series) for series in SERIES * 4]
    run(node, 3)
    for steps in (6, 30):
        node.rewind(HOUR_MS)
        for _ in range(steps):
            node.machine.commit()
            node.reopen()
            node.tick(limit=1)
            assert node.machine.dirty_ops < 200
        assert bool(node.machine.rewind.phase) == (steps == 6)
    run(node, 14)
    assert [sorted(steps_of(node, job)) for job in jobs] == [[*range(4, 18)]] * len(jobs)
    other = replayed(node, tmp_path / "other")
    assert other.machine.digest == node.machine.digest
    other.machine.close()


def test_a_request_id_survives_a_rewind_and_a_command_from_before_it_is_refused(node: Node) -> None:
    first = node.create(key="k")
    node.rewind(HOUR_MS)
    assert node.create(key="k") == first
    late = command_pb2.Command(origin=1, request=99, create_jobs=create_command()).SerializeToString()
    ((_, result),) = node.apply(command_pb2.Entry(now_ms=node.now_ms, commands=[late]).SerializeToString()).results
    assert isinstance(result, Rejected)
    assert isinstance(result.error, ClockUnsure)
