"""Which ticks a leader proposes, and when."""

from pathlib import Path

import pytest

from raftsched.dispatch.tick_loop import (
    AT_ONCE,
    JOBS_PER_MS,
    REPLACE_EACH_MS,
    REPLACE_MARGIN_MS,
    SEARCH_AGAIN_S,
    TickLoop,
)
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import YEAR_MS
from raftsched.model.schedule import EXTEND_TICKS
from raftsched.model.tick_search import SEARCH_MAX
from raftsched.model.zones import OffsetPeriod, ZoneData, database_version, offset_periods
from raftsched.state.memory.ticks import TickTables
from raftsched.state.results import Done
from raftsched.store import rows
from raftsched.store.meta import meta_rows
from raftsched.v1 import calendar_pb2, job_pb2
from tests.unit.dispatch.support import ManualClock, Need, Submitted, Views
from tests.unit.state.support.call_counts import calls_of
from tests.unit.state.support.machines import START_MS, Node, create_command, minutely

MINUTE_MS = 60_000
NEVER = command_pb2.Schedule(
    expression="* * * * * *",
    time_zone="UTC",
    exclude=["0-29 * * * * *", "30-59 * 0-11 * * *", "30-59 * 12-23 1-30 * *"],
)


class Setup:
    def __init__(self, views: Views, zones: ZoneData | None = None) -> None:
        self.views, self.submitted, self.clock = views, Submitted(), ManualClock()
        self.more = 0
        given = {"zones": zones} if zones is not None else {}
        self.loop = TickLoop(machine=views, submit=self.submitted, clock=self.clock, on_result=self._on_result, **given)

    def _on_result(self) -> None:
        self.more += 1


def test_a_schedule_that_runs_short_gets_its_coming_ticks() -> None:
    setup = Setup(Views(needs=[Need(5)]))
    setup.loop.poll()
    extend = setup.submitted.commands[0].extend_ticks
    assert (extend.schedule, extend.after_ms, extend.final) == (5, 960_000, False)
    assert list(extend.ticks_ms)[:2] == [1_020_000, 1_080_000]
    assert len(extend.ticks_ms) == EXTEND_TICKS
    assert extend.rules == command_pb2.TickRules()


def test_many_short_schedules_are_extended_a_few_at_a_time() -> None:
    setup = Setup(Views(needs=[Need(number) for number in range(1, 21)]))
    setup.loop.poll()
    assert len(setup.submitted.commands) == AT_ONCE
    setup.submitted.resolve(Done())
    assert setup.more == 1
    setup.views.needs.pop(0)
    setup.loop.poll()
    assert len(setup.submitted.commands) == AT_ONCE + 1


def test_one_step_reads_only_a_part_of_very_many_short_schedules(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Reading all of them for each small batch would take longer than followers wait for a heartbeat."""
    node = Node(tmp_path)
    create = create_command()
    del create.jobs[:]
    for number in range(2_000):
        schedule = command_pb2.Schedule(expression="* * * * *", time_zone="UTC", end_ms=START_MS + YEAR_MS + number)
        create.schedules.add(schedule=schedule.SerializeToString(), ticks_ms=minutely(2))
        create.jobs.add(schedule=number + 1)
    node.do(create)
    looked_at: list[int] = []
    need = TickTables.need
    monkeypatch.setattr(TickTables, "need", lambda tables, number: looked_at.append(number) or need(tables, number))
    clock, submitted = ManualClock(wall=START_MS + MINUTE_MS), Submitted()
    TickLoop(machine=node.machine, submit=submitted, clock=clock, on_result=lambda: None).poll()
    assert len(submitted.commands) == AT_ONCE
    assert len(looked_at) < 1_000
    node.machine.close()


def test_one_step_jumps_over_a_month_for_many_schedules() -> None:
    each_second = command_pb2.Schedule(expression="* * * * * *", time_zone="UTC")
    now_ms = 960_000 + 43_200 * MINUTE_MS
    setup = Setup(Views(needs=[*(Need(number, each_second) for number in range(50)), Need(50)], now_ms=now_ms))
    setup.loop.poll()
    assert [command.extend_ticks.ticks_ms[1] for command in setup.submitted.commands] == [now_ms] * 51
    extend = setup.submitted.commands[0].extend_ticks
    assert (extend.after_ms, extend.before_omitted_ms, extend.omitted) == (960_000, 961_000, 43_200 * 60 - 3)


def test_the_end_of_a_schedule_is_replicated() -> None:
    schedule = command_pb2.Schedule(expression="* * * * *", time_zone="UTC", end_ms=1_020_001)
    setup = Setup(Views(needs=[Need(5, schedule=schedule), Need(6, schedule=schedule, last_tick_ms=1_020_000)]))
    setup.loop.poll()
    first, second = (command.extend_ticks for command in setup.submitted.commands)
    assert (list(first.ticks_ms), first.final) == ([1_020_000], True)
    assert (list(second.ticks_ms), second.final) == ([], True)


@pytest.mark.suite("long")
def test_a_fruitless_search_resumes_later_where_it_stopped() -> None:
    setup = Setup(Views(needs=[Need(5, schedule=NEVER, last_tick_ms=0)]))
    for searches in (1, 2, 3):
        setup.loop.poll()
        setup.loop.poll()
        ((searched_ms, _),) = setup.loop._searched.values()
        assert searched_ms == searches * SEARCH_MAX * 1000
        setup.clock.now_s += SEARCH_AGAIN_S
    assert setup.submitted.commands == []


def test_each_slow_schedule_is_evaluated_in_a_separate_step() -> None:
    """If a leader searched a year for eight schedules in one step, it would be silent long enough to be deposed."""
    row = (
        rows.CALENDAR.pack(7)
        + calendar_pb2.Calendar(namespace="default", name="holidays", dates=["2001-01-01"]).SerializeToString()
    )
    start_ms = 31 * YEAR_MS
    needs = []
    for number in range(1, 4):
        schedule = command_pb2.Schedule(expression="*/15 * * * *", time_zone="UTC", exclude=[f"{number} 12 * * *"])
        schedule.calendars.add(namespace="default", calendar="holidays", rule=job_pb2.CALENDAR_RULE_NEXT_OPEN_DAY)
        needs.append(Need(number, schedule=schedule, last_tick_ms=start_ms))
    setup = Setup(Views(outdated=list(needs), calendars={("default", "holidays"): row}))
    setup.clock.wall = start_ms
    for steps in (1, 2, 3):
        setup.loop.poll()
        assert len(setup.submitted.commands) == steps
        assert setup.more == steps, "it asks for another step at once"


class OtherRules:
    """A release of the tz database in which no zone has daylight-saving time."""

    version = "2099z"

    def offset_periods(self, name: str, year: int) -> tuple[OffsetPeriod, ...]:
        periods = offset_periods(name, year)
        winter_s = min(span.offset_s for span in periods)
        return (OffsetPeriod(periods[0].start_s, periods[-1].end_s, winter_s, winter_s),)


BERLIN = command_pb2.Schedule(expression="0 12 * * *", time_zone="Europe/Berlin")


def test_a_table_of_another_tz_release_is_replaced_after_a_margin() -> None:
    old = meta_rows.TickTableRow(time_zone_database=database_version())
    # 1 July 1996: noon is at 10:00 UTC by summer time.
    start_ms = 836_179_200_000
    need = Need(5, schedule=BERLIN, last_tick_ms=start_ms + 90 * 86_400_000, rules=old)
    setup = Setup(Views(outdated=[need]), OtherRules())
    setup.clock.wall = start_ms
    setup.loop.poll()
    replace = setup.submitted.commands[0].replace_ticks
    assert replace.replaced.time_zone_database == database_version()
    assert replace.rules.time_zone_database == "2099z"
    assert replace.after_ms == start_ms + REPLACE_MARGIN_MS + REPLACE_EACH_MS
    assert replace.ticks_ms[0] == start_ms + 11 * 3_600_000


def test_the_more_jobs_and_schedules_there_are_the_later_the_first_tick_changes() -> None:
    old = meta_rows.TickTableRow(time_zone_database="2000a")
    needs = [Need(number, schedule=BERLIN, last_tick_ms=1 << 45, rules=old) for number in range(1, 101)]
    setup = Setup(Views(outdated=list(needs), jobs=2_000_000))
    setup.loop.poll()
    after_ms = setup.submitted.commands[0].replace_ticks.after_ms
    assert after_ms - setup.clock.wall == REPLACE_MARGIN_MS + 2_000_000 // JOBS_PER_MS + 100 * REPLACE_EACH_MS
    assert len(setup.submitted.commands) == AT_ONCE


def test_removed_jobs_do_not_delay_new_ticks(tmp_path: Path) -> None:
    """A busy cluster has created 300 billion jobs after a year.

    Counting those would delay a calendar change by months.
    """
    node = Node(tmp_path)
    node.machine.counters.jobs = 300_000_000_000
    create = create_command(ticks_ms=minutely(10))
    create.schedules[0].schedule = BERLIN.SerializeToString()
    create.schedules[0].rules.time_zone_database = "2000a"
    node.do(create)
    clock, submitted = ManualClock(wall=node.now_ms), Submitted()
    TickLoop(machine=node.machine, submit=submitted, clock=clock, on_result=lambda: None).poll()
    after_ms = {command.replace_ticks.after_ms for command in submitted.commands if command.HasField("replace_ticks")}
    assert after_ms == {node.now_ms + REPLACE_MARGIN_MS + REPLACE_EACH_MS}
    node.machine.close()


def test_a_leader_with_an_older_tz_release_keeps_newer_ticks_until_they_run_out(tmp_path: Path) -> None:
    node = Node(tmp_path)
    create = create_command(ticks_ms=[START_MS + day * 86_400_000 for day in range(1, 65)])
    create.schedules[0].schedule = BERLIN.SerializeToString()
    create.schedules[0].rules.time_zone_database = OtherRules.version
    node.do(create)
    clock, submitted = ManualClock(wall=node.now_ms), Submitted()
    loop = TickLoop(machine=node.machine, submit=submitted, clock=clock, on_result=lambda: None)
    loop.poll()
    assert submitted.commands == []
    clock.wall += 63 * 86_400_000
    loop.poll()
    assert [command.replace_ticks.rules.time_zone_database for command in submitted.commands] == [database_version()]
    node.machine.close()


def test_ticks_that_jobs_may_have_run_early_are_not_replaced() -> None:
    old = meta_rows.TickTableRow(time_zone_database="2000a")
    need = Need(5, schedule=BERLIN, last_tick_ms=1 << 45, rules=old, early_ms=3_600_000)
    setup = Setup(Views(outdated=[need]))
    setup.loop.poll()
    (command,) = setup.submitted.commands
    after_ms = setup.clock.wall + 3_600_000 + REPLACE_MARGIN_MS + REPLACE_EACH_MS
    assert command.replace_ticks.after_ms == after_ms
    assert command.replace_ticks.ticks_ms[0] > after_ms


def test_a_short_table_of_another_release_is_replaced_from_its_end() -> None:
    old = meta_rows.TickTableRow(time_zone_database="2000a")
    need = Need(5, schedule=BERLIN, last_tick_ms=1_000, rules=old)
    setup = Setup(Views(needs=[need], outdated=[need]))
    setup.loop.poll()
    assert setup.submitted.kinds() == ["replace_ticks"]
    assert setup.submitted.commands[0].replace_ticks.after_ms == 1_000


def test_a_table_older_than_a_calendar_of_its_schedule_gets_other_ticks() -> None:
    calendar = calendar_pb2.Calendar(namespace="default", name="closed", dates=["1970-01-02"])
    schedule = command_pb2.Schedule(expression="0 12 * * *", time_zone="UTC")
    schedule.calendars.add(namespace="default", calendar="closed", rule=1)
    row = rows.CALENDAR.pack(7) + calendar.SerializeToString()
    need = Need(5, schedule=schedule, last_tick_ms=400 * 86_400_000, rules=meta_rows.TickTableRow(calendars_version=3))
    setup = Setup(Views(outdated=[need], calendars={("default", "closed"): row}))
    setup.loop.poll()
    replace = setup.submitted.commands[0].replace_ticks
    assert (replace.replaced.calendars_version, replace.rules.calendars_version) == (3, 7)
    assert list(replace.ticks_ms)[:2] == [12 * 3_600_000, 60 * 3_600_000]


def test_a_schedule_that_cannot_be_evaluated_here_holds_up_no_other_and_is_tried_again(
    caplog: pytest.LogCaptureFixture,
) -> None:
    unknown = command_pb2.Schedule(expression="0 3 * * *", time_zone="Europe/Newtown")
    setup = Setup(Views(needs=[Need(5, unknown), Need(6)]))
    setup.loop.poll()
    assert [command.extend_ticks.schedule for command in setup.submitted.commands] == [6]
    for pause_s, tries in ((0, 1), (SEARCH_AGAIN_S, 2)):
        setup.clock.now_s += pause_s
        setup.loop.poll()
        assert caplog.text.count("cannot evaluate") == tries
    # Another schedule that reuses the id does not inherit the pause.
    unknown.time_zone = "Europe/Berlin"
    setup.loop.poll()
    assert setup.submitted.commands[1].replace_ticks.schedule == 5


def test_a_zone_that_this_node_does_not_know_costs_little_however_many_schedules_have_it() -> None:
    unknown = command_pb2.Schedule(expression="* * * * *", time_zone="Mars/Olympus")
    setup = Setup(Views(needs=[Need(number, unknown) for number in range(100)]))
    assert calls_of(setup.loop.poll) < 100_000
    assert setup.submitted.commands == []
