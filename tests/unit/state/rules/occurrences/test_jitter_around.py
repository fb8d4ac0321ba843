"""With `jitter_around`, ticks may fire early. No update, pause or outage may lose or repeat such a tick."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.state.memory.ticks import EXTEND_BEFORE_MS
from raftsched.state.rules.occurrences import processed_ticks
from raftsched.store import keys, rows
from raftsched.v1 import execution_pb2, job_pb2
from tests.soak import examples
from tests.unit.state.support.firing_paths import on_both_paths, on_usual_path
from tests.unit.state.support.jitter import ALLOW, AROUND, JOBS, WINDOW_MS, early_job, minutes, offset_ms
from tests.unit.state.support.machines import ALL_SHARDS, MINUTE_MS, START_MS, Node, profile, replayed
from tests.unit.state.support.restamps import jobs, minute, replace
from tests.unit.state.support.updates import times, update

pytestmark = on_both_paths

QUEUE = job_pb2.OVERLAP_POLICY_QUEUE
LATEST = job_pb2.CATCH_UP_POLICY_LATEST
ALL = job_pb2.CATCH_UP_POLICY_ALL
NONE = job_pb2.CATCH_UP_POLICY_NONE
PAUSED = execution_pb2.SKIP_REASON_PAUSED


def run_until(node: Node, until_ms: int) -> None:
    """Advances the clock, and fires each occurrence at its exact due time."""
    while (next_ms := node.machine.next_due_ms(ALL_SHARDS)) is not None and next_ms <= until_ms:
        node.now_ms = max(node.now_ms, next_ms)
        node.tick()
        node.fire(limit=10_000)
    node.now_ms = until_ms
    node.tick()
    node.fire(limit=10_000)


@pytest.mark.suite("long")
@pytest.mark.parametrize("settings", [{"ticks_ms": minutes(range(10, 70, 10))}, {"every_ms": 10 * MINUTE_MS}])
@pytest.mark.parametrize("policy", [LATEST, ALL, NONE])
@pytest.mark.parametrize("count", [10, pytest.param(40, marks=pytest.mark.soak)])
def test_each_tick_is_due_within_the_window_at_the_same_offset(
    node: Node, settings: dict[str, Any], policy: int, count: int
) -> None:
    many = node.create(count, due_ms=minute(10), overlap=ALLOW, catch_up=policy, **AROUND, **settings)
    offset = {job: offset_ms(node, job) for job in many}
    assert min(offset.values()) < -WINDOW_MS // 2
    assert max(offset.values()) > WINDOW_MS // 2
    assert all(-WINDOW_MS <= value <= WINDOW_MS for value in offset.values())
    fired: dict[int, list[int]] = {job: [] for job in many}
    while (next_ms := node.machine.next_due_ms(ALL_SHARDS)) is not None and next_ms < minute(60) - WINDOW_MS:
        node.now_ms = next_ms
        node.fire()
        for job in many:
            ran = times(node, job)
            if len(ran) > len(fired[job]):
                fired[job].append(ran[-1])
                assert node.now_ms == ran[-1] + offset[job]
        if all(len(ran) == len(fired[many[0]]) for ran in fired.values()):
            node.check()
    assert all(ran == minutes(range(10, 60, 10)) for ran in fired.values())
    assert all(node.skipped(job) == [] for job in many)


def test_a_tick_that_was_due_before_the_jobs_creation_fires_at_once(node: Node) -> None:
    many = node.create(JOBS, ticks_ms=each_ten_from(2), **AROUND)
    node.fire()
    for job in many:
        early = node.job(job).scheduled_for_ms != minute(2)
        assert times(node, job) == minutes([2] if early else [])
    assert any(times(node, job) for job in many)
    assert not all(times(node, job) for job in many)
    node.check()


def each_ten_from(first: int) -> list[int]:
    return minutes(range(first, 200, 10))


def test_a_one_off_runs_within_the_window_once(node: Node) -> None:
    many = node.create(JOBS, due_ms=minute(10), **AROUND)
    offset = {job: offset_ms(node, job) for job in many}
    assert min(offset.values()) < 0 < max(offset.values())
    run_until(node, minute(10) - 1)
    assert {job for job in many if times(node, job)} == {job for job in many if offset[job] < 0}
    run_until(node, minute(30))
    assert all(times(node, job) == minutes([10]) for job in many)
    early = node.create(JOBS, due_ms=5, **AROUND)
    node.fire()
    assert all(times(node, job) == [5] for job in early)
    node.check()


def test_jitter_around_requires_a_jitter(node: Node) -> None:
    command = command_pb2.CreateJobs(jobs=[command_pb2.NewJob()])
    command.profiles.append(profile(jitter_around=True).SerializeToString())
    error = node.refused(InvalidField, command)
    assert error.field == "profiles[0].jitter_around"


CHANGES = st.fixed_dictionaries(
    {
        "at": st.integers(0, 50 * 60_000),
        "jitter_ms": st.sampled_from([0, 1, MINUTE_MS, WINDOW_MS]),
        "jitter_around": st.booleans(),
        # The offset in minutes of the new ten-minute schedule, or None to keep the schedule.
        "phase": st.sampled_from([None, None, 0, 1, 3, 5, 7, 9]),
        "is_interval": st.booleans(),
    }
)


@pytest.mark.suite("long")
@settings(max_examples=examples(10, soak=100), deadline=None)
@given(
    changes=st.lists(CHANGES, max_size=3),
    policy=st.sampled_from([LATEST, ALL]),
    overlap=st.sampled_from([ALLOW, QUEUE]),
    is_interval=st.booleans(),
)
@on_usual_path
def test_an_update_at_any_moment_neither_skips_nor_repeats(
    tmp_path_factory: pytest.TempPathFactory,
    changes: list[dict[str, Any]],
    policy: int,
    overlap: int,
    is_interval: bool,
) -> None:
    """Ticks that are due at an update run. The new schedule starts after the last of them, or now if that is later."""
    node = Node(tmp_path_factory.mktemp("around"))
    common = {"overlap": overlap, "overlap_limit": 1_000 if overlap == QUEUE else 0, "catch_up": policy}
    first = {"every_ms": 10 * MINUTE_MS, "due_ms": minute(10)} if is_interval else {"ticks_ms": each_ten_from(10)}
    many = node.create(JOBS, **common, **AROUND, **first)
    expected: dict[int, list[int]] = {job: [] for job in many}
    coming = {job: minutes(range(10, 200, 10)) for job in many}
    for change in sorted(changes, key=lambda change: change["at"]):
        now_ms = START_MS + change["at"]
        run_until(node, now_ms)
        around = change["jitter_around"] and change["jitter_ms"] > 0
        chosen = {**common, "jitter_ms": change["jitter_ms"], "jitter_around": around}
        for job in many:
            offset = offset_ms(node, job)
            # A change of the schedule fires any tick whose time has passed, even if jitter would delay it.
            early = min(offset, 0) if change["phase"] is not None else offset
            has_come = [tick + early <= now_ms for tick in coming[job]]
            expected[job] += [tick for tick, had in zip(coming[job], has_come, strict=True) if had]
            coming[job] = coming[job][sum(has_come) :]
            if change["phase"] is None:
                node.do(update(node, job, **chosen))
                continue
            ticks_had = max(now_ms, *expected[job], 0)
            ticks = [tick for tick in minutes(range(change["phase"], 200, 10)) if tick > now_ms]
            if change["is_interval"]:
                node.do(update(node, job, reschedule=True, every_ms=10 * MINUTE_MS, due_ms=ticks[0], **chosen))
            else:
                # Each distinct set of ticks needs a distinct expression, because schedules are interned.
                name = f"{change['phase']} * * * *"
                node.do(update(node, job, reschedule=True, ticks_ms=ticks, expression=name, **chosen))
            coming[job] = [tick for tick in ticks if tick > ticks_had]
        node.check()
    run_until(node, minute(70))
    node.check()
    for job in many:
        offset = offset_ms(node, job)
        queued = [keys.unpack_id(value[:8]) for key, value in node.table("extras") if is_waiting(key, job)]
        wanted = expected[job] + [tick for tick in coming[job] if tick + offset <= minute(70)]
        assert sorted(times(node, job) + queued) == wanted
        assert node.skipped(job) == []
    other = replayed(node, tmp_path_factory.mktemp("replayed"), commit_after=range(0, len(node.entries), 3))
    assert other.machine.digest == node.machine.digest
    for one in (node, other):
        one.machine.close()


def is_waiting(key: bytes, job: int) -> bool:
    return key[:9] == keys.extra(keys.pack_id(job), keys.EXTRA_WAITING)[:9]


@pytest.mark.parametrize("overlap", [ALLOW, QUEUE])
@pytest.mark.parametrize("before", [{"ticks_ms": each_ten_from(10)}, {"ticks_ms": (), "every_ms": 10 * MINUTE_MS}])
@pytest.mark.parametrize("after", [{"ticks_ms": minutes(range(1, 200))}, {"every_ms": MINUTE_MS}])
def test_a_new_schedule_starts_after_a_tick_that_ran_early(
    node: Node, overlap: int, before: dict[str, Any], after: dict[str, Any]
) -> None:
    """This applies even if the early tick still waits in the overlap queue."""
    limit = {"overlap": overlap, "overlap_limit": 100 if overlap == QUEUE else 0}
    job = early_job(node, due_ms=minute(10), **limit, **before)
    run_until(node, minute(18))
    assert node.job(job).scheduled_for_ms == minute(30)
    node.do(command_pb2.TriggerJob(job=job, ignore_overlap=True))
    changed = update(node, job, reschedule=True, due_ms=minute(19), expression="1 * * * *", **limit, **after)
    node.do(changed)
    assert node.job(job).scheduled_for_ms == minute(21)
    run_until(node, minute(22))
    queued = [keys.unpack_id(value[:8]) for key, value in node.table("extras") if is_waiting(key, job)]
    ran = [row.scheduled_for_ms for row in node.executions_of(job) if not row.cause]
    assert sorted(ran + queued) == minutes([10, 20, 21, 22])
    assert len(queued) == (3 if overlap == QUEUE else 0)
    node.check()


def test_an_early_tick_is_found_behind_many_unscheduled_executions(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(processed_ticks, "_MAX_EXECUTIONS", 1)
    job = early_job(node)
    run_until(node, minute(8))
    node.do(command_pb2.TriggerJob(job=job))
    node.do(update(node, job, reschedule=True, ticks_ms=minutes(range(9, 200)), expression="1 * * * *"))
    assert node.job(job).scheduled_for_ms == minute(11)


def test_an_update_fires_the_due_ticks(node: Node) -> None:
    job = early_job(node)
    node.now_ms = minute(9)
    node.do(update(node, job, reschedule=True, ticks_ms=minutes(range(10, 200)), expression="1 * * * *", **AROUND))
    assert times(node, job) == minutes([10])
    assert node.job(job).scheduled_for_ms == minute(11)
    (need,) = node.machine.schedules_to_extend(minute(199))
    assert need.early_ms == WINDOW_MS
    node.check()


def test_changing_only_jitter_around_moves_the_due_time(node: Node) -> None:
    job = early_job(node)
    node.do(update(node, job, overlap=ALLOW, jitter_ms=WINDOW_MS))
    node.check()
    run_until(node, minute(10) - 1)
    assert times(node, job) == []
    run_until(node, minute(15))
    assert times(node, job) == minutes([10])


def test_the_latest_of_two_due_ticks_runs_even_if_it_is_in_the_future(node: Node) -> None:
    job = early_job(node)
    node.now_ms = minute(20) + offset_ms(node, job)
    node.fire()
    assert times(node, job) == minutes([20])
    assert [(first, count) for first, _, count, _ in node.skipped(job)] == [(minute(10), 1)]


def test_two_updates_between_an_early_run_and_its_tick_do_not_repeat_it(node: Node) -> None:
    job = early_job(node)
    run_until(node, minute(9))
    assert times(node, job) == minutes([10])
    # The update removes the jitter, but minute 10 has already run.
    node.do(update(node, job, overlap=ALLOW))
    for number, phase in enumerate((9, 10), 1):
        ticks = [minute(9) + 30_000, *each_ten_from(phase + 1), *minutes([10])] if phase == 9 else each_ten_from(10)
        expression = f"{number} * * * *"
        node.do(update(node, job, reschedule=True, ticks_ms=sorted(set(ticks)), expression=expression, overlap=ALLOW))
    run_until(node, minute(25))
    assert times(node, job) == minutes([10, 20])
    node.check()


def test_an_interval_has_no_processed_ticks_before_its_first(node: Node) -> None:
    """The interval has no tick before its first, even though the jitter window reaches back that far."""
    job = early_job(node, ticks_ms=(), every_ms=10 * MINUTE_MS, due_ms=minute(14))
    node.now_ms = minute(2)
    node.do(update(node, job, reschedule=True, ticks_ms=each_ten_from(3), expression="3 * * * *", overlap=ALLOW))
    run_until(node, minute(30))
    assert times(node, job) == minutes([3, 13, 23])
    node.check()


def test_a_job_whose_only_run_was_early_is_not_run_again_for_that_time(node: Node) -> None:
    job = early_job(node, max_runs=1)
    run_until(node, minute(8))
    assert node.job(job).state == rows.JOB_COMPLETED
    node.do(update(node, job, reschedule=True, ticks_ms=each_ten_from(10), expression="1 * * * *", overlap=ALLOW))
    run_until(node, minute(29))
    assert times(node, job) == minutes([10, 20])


@pytest.mark.parametrize("policy", [LATEST, ALL, NONE])
def test_a_pause_between_an_early_run_and_its_tick_changes_nothing(node: Node, policy: int) -> None:
    job = early_job(node, catch_up=policy)
    run_until(node, minute(8))
    node.do(command_pb2.PauseJob(job=job))
    node.now_ms = minute(12)
    node.do(command_pb2.ResumeJob(job=job))
    run_until(node, minute(19))
    assert times(node, job) == minutes([10, 20])
    assert node.skipped(job) == []
    node.check()


@pytest.mark.parametrize(("policy", "runs"), [(LATEST, True), (ALL, True), (NONE, False)])
def test_a_tick_that_was_due_in_a_pause_is_missed_even_if_the_pause_ends_before_its_time(
    node: Node, policy: int, runs: bool
) -> None:
    job = early_job(node, catch_up=policy, catch_up_window_ms=10 * MINUTE_MS)
    node.do(command_pb2.PauseJob(job=job))
    node.now_ms = minute(9)
    node.do(command_pb2.ResumeJob(job=job))
    node.fire()
    assert times(node, job) == (minutes([10]) if runs else [])
    assert [(first, count, reason) for first, _, count, reason in node.skipped(job)] == (
        [] if runs else [(minute(10), 1, PAUSED)]
    )
    run_until(node, minute(19))
    assert times(node, job)[-1] == minute(20)
    node.check()


@pytest.mark.parametrize(("policy", "ran"), [(LATEST, [30]), (ALL, [10, 20, 30]), (NONE, [])])
def test_after_an_outage_the_catch_up_policy_counts_from_when_each_was_due(
    node: Node, policy: int, ran: list[int]
) -> None:
    job = early_job(node, catch_up=policy)
    offset = offset_ms(node, job)
    # The tick of minute 30 is still in the future, but has been due for more than a minute.
    node.now_ms = minute(30) + offset + MINUTE_MS + 1
    assert node.now_ms < minute(30)
    run_until(node, node.now_ms)
    assert times(node, job) == minutes(ran)
    run_until(node, minute(40) + offset)
    assert times(node, job) == minutes([*ran, 40])
    node.check()


def test_a_cancel_records_due_ticks_that_have_not_fired(node: Node) -> None:
    job = early_job(node)
    node.now_ms = minute(9)
    node.do(command_pb2.CancelJob(job=job))
    assert [(first, count) for first, _, count, _ in node.skipped(job)] == [(minute(10), 1)]
    node.check()


def test_tick_tables_reach_ahead_by_the_earliest_jitter(node: Node) -> None:
    ticks = minutes(range(10, 101, 10))
    (job,) = node.create(ticks_ms=ticks)
    needed_ms = min(ticks[-1] - EXTEND_BEFORE_MS, ticks[-2])
    assert node.machine.schedules_to_extend(needed_ms - 1) == []
    (early,) = node.create(ticks_ms=ticks, **AROUND)
    for _ in range(2):
        assert node.machine.schedules_to_extend(needed_ms - WINDOW_MS - 1) == []
        (need,) = node.machine.schedules_to_extend(needed_ms - WINDOW_MS)
        assert need.early_ms == WINDOW_MS
        node.machine.commit()
        node.reopen()
    for one in (job, early):
        node.do(command_pb2.CancelJob(job=one))
    node.create(ticks_ms=ticks)
    assert node.machine.schedules_to_extend(needed_ms - 1) == []
    node.check()


def test_a_job_that_becomes_early_has_its_table_reach_further(node: Node) -> None:
    ticks = minutes(range(10, 101, 10))
    (job,) = node.create(ticks_ms=ticks)
    node.do(update(node, job, **AROUND))
    (need,) = node.machine.schedules_to_extend(ticks[-2] - WINDOW_MS)
    assert need.early_ms == WINDOW_MS


def test_an_early_job_whose_ticks_come_late_runs_when_they_do(node: Node) -> None:
    job = early_job(node, ticks_ms=minutes([10]))
    run_until(node, minute(9))
    assert node.job(job).state == rows.JOB_AWAITING_TICKS
    node.now_ms = minute(19)
    node.do(command_pb2.ExtendTicks(schedule=1, after_ms=minute(10), ticks_ms=minutes([20, 30])))
    node.fire()
    assert times(node, job) == minutes([10, 20])
    node.check()


@pytest.mark.suite("long")
@settings(max_examples=examples(8, soak=75), deadline=None)
@given(boundary=st.integers(0, 40), at=st.integers(0, 40), phase=st.integers(0, 9), final=st.booleans())
@on_usual_path
def test_ticks_that_change_are_neither_lost_nor_repeated(
    tmp_path_factory: pytest.TempPathFactory, boundary: int, at: int, phase: int, final: bool
) -> None:
    """Ticks that may have fired early are not changed."""
    node = Node(tmp_path_factory.mktemp("restamp"))
    old, new = range(10, 100, 10), range(10 + phase, 100, 10)
    many = jobs(node, old, JOBS, **AROUND)
    run_until(node, minute(at))
    node.do(replace(boundary, [number for number in new if number > boundary], final=final))
    run_until(node, minute(70))
    node.check()
    after = max(boundary, at + WINDOW_MS // MINUTE_MS)
    expected = [number for number in old if number <= after] + [number for number in new if number > after]
    for job in many:
        offset = offset_ms(node, job)
        assert times(node, job) == [tick for tick in minutes(expected) if tick + offset <= minute(70)]
    node.machine.close()
