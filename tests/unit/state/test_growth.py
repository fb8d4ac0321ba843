"""A command's cost, counted in function calls, does not grow with the number of jobs, schedules or executions."""

from functools import partial
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import CATCH_UP_MAX, DAY_MS
from raftsched.state.memory.catalog import Schedule
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.v1 import job_pb2
from tests.unit.state.support.call_counts import calls_of
from tests.unit.state.support.machines import MINUTE_MS, Node, create_command, minutely
from tests.unit.state.support.updates import update


@pytest.mark.suite("long")
@pytest.mark.parametrize("policy", [job_pb2.OVERLAP_POLICY_QUEUE, job_pb2.OVERLAP_POLICY_ALLOW])
def test_an_occurrence_is_refused_at_the_same_cost_however_many_others_wait_or_run(node: Node, policy: int) -> None:
    calls = []
    for limit in (50, 500):
        (job,) = node.create(1, ticks_ms=minutely(10), overlap=policy, overlap_limit=limit)
        trigger = command_pb2.TriggerJob(job=job, payload=bytes(100))
        node.batch(*[trigger] * (limit + 1))
        node.advance(MINUTE_MS)
        calls.append(calls_of(node.fire))
        assert node.skipped(job)[-1][0] == node.now_ms
        node.do(command_pb2.DeleteJob(job=job))
    assert calls[1] < calls[0] + 50, calls


@pytest.mark.suite("long")
def test_jobs_with_a_long_catch_up_fire_a_few_at_a_time(node: Node) -> None:
    missed = CATCH_UP_MAX + 100
    settings = {"overlap": job_pb2.OVERLAP_POLICY_ALLOW, "catch_up": job_pb2.CATCH_UP_POLICY_ALL}
    jobs: list[int] = []
    for number in range(15):
        # Each has a schedule of its own.
        jobs += node.create(ticks_ms=minutely(missed + 10), expression=f"* * * * * #{number}", **settings)
    node.batch(*[command_pb2.PauseJob(job=job) for job in jobs])
    node.advance(missed * MINUTE_MS)
    node.batch(*[command_pb2.ResumeJob(job=job) for job in jobs])
    fired: list[Any] = []
    assert calls_of(lambda: fired.append(node.fire())) < 20_000
    assert fired[0].more
    assert 0 < fired[0].count < len(jobs)
    while not all(node.job(job).last_execution for job in jobs):
        node.fire()
    first_ms = node.now_ms - (CATCH_UP_MAX - 1) * MINUTE_MS
    assert {node.executions_of(job)[-1].scheduled_for_ms for job in jobs} == {first_ms}


def test_records_of_replaced_ticks_are_removed_in_bounded_steps(node: Node) -> None:
    old, new = (command_pb2.TickRules(time_zone_database=release) for release in ("2026a", "2026b"))
    create = create_command()
    del create.jobs[:]
    for number in range(1, 301):
        schedule = command_pb2.Schedule(expression=f"* * * * * #{number}")
        create.schedules.add(schedule=schedule.SerializeToString(), ticks_ms=minutely(3), rules=old)
        create.jobs.add(schedule=number)
    node.do(create)
    after_ms, *ticks_ms = minutely(3)
    changes = {"after_ms": after_ms, "ticks_ms": ticks_ms, "replaced": old, "rules": new}
    node.batch(*[command_pb2.ReplaceTicks(schedule=number, **changes) for number in range(1, 301)])
    written = []
    while node.machine.next_deadline_ms() is not None:
        before = node.machine.dirty_ops
        node.tick(limit=50)
        written.append(node.machine.dirty_ops - before)
    assert max(written) < 150, written
    assert not [key for key, _ in node.table("meta") if key.startswith(meta_keys.META_RESTAMP_AFTER)]


def test_outdated_schedules_are_found_at_the_same_cost_however_many_there_are(node: Node) -> None:
    class Number(int):
        def __lt__(self, other: int) -> bool:
            """A comparison in Python, so that it counts as a call."""
            return int(self) < int(other)

    rules = node.machine._context.ticks.rules
    calls = []
    for first, last in ((1, 50), (51, 500)):
        for number in range(first, last + 1):
            node.machine._context.catalog.intern_schedule(command_pb2.Schedule(every_ms=number).SerializeToString())
            node.machine._context.catalog.marks.note_reference_dropped()
            rules.write(Schedule(Number(number), b""), meta_rows.TickTableRow(False, 0, "2026a"))
        calls.append(calls_of(lambda: rules.outdated("2026b", 8)))
    assert calls[0] == calls[1], calls


@pytest.mark.suite("long")
def test_a_job_is_changed_cancelled_and_deleted_at_the_same_cost_however_often_it_has_run(node: Node) -> None:
    session = node.open_session(ttl_ms=DAY_MS)
    young, old, *others = node.create(6, every_ms=MINUTE_MS)
    calls = []
    for jobs, runs in (((young, *others[:2]), 20), ((old, *others[2:]), 200)):
        for _ in range(runs):
            node.fire()
            leased = node.lease(session)
            node.ack(leased.token, leased.executions)
            node.advance(MINUTE_MS)
        commands = (
            update(node, jobs[0], priority=7, payload=b"other"),
            command_pb2.CancelJob(job=jobs[1]),
            command_pb2.DeleteJob(job=jobs[2]),
        )
        calls.append([calls_of(partial(node.do, command)) for command in commands])
    assert all(late < early + 50 for early, late in zip(*calls, strict=True)), calls
