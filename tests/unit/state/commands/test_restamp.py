"""When ReplaceTicks changes a schedule's future ticks, no job loses or repeats a tick."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.state.commands import restamp
from raftsched.state.results import Done
from raftsched.store import keys, rows
from raftsched.store.meta import meta_keys
from raftsched.v1 import job_pb2
from tests.soak import examples
from tests.unit.state.support.firing_paths import on_both_paths, on_usual_path
from tests.unit.state.support.machines import MINUTE_MS, START_MS, Node, create_command, replayed
from tests.unit.state.support.restamps import NEW, OLD, jobs, minute, replace, ticks
from tests.unit.state.support.updates import update

pytestmark = on_both_paths

QUEUE = job_pb2.OVERLAP_POLICY_QUEUE
SKIP = job_pb2.OVERLAP_POLICY_SKIP


def ran(node: Node, job: int) -> list[int]:
    """Returns the scheduled minutes of a job's executions, in order."""
    return [(one.scheduled_for_ms - START_MS) // MINUTE_MS for one in reversed(node.executions_of(job))]


def run_until(node: Node, last: int) -> None:
    while node.now_ms < minute(last):
        node.advance(MINUTE_MS)
        node.tick()
        node.fire(limit=10_000)


def test_ticks_after_the_boundary_are_replaced(node: Node) -> None:
    (job,) = jobs(node, [10, 20, 30, 40])
    assert node.do(replace(25, [26, 36])) == Done()
    assert ticks(node) == [10, 20, 26, 36]
    run_until(node, 50)
    assert ran(node, job) == [10, 20, 26, 36]
    assert node.machine.schedules_to_replace("2026b", 10) == []


def test_a_table_that_is_replaced_and_never_extended_loses_its_old_ticks(node: Node) -> None:
    month = 30 * 24 * 60
    (job,) = jobs(node, [10, 20, 30, 2 * month])
    run_until(node, 30)
    node.now_ms = minute(month)
    node.do(replace(month + 1, [month + 5, 3 * month]))
    assert ticks(node) == [30, month + 5, 3 * month]
    run_until(node, month + 5)
    assert ran(node, job) == [10, 20, 30, month + 5]


def test_a_job_is_moved_to_a_tick_that_still_exists(node: Node) -> None:
    (job,) = jobs(node, [10, 20])
    node.do(replace(5, [12, 22]))
    assert node.machine.next_deadline_ms() == node.now_ms
    node.tick()
    assert node.job(job).scheduled_for_ms == minute(12)
    assert node.machine.next_deadline_ms() is None
    node.check()
    run_until(node, 30)
    assert ran(node, job) == [12, 22]


def test_scanning_a_job_costs_the_same_however_many_schedules_have_changed(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new tz database release may change all schedules, and every replica then scans every job."""
    create, count = create_command(), 300
    del create.jobs[:]
    for number in range(count):
        schedule = command_pb2.Schedule(expression="0 9 * * *", time_zone="Asia/Tokyo", end_ms=minute(10_000 + number))
        create.schedules.add(schedule=schedule.SerializeToString(), ticks_ms=[minute(10), minute(20)], rules=OLD)
        create.jobs.add(schedule=number + 1)
    node.do(create)
    for number in range(count):
        change = replace(5, [12, 22])
        change.schedule = number + 1
        node.do(change)
    unpack_id, numbers = keys.unpack_id, []
    with monkeypatch.context() as counted:
        counted.setattr(keys, "unpack_id", lambda value: numbers.append(value) or unpack_id(value))
        node.tick(limit=1)
    assert len(numbers) < count // 2
    node.tick(limit=count)
    assert {node.job(job).scheduled_for_ms for job in range(1, count + 1)} == {minute(12)}
    assert not [key for key, _ in node.table("meta") if key.startswith(meta_keys.META_RESTAMP_AFTER)]


def test_an_earlier_tick_that_is_new_is_not_missed(node: Node) -> None:
    (job,) = jobs(node, [10, 20])
    node.do(replace(5, [7, 10, 20]))
    run_until(node, 30)
    assert ran(node, job) == [7, 10, 20]


def test_a_tick_that_is_already_due_is_kept(node: Node) -> None:
    (job,) = jobs(node, [10, 20])
    node.now_ms = minute(12)
    # The boundary is already in the past, so the due tick that has not fired yet is kept.
    node.do(replace(5, [11, 15]))
    node.tick()
    assert ticks(node) == [10, 15]
    run_until(node, 30)
    assert ran(node, job) == [10, 15]


def test_a_jittered_run_keeps_its_delay_and_is_not_skipped(node: Node) -> None:
    many = jobs(node, [10, 20], 50, jitter_ms=10 * MINUTE_MS)
    delays = {job: node.job(job).scheduled_for_ms for job in many}
    assert set(delays.values()) == {minute(10)}
    # Tick 10 is before the boundary, though most of its runs are due after it.
    node.do(replace(11, [14, 24], final=True))
    node.tick()
    node.check()
    run_until(node, 60)
    assert {tuple(ran(node, job)) for job in many} == {(10, 14, 24)}


def test_jobs_are_found_a_bounded_number_at_a_time(node: Node) -> None:
    many = jobs(node, [10, 20], 250)
    node.do(replace(5, [12]))
    for left in (150, 50, 0):
        node.tick(limit=100)
        assert sum(node.job(job).scheduled_for_ms == minute(10) for job in many) == left
        node.machine.commit()
        node.reopen()
    assert node.machine.next_deadline_ms() is None
    node.check()


def test_a_second_change_during_the_scan_leaves_no_job_at_a_removed_tick(node: Node) -> None:
    (job,) = jobs(node, [6, 10, 20])
    node.do(replace(5, [10, 20]))
    node.do(replace(7, [10, 15, 20], replaced=NEW))
    run_until(node, 30)
    assert ran(node, job) == [10, 15, 20]


def test_consecutive_jobs_move_together_in_the_due_index(node: Node) -> None:
    found = jobs(node, [10, 20], count=200)
    node.do(replace(5, [12, 22]))
    before = node.machine.dirty_ops
    node.tick()
    # Each job's own row is written, but only a few rows of the due index, because consecutive jobs share them.
    assert node.machine.dirty_ops - before < len(found) + 20
    context = node.machine._context
    assert len(list(context.writer.cursor(context.tables.due))) == 4
    assert {keys.due_ms_of(key) for key, _ in node.table("due")} == {minute(12)}


def test_a_late_scan_loses_and_repeats_nothing(node: Node) -> None:
    (early,) = jobs(node, [10, 20, 30])
    node.do(replace(5, [7, 20, 25]))
    # No Tick command runs the scan until minute 22, by which time a second job has been created.
    node.now_ms = minute(22)
    (late,) = jobs(node, [10, 20, 30])
    node.tick()
    node.check()
    assert node.job(early).scheduled_for_ms == minute(7)
    assert node.job(late).scheduled_for_ms == minute(25)
    run_until(node, 40)
    assert ran(node, early) == [7, 20, 25]
    assert ran(node, late) == [25]


def test_a_late_scan_does_not_repeat_ticks_in_the_overlap_queue(node: Node) -> None:
    (job,) = jobs(node, range(1, 10), overlap=QUEUE)
    node.now_ms = minute(1)
    node.fire()
    node.do(replace(2, [3, 4, 5, 7]))
    for number in range(2, 6):
        node.now_ms = minute(number)
        node.fire()
    node.tick()
    assert node.job(job).scheduled_for_ms == minute(7)
    session = node.open_session(ttl_ms=60 * MINUTE_MS)
    while leased := node.lease(session).executions:
        node.ack(node.machine._context.token, leased)
    assert ran(node, job) == [1, 2, 3, 4, 5]


def test_a_late_scan_does_not_mistake_a_skipped_trigger_for_a_tick(node: Node) -> None:
    (job,) = jobs(node, [1, 5, 6, 7, 8, 9], overlap=SKIP)
    node.now_ms = minute(1)
    node.fire()
    node.do(replace(4, [6, 7, 8, 9]))
    node.now_ms = minute(8)
    node.do(command_pb2.TriggerJob(job=job))
    node.tick()
    assert node.job(job).scheduled_for_ms == minute(6)


def test_a_late_scan_ignores_a_paused_job_that_is_awaiting_ticks(node: Node) -> None:
    (job,) = jobs(node, [4])
    node.do(replace(2, [3]))
    node.now_ms = minute(4)
    node.fire()
    node.do(command_pb2.PauseJob(job=job))
    node.do(replace(4, [5, 6], replaced=NEW))
    # The scan reaches the job before it is assigned its next tick, as it would behind thousands of other jobs.
    restamp.restamp_some(node.machine._context, 10)
    node.tick()
    assert node.job(job).scheduled_for_ms == minute(5)


def test_a_late_scan_moves_no_job_back_before_its_own_schedule_change(node: Node) -> None:
    jobs(node, [2, 10, 20])
    (changed,) = node.create(every_ms=60 * MINUTE_MS, due_ms=minute(60))
    node.do(replace(3, [4, 10, 20]))
    node.now_ms = minute(5)
    node.do(update(node, changed, reschedule=True, ticks_ms=[minute(10)]))
    node.tick()
    assert node.job(changed).scheduled_for_ms == minute(10)


def test_jobs_without_a_tick_left_await_ticks_or_are_completed(node: Node) -> None:
    (job,) = jobs(node, [10, 20])
    node.do(replace(5, [], final=True))
    node.tick()
    node.tick()
    assert node.job(job).state == rows.JOB_COMPLETED
    assert node.table("due") == []


def test_a_final_table_may_get_ticks_again(node: Node) -> None:
    (job,) = jobs(node, [10])
    node.do(command_pb2.ExtendTicks(schedule=1, after_ms=minute(10), final=True, rules=OLD))
    node.do(replace(5, [10, 20]))
    run_until(node, 30)
    assert ran(node, job) == [10, 20]
    assert node.job(job).state == rows.JOB_AWAITING_TICKS


def test_a_paused_job_waits_for_the_new_tick_too(node: Node) -> None:
    (job,) = jobs(node, [10, 20])
    node.do(command_pb2.PauseJob(job=job))
    node.do(replace(5, [12, 22]))
    node.tick()
    assert node.job(job).scheduled_for_ms == minute(12)
    assert node.table("due") == []
    node.do(command_pb2.ResumeJob(job=job))
    run_until(node, 30)
    assert ran(node, job) == [12, 22]


def test_jobs_of_other_schedules_are_left_alone(node: Node) -> None:
    jobs(node, [10, 20])
    (other,) = node.create(ticks_ms=[minute(10)], expression="*/10 * * * *")
    (once,) = node.create(due_ms=minute(9))
    before = [node.job(other), node.job(once)]
    node.do(replace(5, [12]))
    node.tick()
    assert [node.job(other), node.job(once)] == before


def test_a_replacement_based_on_other_versions_is_ignored(node: Node) -> None:
    jobs(node, [10, 20])
    node.do(replace(5, [12]))
    before = node.dump()
    assert node.do(replace(5, [13])) == Done()
    assert node.do(replace(5, [13], replaced=command_pb2.TickRules())) == Done()
    assert node.do(command_pb2.ReplaceTicks(schedule=77, final=True)) == Done()
    # An extension that was computed from the old versions is ignored too.
    assert node.do(command_pb2.ExtendTicks(schedule=1, after_ms=minute(12), ticks_ms=[minute(13)], rules=OLD)) == Done()
    assert node.dump() == before


def test_a_schedule_that_nothing_uses_is_left_alone(node: Node) -> None:
    (job,) = jobs(node, [10])
    node.do(command_pb2.CancelJob(job=job))
    assert node.machine.schedules_to_replace("2026b", 10) == []
    before = node.dump()
    node.do(replace(5, [12]))
    assert node.dump() == before


@pytest.mark.parametrize("numbers", [[5], [7, 6], [6, 6]])
def test_ticks_that_do_not_ascend_from_the_boundary_are_refused(node: Node, numbers: list[int]) -> None:
    jobs(node, [10])
    node.refused(InvalidField, replace(5, numbers))


def test_outdated_tick_tables_are_known_after_a_restart(node: Node) -> None:
    jobs(node, [10])
    (need,) = node.machine.schedules_to_replace("2026b", 10)
    assert (need.schedule_id, need.rules.time_zone_database) == (1, "2026a")
    assert node.machine.schedules_to_replace("2026a", 10) == []
    node.machine.commit()
    node.reopen()
    assert node.machine.schedules_to_replace("2026b", 10) == [need]


@pytest.mark.suite("long")
@settings(max_examples=examples(12), deadline=None)
@given(
    old=st.sets(st.integers(1, 40), min_size=1),
    new=st.sets(st.integers(1, 40)),
    boundary=st.integers(0, 40),
    at=st.integers(0, 40),
    limit=st.sampled_from([1, 2, 1_000]),
    jitter=st.sampled_from([0, 5 * MINUTE_MS]),
)
@on_usual_path
def test_old_ticks_apply_up_to_the_boundary_and_new_ticks_after_it(
    tmp_path_factory: pytest.TempPathFactory,
    old: set[int],
    new: set[int],
    boundary: int,
    at: int,
    limit: int,
    jitter: int,
) -> None:
    node = Node(tmp_path_factory.mktemp("restamp"))
    many = jobs(node, sorted(old), 3, jitter_ms=jitter)
    run_until(node, at)
    after = max(boundary, min(at, max(old)))
    node.do(replace(boundary, sorted(number for number in new if number > boundary), final=True))
    for _ in range(12 // limit + 1):
        node.tick(limit=limit)
    run_until(node, 80)
    node.tick()
    node.check()
    expected = sorted(number for number in old if number <= after) + sorted(number for number in new if number > after)
    for job in many:
        assert ran(node, job) == expected
    other = replayed(node, tmp_path_factory.mktemp("replayed"), commit_after=range(0, len(node.entries), 3))
    assert other.machine.digest == node.machine.digest
    for one in (node, other):
        one.machine.close()
