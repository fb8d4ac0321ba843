from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import EtagMismatch, InvalidField, JobNotFound, JobStateForbids, NameTaken
from raftsched.state.commands import update as updating
from raftsched.state.results import JobChanged
from raftsched.state.rules.stopping import schedule_end
from raftsched.store import keys, rows
from raftsched.store.meta import meta_keys
from raftsched.v1 import execution_pb2, job_pb2
from tests.unit.state.support.graphs import graph_command
from tests.unit.state.support.machines import ALL_SHARDS, MINUTE_MS, PENDING, START_MS, Node, minutely
from tests.unit.state.support.updates import etag, times, update

HOUR_MS = 60 * MINUTE_MS
ALLOW = job_pb2.OVERLAP_POLICY_ALLOW
QUEUE = job_pb2.OVERLAP_POLICY_QUEUE
ALL = job_pb2.CATCH_UP_POLICY_ALL


def hourly(count: int, first: int = 1) -> list[int]:
    """Returns ticks at half past each hour after START_MS."""
    return [START_MS + HOUR_MS * number + HOUR_MS // 2 for number in range(first - 1, first - 1 + count)]


def test_an_update_of_settings_keeps_the_next_tick(node: Node) -> None:
    (job,) = node.create(ticks_ms=minutely(5), payloads=[b"p"], names=["n"])
    before = node.table("due")
    assert node.do(update(node, job, priority=7, labels={"a": "b"})) == JobChanged(job)
    row = node.job(job)
    assert (row.name, row.labels, row.payload_bytes) == ("n", {"a": "b"}, 1)
    assert node.machine.profile(row.profile).priority == 7
    assert node.table("due") == before
    node.check()


def test_an_update_with_a_stale_etag_is_refused(node: Node) -> None:
    (job,) = node.create(ticks_ms=minutely(5))
    first, second = update(node, job, priority=1), update(node, job, priority=2)
    node.do(first)
    node.refused(EtagMismatch, second)
    node.refused(EtagMismatch, first)
    node.refused(JobNotFound, command_pb2.UpdateJob(job=9))


def test_a_change_of_an_immutable_setting_is_refused(node: Node) -> None:
    (job, other) = node.create(2, due_ms=START_MS, names=["a", "b"])
    node.refused(InvalidField, update(node, job, namespace="other"))
    node.refused(InvalidField, update(node, job, priority=77))
    node.refused(NameTaken, update(node, job, name="b"))
    node.fire()
    node.refused(JobStateForbids, update(node, job, reschedule=True, due_ms=START_MS + 1))
    node.do(command_pb2.CancelJob(job=other))
    node.refused(JobStateForbids, update(node, other, priority=1))


def test_an_update_of_nothing_changes_nothing(node: Node) -> None:
    (job,) = node.create(due_ms=START_MS)
    before = node.dump()
    assert node.do(command_pb2.UpdateJob(job=job, etag=etag(node, job))) == JobChanged(job)
    assert node.dump() == before


def test_a_job_can_be_renamed(node: Node) -> None:
    (job, other) = node.create(2, due_ms=START_MS + 1, names=["a", "b"])
    node.do(update(node, job, name="c"))
    node.do(update(node, other, name="a"))
    named = {key: keys.unpack_id(value) for key, value in node.table("sorted_names")}
    assert named == {b"default\0c": job, b"default\0a": other}
    node.do(update(node, other, name=""))
    assert len(node.table("sorted_names")) == 1
    node.check()


@pytest.mark.parametrize(("before_ms", "after_ms"), [(0, 40_000), (40_000, 0), (10_000, 50_000)])
@pytest.mark.parametrize("at_ms", [MINUTE_MS // 2, MINUTE_MS + 1, 2 * MINUTE_MS - 1])
def test_a_changed_jitter_neither_skips_nor_repeats_a_run(
    node: Node, before_ms: int, after_ms: int, at_ms: int
) -> None:
    (job,) = node.create(ticks_ms=minutely(10), jitter_ms=before_ms, overlap=ALLOW)
    for now_ms in sorted({*range(0, 5 * MINUTE_MS, 10_000), at_ms}):
        node.now_ms = START_MS + now_ms
        node.fire()
        if now_ms == at_ms:
            node.do(update(node, job, jitter_ms=after_ms, overlap=ALLOW))
            node.check()
    ran = times(node, job)
    assert ran == minutely(len(ran))
    assert len(ran) >= 3
    assert node.skipped(job) == []


def test_the_same_expression_between_a_tick_and_its_jitter_fires_once(node: Node) -> None:
    (job,) = node.create(ticks_ms=hourly(5), jitter_ms=HOUR_MS // 2)
    before = node.table("due")
    node.now_ms = hourly(1)[0] + 1
    same = update(node, job, ticks_ms=hourly(5), jitter_ms=HOUR_MS // 2, priority=3, reschedule=True)
    node.do(same)
    assert node.table("due") == before
    node.now_ms = hourly(1)[0] + HOUR_MS // 2
    node.fire()
    assert times(node, job) == hourly(1)
    node.check()


def test_before_a_tick_has_come_the_new_schedule_takes_its_place(node: Node) -> None:
    (job,) = node.create(ticks_ms=hourly(5))
    node.do(update(node, job, reschedule=True, ticks_ms=minutely(90), expression="*/1 * * * *"))
    node.check()
    assert node.machine.next_due_ms(ALL_SHARDS) == START_MS + MINUTE_MS
    node.now_ms = START_MS + MINUTE_MS
    node.fire()
    assert times(node, job) == minutely(1)
    assert node.skipped(job) == []


@pytest.mark.parametrize("jitter_ms", [0, HOUR_MS])
def test_a_due_tick_fires_before_the_new_schedule_takes_effect(node: Node, jitter_ms: int) -> None:
    (job,) = node.create(ticks_ms=hourly(5), jitter_ms=jitter_ms)
    node.now_ms = hourly(1)[0] + 1
    changed = update(
        node, job, reschedule=True, ticks_ms=minutely(90), expression="*/1 * * * *", jitter_ms=0, overlap=ALLOW
    )
    node.do(changed)
    assert times(node, job) == hourly(1)
    node.check()
    node.advance(MINUTE_MS)
    node.fire()
    assert times(node, job) == [*hourly(1), START_MS + 31 * MINUTE_MS]
    # Repeating the command fails, because the job's etag has changed.
    node.refused(EtagMismatch, changed)


def test_the_old_catch_up_policy_decides_about_missed_ticks(node: Node) -> None:
    (job,) = node.create(ticks_ms=hourly(9))
    node.now_ms = hourly(4)[-1] + 1
    node.do(update(node, job, reschedule=True, every_ms=HOUR_MS, due_ms=node.now_ms + 7, catch_up=ALL))
    assert times(node, job) == [hourly(4)[-1]]
    assert [entry[:3] for entry in node.skipped(job)] == [(hourly(1)[0], hourly(3)[-1], 3)]
    assert node.job(job).scheduled_for_ms == node.now_ms + 7
    node.check()


def test_each_of_many_missed_ticks_runs_or_is_recorded(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(schedule_end, "FIRE_AT_ONCE", 3)
    (job,) = node.create(ticks_ms=hourly(20), catch_up=ALL, overlap=ALLOW)
    node.now_ms = hourly(8)[-1] + 1
    node.do(update(node, job, reschedule=True, every_ms=HOUR_MS, due_ms=node.now_ms + 1))
    assert times(node, job) == hourly(3)
    updated = execution_pb2.SKIP_REASON_UPDATED
    assert node.skipped(job) == [(hourly(4)[-1], hourly(8)[-1], 5, updated)]
    node.check()


def test_a_paused_job_records_its_missed_ticks_and_stays_paused(node: Node) -> None:
    (job,) = node.create(ticks_ms=hourly(20))
    node.do(command_pb2.PauseJob(job=job))
    node.now_ms = hourly(3)[-1] + 1
    node.do(update(node, job, reschedule=True, ticks_ms=minutely(900), expression="*/1 * * * *"))
    assert node.skipped(job) == [(hourly(1)[0], hourly(3)[-1], 3, execution_pb2.SKIP_REASON_PAUSED)]
    assert node.job(job).state == rows.JOB_PAUSED
    node.check()
    node.do(command_pb2.ResumeJob(job=job))
    assert node.machine.next_due_ms(ALL_SHARDS) == (node.now_ms // MINUTE_MS + 1) * MINUTE_MS
    node.check()


def test_a_job_can_switch_between_kinds_of_schedule(node: Node) -> None:
    (job,) = node.create(ticks_ms=hourly(5))
    for settings in (
        {"due_ms": START_MS + HOUR_MS},
        {"every_ms": MINUTE_MS, "due_ms": START_MS + 9},
        {"every_ms": HOUR_MS, "due_ms": START_MS + 9},
        {"ticks_ms": hourly(5)},
        {"ticks_ms": minutely(5), "expression": "*/1 * * * *"},
        {"due_ms": START_MS},
    ):
        node.do(update(node, job, reschedule=True, **settings))
        node.check()
        expected = settings.get("due_ms") or settings["ticks_ms"][0]
        assert node.job(job).scheduled_for_ms == expected
    node.fire()
    assert times(node, job) == [START_MS]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({"due_ms": START_MS + MINUTE_MS}, {"every_ms": MINUTE_MS}),
        ({"every_ms": MINUTE_MS, "due_ms": START_MS + MINUTE_MS}, {"due_ms": START_MS + HOUR_MS}),
        ({"ticks_ms": minutely(5)}, {"due_ms": START_MS + HOUR_MS}),
    ],
)
def test_a_job_with_downstreams_cannot_switch_between_one_off_and_recurring(
    node: Node, before: dict[str, Any], after: dict[str, Any]
) -> None:
    """Its downstreams track its runs as one-off or recurring, depending on its kind when they were created."""
    (job,) = node.create(**before)
    below = list(node.do(graph_command([[]], outside={0: [job]})).job_ids)
    node.refused(JobStateForbids, update(node, job, reschedule=True, **after))
    assert node.do(update(node, job, priority=7)) == JobChanged(job)
    same_kind = {"ticks_ms": minutely(5, 3)} if "due_ms" in after else {"due_ms": START_MS + HOUR_MS}
    assert node.do(update(node, job, reschedule=True, **same_kind)) == JobChanged(job)
    node.do(command_pb2.DeleteJob(job=below[0]))
    node.tick()
    assert node.do(update(node, job, reschedule=True, **after)) == JobChanged(job)


def test_an_interval_never_begins_with_a_past_tick(node: Node) -> None:
    (job,) = node.create(every_ms=MINUTE_MS, due_ms=START_MS)
    node.fire()
    node.do(update(node, job, reschedule=True, every_ms=HOUR_MS, due_ms=START_MS))
    node.fire()
    assert times(node, job) == [START_MS]
    assert node.job(job).scheduled_for_ms == START_MS + HOUR_MS


def test_a_job_without_known_ticks_waits_for_those_of_its_new_schedule(node: Node) -> None:
    (job,) = node.create(ticks_ms=minutely(1))
    node.now_ms = START_MS + MINUTE_MS
    node.fire()
    assert node.job(job).state == rows.JOB_AWAITING_TICKS
    node.do(update(node, job, reschedule=True, ticks_ms=hourly(3), expression="30 * * * *"))
    assert (node.job(job).state, node.table("awaiting_ticks")) == (rows.JOB_WAITING, [])
    node.check()
    node.do(update(node, job, reschedule=True, ticks_ms=minutely(1), expression="1 * * * *"))
    assert node.job(job).state == rows.JOB_AWAITING_TICKS
    node.check()


def test_unfinished_executions_keep_the_old_payload(node: Node) -> None:
    session = node.open_session()
    (job,) = node.create(ticks_ms=minutely(9), payloads=[b"old"], overlap=ALLOW)
    node.now_ms = START_MS + MINUTE_MS
    node.fire()
    first = node.lease(session)
    node.now_ms = START_MS + 2 * MINUTE_MS
    node.renew(session)
    node.fire()
    node.do(update(node, job, payload=b"newer", overlap=ALLOW))
    node.check()
    node.now_ms = START_MS + 3 * MINUTE_MS
    node.fire()
    node.release(first.token, first.executions)
    leased = node.lease(node.open_session())
    assert dict(zip(leased.executions, leased.payloads, strict=True)) == {1: b"old", 2: b"old", 3: b"newer"}
    node.do(update(node, job, payload=b"", overlap=ALLOW))
    assert node.table("payloads") == []
    node.check()


def test_a_payload_change_is_refused_with_too_many_unfinished_executions(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(updating, "KEEP_PAYLOADS", 1)
    (job,) = node.create(every_ms=MINUTE_MS, payloads=[b"old"], overlap=ALLOW, catch_up=ALL)
    node.advance(2 * MINUTE_MS)
    for _ in range(2):
        node.fire()
    node.refused(JobStateForbids, update(node, job, payload=b"new"))
    node.want(JobChanged, update(node, job, priority=1))


def test_a_new_overlap_policy_counts_running_executions(node: Node) -> None:
    session = node.open_session()
    (job,) = node.create(every_ms=MINUTE_MS, overlap=ALLOW)
    node.fire()
    leased = node.lease(session)
    node.do(update(node, job, overlap=QUEUE, overlap_limit=5))
    node.check()
    node.advance(MINUTE_MS)
    node.renew(session)
    node.fire()
    assert len(node.executions_of(job)) == 1
    node.ack(leased.token, leased.executions)
    assert node.executions_of(job)[0].status == PENDING
    node.check()


def test_a_one_off_that_has_not_fired_is_rescheduled(node: Node) -> None:
    node.create(3, due_ms=START_MS + 5)
    node.do(command_pb2.PauseJob(job=2))
    for job in (1, 2):
        assert node.do(command_pb2.RescheduleJob(job=job, due_ms=START_MS + 50)) == JobChanged(job)
        assert node.job(job).scheduled_for_ms == START_MS + 50
        node.check()
    node.advance(10)
    node.fire()
    assert [len(node.executions_of(job)) for job in (1, 2, 3)] == [0, 0, 1]
    node.refused(JobStateForbids, command_pb2.RescheduleJob(job=3, due_ms=START_MS + 50))
    node.create(every_ms=MINUTE_MS)
    node.refused(JobStateForbids, command_pb2.RescheduleJob(job=4, due_ms=START_MS + 50))
    node.refused(InvalidField, command_pb2.RescheduleJob(job=1, due_ms=-1))


@pytest.mark.parametrize("jitter_ms", [0, 20_000])
def test_a_paced_catch_up_can_be_turned_off(node: Node, jitter_ms: int) -> None:
    paced = {"catch_up": ALL, "catch_up_interval_ms": 4_000, "overlap": ALLOW}
    (job,) = node.create(every_ms=MINUTE_MS, due_ms=START_MS, **paced)
    node.advance(5 * MINUTE_MS + 30_000)
    node.fire()
    assert node.table("extras"), "the next one is paced"
    node.do(update(node, job, **{**paced, "priority": 3}))
    node.check()
    assert node.machine.next_due_ms(ALL_SHARDS) == node.now_ms + 4_000
    node.do(update(node, job, jitter_ms=jitter_ms))
    assert node.table("extras") == []
    node.check()
    for _ in range(4):
        node.fire()
        node.check()
        node.advance(MINUTE_MS)
    node.do(command_pb2.CancelJob(job=job))
    node.check()


def test_a_one_off_that_was_triggered_still_has_its_own_time(node: Node) -> None:
    node.create(due_ms=START_MS + 1_000, overlap=job_pb2.OVERLAP_POLICY_SKIP, start_deadline_ms=HOUR_MS)
    node.do(command_pb2.TriggerJob(job=1))
    node.advance(1_000)
    node.fire()
    assert times(node, 1) == [START_MS, START_MS + 1_000]
    node.check()


def test_a_tick_that_its_jitter_delays_is_not_too_late_when_the_interval_changes(node: Node) -> None:
    """The tick is only delayed by jitter, not missed, so it fires even under the catch-up policy NONE."""
    every_ms, window_ms = 18 * MINUTE_MS, HOUR_MS
    never_late = {"catch_up": job_pb2.CATCH_UP_POLICY_NONE, "jitter_ms": window_ms}
    jobs = node.create(20, every_ms=every_ms, due_ms=START_MS + MINUTE_MS, **never_late)
    node.now_ms = START_MS + MINUTE_MS + 1_000
    for job in jobs:
        node.want(JobChanged, update(node, job, reschedule=True, every_ms=HOUR_MS, due_ms=node.now_ms + HOUR_MS))
        assert times(node, job) == [START_MS + MINUTE_MS]
        assert node.skipped(job) == []


def test_skipped_ranges_of_the_old_and_the_new_schedule_are_not_merged(node: Node) -> None:
    never_late = {"catch_up": job_pb2.CATCH_UP_POLICY_NONE, "overlap": ALLOW}
    (job,) = node.create(every_ms=5_000, due_ms=START_MS, **never_late)
    node.advance(12_000)
    node.fire()
    before = [(START_MS, START_MS + 5_000, 2, execution_pb2.SKIP_REASON_CATCH_UP)]
    assert node.skipped(job) == before
    assert node.execution(1).scheduled_for_ms == START_MS + 10_000
    (first_ms, second_ms) = ticks_ms = [START_MS + 120_000, START_MS + 240_000]
    node.do(update(node, job, reschedule=True, ticks_ms=ticks_ms, **never_late))
    node.now_ms = second_ms - 1_000
    node.fire()
    assert node.skipped(job) == [*before, (first_ms, first_ms, 1, execution_pb2.SKIP_REASON_CATCH_UP)]


def test_skipped_ranges_are_not_merged_even_if_the_new_schedule_continues_the_old_range(node: Node) -> None:
    never_late = {"catch_up": job_pb2.CATCH_UP_POLICY_NONE, "overlap": ALLOW}
    (job,) = node.create(every_ms=5_000, due_ms=START_MS, **never_late)
    node.advance(11_000)
    node.fire()
    before = node.skipped(job)
    assert times(node, job) == [START_MS + 10_000]
    # The new first tick is one new interval after the last skipped tick, so the two ranges look contiguous.
    node.do(update(node, job, reschedule=True, every_ms=7_000, due_ms=START_MS + 12_000, **never_late))
    first_ms = before[-1][1] + 7_000
    assert node.job(job).scheduled_for_ms == first_ms
    node.now_ms = first_ms + 10_000
    node.fire()
    assert node.skipped(job) == [*before, (first_ms, first_ms, 1, execution_pb2.SKIP_REASON_CATCH_UP)]


@pytest.mark.parametrize("paused_for_hours", [0, 1, 3])
def test_a_paused_job_that_switches_to_catch_up_accounts_for_every_tick(node: Node, paused_for_hours: int) -> None:
    ticks_ms = [START_MS + number * MINUTE_MS for number in range(1, 400)]
    (job,) = node.create(ticks_ms=ticks_ms[:8], catch_up=job_pb2.CATCH_UP_POLICY_LATEST, overlap=ALLOW)
    node.want(JobChanged, command_pb2.PauseJob(job=job))

    def run_for(minutes: int) -> None:
        for _ in range(0, minutes, 10):
            node.advance(10 * MINUTE_MS)
            for need in node.machine.schedules_to_extend(node.now_ms):
                coming = [tick_ms for tick_ms in ticks_ms if tick_ms > need.last_tick_ms][:12]
                node.do(command_pb2.ExtendTicks(schedule=1, after_ms=need.last_tick_ms, ticks_ms=coming))
            node.tick()

    run_for(paused_for_hours * 60)
    node.want(JobChanged, update(node, job, catch_up=ALL, overlap=ALLOW))
    run_for(100)
    node.want(JobChanged, command_pb2.ResumeJob(job=job))
    while node.fire().more:
        pass
    ran = [(time_ms - START_MS) // MINUTE_MS for time_ms in times(node, job)]
    skipped = sum(count for _, _, count, _ in node.skipped(job))
    assert ran == list(range(skipped + 1, paused_for_hours * 60 + 101))
    assert bool(skipped) == (paused_for_hours > 1), "ticks that no job needs for catch-up are trimmed"


def test_updating_a_completed_or_punctual_job_does_not_retain_old_ticks(node: Node) -> None:
    (over,) = node.create(ticks_ms=minutely(10), catch_up=ALL, max_runs=1)
    node.create(ticks_ms=minutely(10), catch_up=ALL)
    node.now_ms = START_MS + MINUTE_MS
    node.fire()
    node.advance(5_000)
    node.want(JobChanged, update(node, over, catch_up=ALL, max_runs=1, max_attempts=5))
    (on_time,) = node.create(due_ms=node.now_ms + 1_000, every_ms=MINUTE_MS, catch_up=ALL)
    node.advance(1_001)
    node.want(JobChanged, update(node, on_time, catch_up=ALL, max_attempts=7))
    node.fire()
    assert not [key for key, _ in node.table("meta") if key.startswith(meta_keys.META_KEEP_TICKS)]
